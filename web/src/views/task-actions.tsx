// Dialogs that submit, rerun and cancel tasks.

import { useMemo, useState } from "preact/hooks";
import { post, Problem, request } from "../api/client";
import { useOnce } from "../api/live";
import type { Api, Task } from "../api/types";
import { plural } from "../format";
import { Field, Opens, RequestDialog } from "../parts/action";
import { Loaded } from "../parts/basics";
import { programWords } from "./node-actions";
import { commandOf, itemName, outcomeText } from "./task-text";

const FAILURES_SHOWN_MAX = 3;

/** Returns a function that submits the task. Calling it again after a lost response creates no second one. */
function useSubmission(spec: Api["TaskSpecInput"]) {
  const key = useMemo(() => crypto.randomUUID(), [JSON.stringify(spec)]);
  return async () =>
    location.assign(`#/tasks/${(await post<Api["Tasks"]>("tasks", spec, { "idempotency-key": key })).ids}`);
}

export function Submit() {
  const [typed, setTyped] = useState("");
  const [options, setOptions] = useState({ name: "", array: "", queue: "", cpus: "" });
  const { name, array, queue, cpus } = options;
  const field = (key: keyof typeof options) => ({
    value: options[key],
    set: (value: string) => setOptions((old) => ({ ...old, [key]: value })),
  });
  const command = programWords(typed);
  const [first, last] = array.split("-").map(Number);
  const send = useSubmission({
    command,
    ...(name && { name }),
    ...(queue && { queue }),
    ...(array && { items: { first, last } }),
    ...(cpus && { needs: { cpu_milli: Math.round(Number(cpus) * 1000) } }),
  });
  const flags = Object.entries(options).flatMap(([flag, value]) => (value ? [`--${flag}=${value}`] : []));
  return (
    <RequestDialog
      title="Submit a task"
      verb="Submit"
      words={["task", "submit", ...flags, "--", ...command]}
      send={send}
    >
      <Field label="Command" required value={typed} set={setTyped} />
      <div class="fields">
        <Field label="Name" placeholder="optional" {...field("name")} />
        <Field
          label="Array"
          placeholder="optional"
          help="1-100 runs it 100 times; {{.}} stands for the number."
          pattern="\d+-\d+"
          {...field("array")}
        />
        <Field label="Queue" placeholder="default" {...field("queue")} />
        <Field label="Processors" placeholder="1" type="number" min={0} step="any" {...field("cpus")} />
      </div>
    </RequestDialog>
  );
}

/** Changes an existing task. */
async function order(verb: "rerun" | "cancel", { id }: Task) {
  const { ids } = await post<Api["Tasks"]>(`tasks/${verb}`, { ids: `${id}` });
  if (!ids) throw new Problem("nothing was done, because the state of the task has changed meanwhile");
}

function Rerun({ task }: { task: Task }) {
  const { id, state, items } = task;
  const [isCopy, setCopy] = useState(state === "succeeded");
  const spec = { ...task.spec, after: undefined, not_before: undefined, deadline: undefined };
  const submitCopy = useSubmission(spec);
  const what = items
    ? `only the ${plural(items.total - items.succeeded, "item")} that did not succeed`
    : "the task again";
  return (
    <RequestDialog
      title={`Rerun task #${id} ${spec.name ?? ""}`}
      verb="Rerun"
      words={["task", "rerun", ...(isCopy ? ["--copy"] : []), `${id}`]}
      send={isCopy ? submitCopy : () => order("rerun", task)}
    >
      <p>
        <code>{commandOf(spec)}</code>{" "}
        {items && (
          <small>
            where <code>{"{{.}}"}</code> stands for the item
          </small>
        )}
      </p>
      {state === "failed" && <Failures task={task} />}
      <p>
        {isCopy
          ? "Runs a copy as a new task, without waiting for other tasks or a start time. This one keeps its result."
          : `Runs ${what}. The task keeps its number.`}
      </p>
      {items && state !== "succeeded" && (
        <label class="row">
          <input type="checkbox" checked={isCopy} onChange={() => setCopy(!isCopy)} /> Run all items instead
        </label>
      )}
    </RequestDialog>
  );
}

/** Helps to judge whether another try can succeed. */
function Failures({ task }: { task: Task }) {
  const path = `tasks/${task.id}/runs?failed=true&limit=${FAILURES_SHOWN_MAX}`;
  const live = useOnce(path, (signal) => request<Api["RunView"][]>(path, { signal }));
  return (
    <Loaded live={live} waiting="Reading what has failed">
      {(runs) =>
        runs.length > 0 && (
          <div class="notice bad">
            {runs.map(({ run, worker, outcome, stderr }) => (
              <p>
                <strong>{task.items ? `Item ${itemName(task, run.item ?? 0)}` : "It"} failed</strong> on {worker}:{" "}
                {outcome && outcomeText(outcome)}
                <code class="clamped">{typeof stderr === "string" && stderr.trim().split("\n").at(-1)}</code>
              </p>
            ))}
            {task.items && task.items.failed > runs.length && (
              <p>The task's page lists all {task.items.failed} that failed.</p>
            )}
          </div>
        )
      }
    </Loaded>
  );
}

export function TaskActions({ task }: { task: Task }) {
  const { id, state, spec } = task;
  return state === "waiting" || state === "running" ? (
    <Opens label="Cancel" name={`Cancel task ${id}`}>
      <RequestDialog
        title={`Cancel task #${id} ${spec.name ?? ""}`}
        verb="Cancel task"
        words={["task", "cancel", `${id}`]}
        send={() => order("cancel", task)}
      >
        <p>Stops what is running of it, and starts nothing more. You can rerun it later.</p>
      </RequestDialog>
    </Opens>
  ) : (
    <Opens label="Rerun" name={`Rerun task ${id}`}>
      <Rerun task={task} />
    </Opens>
  );
}
