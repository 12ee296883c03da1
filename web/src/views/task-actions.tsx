// Dialogs that submit, rerun and cancel tasks.

import { useMemo, useState } from "preact/hooks";
import { post, Problem, request } from "../api/client";
import { useOnce } from "../api/live";
import type { Api, Task } from "../api/types";
import { plural } from "../format";
import { Field, Opens, RequestDialog } from "../parts/action";
import { Loaded } from "../parts/basics";
import { programWords } from "./node-actions";
import { commandOf, outcomeText } from "./task-text";

const FAILURES_SHOWN_MAX = 3;

/** Returns a function that creates a task. Calling it again after a lost response creates no second one. */
function useSubmission(path: string, body: object) {
  const key = useMemo(() => crypto.randomUUID(), [JSON.stringify(body)]);
  return async () =>
    location.assign(`#/tasks/${(await post<Api["Tasks"]>(path, body, { "idempotency-key": key })).ids}`);
}

type Options = Record<string, string>;

/** The API takes the options of commands as fields. */
const given = (options: Options) => Object.fromEntries(Object.entries(options).filter(([, value]) => value));

const flags = (options: Options) => Object.entries(given(options)).map(([flag, value]) => `--${flag}=${value}`);

export function Submit() {
  const [typed, setTyped] = useState("");
  const [options, setOptions] = useState({ name: "", array: "", queue: "", cpus: "" });
  const field = (key: keyof typeof options) => ({
    value: options[key],
    set: (value: string) => setOptions((old) => ({ ...old, [key]: value })),
  });
  const command = programWords(typed);
  const send = useSubmission("tasks", { command, ...given(options) });
  return (
    <RequestDialog
      title="Submit a task"
      verb="Submit"
      words={["task", "submit", ...flags(options), "--", ...command]}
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
async function order(verb: "rerun" | "cancel", { id }: Task, options: Options = {}) {
  const { ids } = await post<Api["Tasks"]>(`tasks/${verb}`, { ids: `${id}`, ...given(options) });
  if (!ids) throw new Problem("nothing was done, because the state of the task has changed meanwhile");
}

function Rerun({ task }: { task: Task }) {
  const { id, state, items, spec } = task;
  const [isCopy, setCopy] = useState(state === "succeeded");
  const [memory, setMemory] = useState("");
  const [timeout, setTimeLimit] = useState("");
  const changes = { memory, timeout };
  const submitCopy = useSubmission("tasks/rerun", { ids: `${id}`, copy: true, ...given(changes) });
  const what = items
    ? `only the ${plural(items.total - items.succeeded, "item")} that did not succeed`
    : "the task again";
  return (
    <RequestDialog
      title={`Rerun task #${id} ${spec.name ?? ""}`}
      verb="Rerun"
      words={["task", "rerun", ...(isCopy ? ["--copy"] : []), `${id}`, ...flags(changes)]}
      send={isCopy ? submitCopy : () => order("rerun", task, changes)}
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
          : `Runs ${what}. The task keeps its number, and later tasks that it has cancelled wait for it again.`}
      </p>
      <div class="fields">
        <Field label="Memory" placeholder="unchanged" help="Such as 8G." value={memory} set={setMemory} />
        <Field label="Time limit" placeholder="unchanged" help="Such as 2h." value={timeout} set={setTimeLimit} />
      </div>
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
  const path = `tasks/${task.id}/items?failed=true&limit=${FAILURES_SHOWN_MAX}`;
  const live = useOnce(path, (signal) => request<Api["ItemPage"]>(path, { signal }));
  return (
    <Loaded live={live} waiting="Reading what has failed">
      {({ items }) =>
        items.length > 0 && (
          <div class="notice bad">
            {items.map(({ number, value, worker, outcome, error }) => (
              <p>
                <strong>{task.items ? `Item ${number}` : "It"} failed</strong>
                {!task.spec.items && value && ` (${value})`} on {worker}: {outcome && outcomeText(outcome)}
                <code class="clamped">{error}</code>
              </p>
            ))}
            {task.items && task.items.failed > items.length && (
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
