// Shows the events of a cluster or node as they occur.

import { useState } from "preact/hooks";
import { follow, unreachable } from "../api/client";
import { useStream } from "../api/live";
import type { Printed } from "../api/types";
import { between, count, duration, printable } from "../format";
import { nodeSet } from "../node-set";
import { Card, Choice, chosen, Loaded, matches, Search, Table, Time, type Tone, toneOf } from "../parts/basics";
import { route } from "../route";
import { resourceOf } from "./health";

type Event = Printed["Event"];

const EVENTS_MAX = 5000;
const PAGE_ROWS = 100;
const SAME_ROW_MS = 10_000;
const KINDS = { main: "Main events", problems: "Problems", all: "Everything" };
const DETAILS: Event["type"][] = ["intent", "recorded", "called", "step", "output"];

export interface Entry {
  key: string | number;
  at: string;
  /** The node, or who acted. */
  subject: string;
  text: string;
  tone: Tone;
  isDetail: boolean;
  isOfNode?: boolean;
}

function nodeOf(event: Event): string {
  if (event.type === "health") return event.condition.kind === "node" ? event.condition.name : "";
  return ("node" in event && event.node) || "";
}

function words(event: Event): (string | null | undefined)[] {
  switch (event.type) {
    case "run_started":
      return [`${event.command} started`];
    case "planned": {
      const verbs = (["create", "start", "configure", "replace", "remove", "keep"] as const).filter(
        (verb) => event[verb],
      );
      return ["planned", verbs.map((verb) => `${verb} ${event[verb]}`).join(", ")];
    }
    case "ordered":
      return [`ordered by ${event.by}`, event.plan && `plan ${event.plan.slice(0, 8)}`];
    case "decided":
      return [`decided to ${event.verb}`, event.reason];
    case "called":
      return ["provider", event.order, event.error ?? `done in ${duration(event.duration_ms)}`];
    case "checked":
      return [event.provider, event.topic, event.found];
    case "image":
      return [`image ${event.image}`, event.step || "ready", event.detail];
    case "intent":
      return [`about to ${event.action}`];
    case "recorded":
      return [`${event.action} recorded`];
    case "phase":
      return [event.phase, event.reason || event.waiting_for];
    case "step":
      return [`step ${event.index + 1} of ${event.total}`, event.step, event.outcome];
    case "output":
      return [event.step, event.text];
    case "warning":
      return [event.message];
    case "failed":
      return [event.step, [event.message, ...event.log, event.hint].join("\n").trim()];
    case "health":
      return [nodeOf(event) ? "" : resourceOf(event.condition), event.condition.state, event.condition.cause];
    case "run_finished":
      return [
        `finished in ${duration(event.duration_ms)}${event.exit ? ` with exit code ${event.exit}` : ""}`,
        `${event.ready} of ${event.total} ready`,
      ];
  }
}

function tone(event: Event): Tone {
  if (event.type === "failed" || (event.type === "called" && event.error)) return "bad";
  if (event.type === "warning" || (event.type === "decided" && event.verb === "heal")) return "warn";
  if (event.type === "health") return toneOf(event.condition.state);
  if (event.type === "run_finished") return event.exit ? "bad" : "good";
  return event.type === "phase" ? toneOf(event.phase) : "idle";
}

export const entryOf = (event: Event, key: number): Entry => ({
  key,
  at: event.at,
  subject: nodeOf(event),
  text: words(event)
    .filter(Boolean)
    .map((word) => printable(word!))
    .join(": "),
  tone: tone(event),
  isDetail: DETAILS.includes(event.type),
  isOfNode: !!nodeOf(event),
});

export const EntryFilters = () => (
  <>
    <Search label="Search" name="find" />
    <Choice label="Kind" name="kind" options={KINDS} />
  </>
);

/** The newest rows. The same event of several nodes in succession is one row, so that it does not hide the others. */
function newestRows(entries: Entry[], rowsMax: number) {
  const rows: (Entry & { subjects: Set<string> })[] = [];
  for (let index = entries.length - 1; index >= 0 && rows.length <= rowsMax; index--) {
    const [entry, row] = [entries[index], rows.at(-1)];
    const isSame =
      row?.isOfNode && entry.isOfNode && row.text === entry.text && between(entry.at, row.at) < SAME_ROW_MS;
    if (isSame && !row.subjects.has(entry.subject)) row.subjects.add(entry.subject);
    else rows.push({ ...entry, subjects: new Set([entry.subject]) });
  }
  return rows;
}

/** Takes entries oldest first, and shows those that pass the filters, newest first. */
export function Entries({ entries, subject }: { entries: Entry[]; subject: string }) {
  const [rows, setRows] = useState(PAGE_ROWS);
  const kind = chosen("kind", KINDS);
  const { find } = route().query;
  const found = entries
    .filter(
      ({ tone, isDetail }) => kind === "all" || tone === "bad" || tone === "warn" || (kind === "main" && !isDetail),
    )
    .filter(({ subject, text }) => !find || matches(`${subject} ${text}`, find));
  const shown = newestRows(found, rows);
  return (
    <>
      <Table columns={["Time", subject, "What happened"]} empty="Nothing matches.">
        {shown.slice(0, rows).map(({ key, at, subjects, text, tone }) => (
          <tr key={key} class="wraps">
            <td class="quiet">
              <Time at={at} />
            </td>
            <td>
              <span class="subjects">{nodeSet([...subjects])}</span>
            </td>
            <td class={`text marked ${tone}`}>{text}</td>
          </tr>
        ))}
      </Table>
      {shown.length > rows && <button onClick={() => setRows(rows * 2)}>Show more of {count(found.length)}</button>}
    </>
  );
}

export function Events({ cluster, node }: { cluster: string; node?: string }) {
  const live = useStream(cluster, async function* (signal) {
    let entries: Entry[] = [];
    let [key, parts] = [0, 0];
    for await (const events of follow<Event>(`clusters/${cluster}/events?follow=true&lines=${EVENTS_MAX}`, signal)) {
      // The first part only says that the connection works.
      if (parts++ === 0) continue;
      const added = events.map((event) => entryOf(event, key++)).filter(({ subject }) => !node || subject === node);
      yield (entries = [...entries, ...added].slice(-EVENTS_MAX));
    }
    throw unreachable();
  });
  return (
    <>
      <div class="row">
        <EntryFilters />
        <a href={`#/audit?cluster=${cluster}`}>Who did what: audit log</a>
      </div>
      <Card title="Events" words={["logs", "-c", cluster]}>
        <Loaded live={live} waiting="Reading events">
          {(entries) => <Entries entries={entries} subject="Node" />}
        </Loaded>
      </Card>
    </>
  );
}
