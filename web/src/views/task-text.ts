// Describes tasks and their runs in words.

import { quote } from "../api/command";
import type { Api, Task } from "../api/types";
import { between, bytes, duration, plural } from "../format";
import { toneOf } from "../parts/basics";

/** A task that no worker can run waits until somebody helps. */
export const taskTone = ({ state, lacks_worker }: Task) => (lacks_worker ? "warn" : toneOf(state));

export const commandOf = ({ command = [], container }: Api["TaskSpec"]) =>
  (container ? `[${container.image}] ` : "") + command.map(quote).join(" ");

export const needsText = ({ needs, labels }: Api["TaskSpec"]) =>
  [
    needs?.cpu_milli && `${needs.cpu_milli / 1000} ${needs.cpu_milli === 1000 ? "CPU" : "CPUs"}`,
    needs?.memory_bytes && bytes(needs.memory_bytes),
    needs?.gpus && plural(needs.gpus, "GPU"),
    ...Object.entries(labels ?? {}).map((label) => label.join("=")),
  ]
    .filter(Boolean)
    .join(", ");

/** The fields of all kinds of outcome. */
type Outcome = Api["Outcome"] & { code?: number; signal?: number; message?: string };

export const outcomeText = ({ how, code, signal, message }: Outcome) =>
  ({
    exited: `exit code ${code}`,
    signalled: `killed by signal ${signal}`,
    out_of_memory: "out of memory",
    timed_out: "time limit exceeded",
    not_started: `could not be started: ${message}`,
    no_resources: `given back by its worker: ${message}`,
    stopped: "stopped",
    returned: "given back by its worker",
    lost: "lost with its worker",
  })[how];

export const runTime = ({ started_at, ended_at, state }: Task) =>
  started_at && state !== "waiting" && duration(between(started_at, ended_at ?? undefined));

/** How the command line names an item: by its number in the range, or by its line. */
export function itemName({ spec: { items } }: Task, index: number): number {
  return items && !Array.isArray(items) ? items.first + index * (items.step ?? 1) : index + 1;
}
