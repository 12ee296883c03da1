// Shows the events of a cluster or node as they occur.

import { useState } from "preact/hooks";
import { follow, unreachable } from "../api/client";
import { useStream } from "../api/live";
import type { Printed } from "../api/types";
import { count, duration } from "../format";
import { Card, Choice, chosen, Loaded, matches, Search, Table, Time, type Tone, toneOf } from "../parts/basics";
import { route } from "../route";

type Event = Printed["Event"];

const EVENTS_MAX = 5000;
const PAGE_ROWS = 100;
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
  if (event.type === "run_finished") return event.exit ? "bad" : "good";
  return event.type === "phase" ? toneOf(event.phase) : "idle";
}

export const entryOf = (event: Event, key: number): Entry => ({
  key,
  at: event.at,
  subject: ("node" in event && event.node) || "",
  text: words(event).filter(Boolean).join(": "),
  tone: tone(event),
  isDetail: DETAILS.includes(event.type),
});

export const EntryFilters = () => (
  <>
    <Search label="Search" name="find" />
    <Choice label="Kind" name="kind" options={KINDS} />
  </>
);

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
  return (
    <>
      <Table columns={["Time", subject, "What happened"]} empty="Nothing matches.">
        {found
          .slice(-rows)
          .reverse()
          .map(({ key, at, subject, text, tone }) => (
            <tr key={key} class="wraps">
              <td class="quiet">
                <Time at={at} />
              </td>
              <td>{subject}</td>
              <td class={`text marked ${tone}`}>{text}</td>
            </tr>
          ))}
      </Table>
      {found.length > rows && <button onClick={() => setRows(rows * 2)}>Show more of {count(found.length)}</button>}
    </>
  );
}

export function Events({ cluster, node }: { cluster: string; node?: string }) {
  const live = useStream(cluster, async function* (signal) {
    let entries: Entry[] = [];
    let key = 0;
    for await (const events of follow<Event>(`clusters/${cluster}/events?follow=true&lines=${EVENTS_MAX}`, signal)) {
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
