// Small elements that all views use.

import type { ComponentChildren as Children } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Problem } from "../api/client";
import { shellLine } from "../api/command";
import type { Live } from "../api/live";
import { day, printable, sentence } from "../format";
import { route, setQuery } from "../route";

export type Tone = "good" | "busy" | "warn" | "bad" | "idle";

/** Phases of nodes, states of health, tasks, transfers and steps, and verbs of plans. All others are in progress. */
const TONES: Record<string, Tone | undefined> = {
  ready: "good",
  healthy: "good",
  succeeded: "good",
  done: "good",
  create: "good",
  failed: "bad",
  reverted: "bad",
  replace: "bad",
  remove: "bad",
  stopped: "warn",
  draining: "warn",
  expired: "warn",
  warning: "warn",
  unknown: "warn",
  interrupted: "warn",
  asking: "warn",
  inactive: "idle",
  scheduled: "idle",
  planned: "idle",
  waiting: "idle",
  pending: "idle",
  cancelled: "idle",
  unchanged: "idle",
  keep: "idle",
};
export const toneOf = (state: string) => TONES[state] ?? "busy";

export const Badge = ({ state, tone = toneOf(state) }: { state: string; tone?: Tone }) => (
  <span class={`badge marked ${tone}`}>{state}</span>
);

