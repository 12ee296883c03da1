// Dialogs that submit, rerun and cancel tasks.

import { useMemo, useState } from "preact/hooks";
import { post, Problem } from "../api/client";
import { quote } from "../api/command";
import type { Api, Task } from "../api/types";
import { plural } from "../format";
import { Field, Opens, RequestDialog } from "../parts/action";
import { programWords } from "./node-actions";

export const commandOf = ({ command = [], container }: Api["TaskSpec"]) =>
  (container ? `[${container.image}] ` : "") + command.map(quote).join(" ");

/** Returns a function that submits the task. Calling it again after a lost response creates no second one. */
function useSubmission(spec: Api["TaskSpec"]) {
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

function SubmitCopy({ task }: { task: Task }) {
  const { after: _, not_before: __, deadline: ___, ...spec } = task.spec;
  return (
    <RequestDialog
      title={`Rerun task #${task.id}`}
      verb="Rerun"
      words={["task", "rerun", "--copy", `${task.id}`]}
      send={useSubmission(spec)}
    >
      <p>
        This task succeeded, and keeps its result. A copy runs as a new task, without waiting for other tasks or a start
        time.
      </p>
      <code>{commandOf(spec)}</code>
    </RequestDialog>
  );
}

export function TaskActions({ task }: { task: Task }) {
  const { id, state, items } = task;
  async function order(verb: string) {
    const { ids } = await post<Api["Tasks"]>(`tasks/${verb}`, { ids: `${id}` });
    if (!ids) throw new Problem("nothing was done, because the state of the task has changed meanwhile");
  }
  if (state === "waiting" || state === "running") {
    return (
      <Opens label="Cancel" name={`Cancel task ${id}`}>
        <RequestDialog
          title={`Cancel task #${id}`}
          verb="Cancel task"
          words={["task", "cancel", `${id}`]}
          send={() => order("cancel")}
        >
          <p>Stops what is running of it, and starts nothing more. You can rerun it later.</p>
        </RequestDialog>
      </Opens>
    );
  }
  return (
    <Opens label="Rerun" name={`Rerun task ${id}`}>
      {state === "succeeded" ? (
        <SubmitCopy task={task} />
      ) : (
        <RequestDialog
          title={`Rerun task #${id}`}
          verb="Rerun"
          words={["task", "rerun", `${id}`]}
          send={() => order("rerun")}
        >
          <p>
            {items
              ? `Runs only the ${plural(items.total - items.succeeded, "item")} that did not succeed.`
              : "Runs the task again."}{" "}
            The task keeps its number.
          </p>
          <code>{commandOf(task.spec)}</code>
        </RequestDialog>
      )}
    </Opens>
  );
}