/** A message of the program, in which commands are between backticks. Failed `checks` in it are set apart. */
export function Message({ text, checks }: { text: string; checks?: string[] }) {
  const start = checks?.length ? text.indexOf(checks[0]) : -1;
  const prose = start < 0 ? text : text.slice(0, start);
  return (
    <>
      {sentence(prose)
        .split(/`([^`]+)`/)
        .map((part, index) => (index % 2 ? <code class="quoted">{part}</code> : part))}
      {start >= 0 && <samp>{text.slice(start)}</samp>}
    </>
  );
}

export const Time = ({ at }: { at: string }) => (
  <time dateTime={at} title={at}>
    {day(new Date(at))} {new Date(at).toTimeString().slice(0, 8)}
  </time>
);

interface HeadingProps {
  title: string;
  /** Addresses and titles of the views above this one. */
  above?: Record<string, string>;
  badge?: Children;
  detail?: Children;
  children?: Children;
}

/** Takes the focus, so that screen readers announce a new view. */
export function Heading({ title, above, badge, detail, children }: HeadingProps) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => void (document.title = `${title} · Muster`), [title]);
  useLayoutEffect(() => {
    heading.current?.focus();
    scrollTo(0, 0);
  }, []);
  return (
    <div class="heading">
      <div>
        {above && (
          <nav aria-label="Breadcrumb">
            {Object.entries(above).map(([href, text]) => (
              <a href={href}>{text}</a>
            ))}
          </nav>
        )}
        <div class="row">
          <h1 ref={heading} tabIndex={-1}>
            {title}
          </h1>
          {badge}
        </div>
        {detail && <p class="quiet">{detail}</p>}
      </div>
      <div class="row">{children}</div>
    </div>
  );
}

export const Tabs = ({
  base,
  current,
  tabs,
}: {
  base: string;
  current: string;
  tabs: Record<string, string | false>;
}) => (
  <>
    <nav class="tabs" aria-label="Views">
      {Object.entries(tabs).map(
        ([tab, title]) =>
          title && (
            <a href={`${base}/${tab}`} aria-current={tab === current && "page"}>
              {title}
            </a>
          ),
      )}
    </nav>
    {!Object.hasOwn(tabs, current) && <Empty text="There is no such view." />}
  </>
);

/** `words` is the command that shows the same. */
export const Card = (props: { title: Children; words?: string[]; tone?: Tone; children: Children }) => (
  <section class={props.tone ? `card toned ${props.tone}` : "card"}>
    <div class="row spread">
      <h2>{props.title}</h2>
      {props.words && <Copyable words={props.words} />}
    </div>
    {props.children}
  </section>
);

export function Copyable({ words }: { words: string[] }) {
  const code = useRef<HTMLElement>(null);
  const [label, setLabel] = useState("Copy");
  async function copy() {
    try {
      await navigator.clipboard.writeText(shellLine(words));
      setLabel("Copied");
    } catch {
      getSelection()?.selectAllChildren(code.current!);
      setLabel("Press Ctrl-C");
    }
    setTimeout(() => setLabel("Copy"), 2000);
  }
  return (
    <div class="command">
      <code ref={code}>{shellLine(words)}</code>
      <button type="button" aria-live="polite" title="Copy the command" onClick={copy}>
        {label}
      </button>
    </div>
  );
}

export const Failure = ({ error, children }: { error: Problem; children?: Children }) => (
  <div class="notice bad" role="alert">
    {error.message.includes("\n") ? (
      <pre>{error.message}</pre>
    ) : (
      <strong>
        <Message text={error.message} />
      </strong>
    )}
    {error.hint && (
      <p>
        <Message text={error.hint} />
      </p>
    )}
    {children}
  </div>
);

/** Shows data, what it is waiting for, or why it is missing or outdated. */
export function Loaded<T>({
  live,
  waiting,
  children,
}: {
  live: Live<T>;
  waiting: string;
  children(data: T): Children;
}) {
  const { data, error } = live;
  return (
    <>
      {error && (
        <Failure error={error}>
          {data !== undefined && <p>What follows is the last known state. Trying again…</p>}
        </Failure>
      )}
      {data !== undefined
        ? children(data)
        : !error && (
            <p class="waiting" role="status">
              {waiting}…
            </p>
          )}
    </>
  );
}

export const Empty = ({ text }: { text: string }) => (
  <p class="empty">
    <Message text={text} />
  </p>
);

export function Table({ columns, empty = "", children }: { columns: string[]; empty?: string; children: Children[] }) {
  if (children.length === 0) return <Empty text={empty} />;
  return (
    <div class="scroll" tabIndex={0}>
      <table>
        <thead>
          <tr>
            {columns.map((column) => (
              <th scope="col">{column}</th>
            ))}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}

/** Leaves out what is unknown. */
export const Facts = ({ facts }: { facts: Record<string, Children> }) => (
  <dl>
    {Object.entries(facts).map(
      ([name, value]) =>
        !!value && (
          <>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </>
        ),
    )}
  </dl>
);

/** Only illustrates numbers that are given as text next to it. */
export const Bar = ({ total, parts }: { total: number; parts: Partial<Record<Tone, number>> }) => (
  <span class="bar" aria-hidden="true">
    {Object.entries(parts).map(
      ([tone, value]) =>
        value > 0 && <span class={tone} style={{ width: `${Math.min(100, (100 * value) / total)}%` }} />,
    )}
  </span>
);

/** Output of a program. Follows its end, unless the reader has scrolled up. */
export function Log({ text, label }: { text: string; label: string }) {
  const log = useRef<HTMLPreElement>(null);
  const old = log.current;
  const follows = !old || old.scrollHeight - old.scrollTop - old.clientHeight < 30;
  useLayoutEffect(() => void (follows && log.current!.scrollTo(0, log.current!.scrollHeight)), [text]);
  return (
    <pre class="log" ref={log} role="log" aria-label={label} tabIndex={0}>
      {printable(text)}
    </pre>
  );
}

const LOG_CHARS_MAX = 200_000;

export const appendLog = (log: string, text: string) =>
  log.length + text.length > LOG_CHARS_MAX
    ? `[earlier output is not shown]\n${(log + text).slice(-LOG_CHARS_MAX / 2)}`
    : log + text;

interface FilterProps {
  label: string;
  /** The parameter of the address that holds its value. */
  name: string;
}

export const Search = ({ label, name }: FilterProps) => (
  <input
    type="search"
    aria-label={label}
    placeholder={label}
    value={route().query[name] ?? ""}
    onInput={(event) => setQuery({ [name]: event.currentTarget.value, page: undefined })}
  />
);

/** Whether a text contains all words of a search. */
export const matches = (text: string, search = "") =>
  search
    .toLowerCase()
    .split(" ")
    .every((word) => text.toLowerCase().includes(word));

/** The chosen key of `options`; by default the first. */
export function chosen<Key extends string>(name: string, options: Record<Key, unknown>): Key {
  const keys = Object.keys(options) as Key[];
  return keys.find((key) => key === route().query[name]) ?? keys[0];
}

export const Choice = ({ label, name, options }: FilterProps & { options: Record<string, string> }) => (
  <div class="choice" role="group" aria-label={label}>
    {Object.entries(options).map(([value, text]) => (
      <button
        aria-pressed={value === chosen(name, options)}
        onClick={() => setQuery({ [name]: value, page: undefined })}
      >
        {text}
      </button>
    ))}
  </div>
);

/** `any` is the text for no restriction. */
export const Select = ({ label, name, any, values }: FilterProps & { any?: string; values: string[] }) => (
  <select
    aria-label={label}
    value={route().query[name] ?? (any ? "" : values[0])}
    onChange={(event) => setQuery({ [name]: event.currentTarget.value, page: undefined })}
  >
    {any && <option value="">{any}</option>}
    {values.map((value) => (
      <option>{value}</option>
    ))}
  </select>
);
