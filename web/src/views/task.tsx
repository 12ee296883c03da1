// Shows one task: its progress or why it waits, the items of an array, and its output as it is written.

import { follow, unreachable, withQuery } from "../api/client";
import { useGet, useStream } from "../api/live";
import type { Api, Task } from "../api/types";
import { useCaller } from "../caller";
import { count, duration, plural } from "../format";
import {
  appendLog,
  Badge,
  Bar,
  Card,
  Choice,
  Empty,
  Facts,
  Heading,
  Loaded,
  Log,
  Message,
  Table,
  Time,
  toneOf,
} from "../parts/basics";
import { linkWith, route } from "../route";
import { TaskActions } from "./task-actions";
import { commandOf, itemName, needsText, outcomeText, runTime, taskTone } from "./task-text";

const PAGE_ROWS = 25;
/** Larger arrays show the output of one item at a time. */
const ITEMS_TOGETHER_MAX = 1000;

export function Progress({ task: { id, items, reason, outcome, worker, error } }: { task: Task }) {
  const text =
    reason ?? (!items && [outcome && outcomeText(outcome), worker && `on ${worker}`].filter(Boolean).join(" "));
  return (
    <>
      {items && (
        <p class="progress">
          {count(items.succeeded)} of {plural(items.total, "item")} succeeded
          {items.failed > 0 && (
            <>
              , <a href={`#/tasks/${id}?items=failed`}>{count(items.failed)} failed</a>
            </>
          )}
          {items.running > 0 && `, ${count(items.running)} running`}
          <Bar total={items.total} parts={{ good: items.succeeded, bad: items.failed, busy: items.running }} />
        </p>
      )}
      {text && <Message text={text} />}
      {error && !items && <code class="clamped">{error}</code>}
    </>
  );
}

export function TaskView({ id }: { id: string }) {
  const live = useGet<Task>(`tasks/${id}`, 1000);
  const { mayOperate } = useCaller();
  const task = live.data;
  return (
    <>
      <Heading
        title={`Task #${id} ${task?.spec.name ?? ""}`}
        above={{ "#/tasks": "Tasks" }}
        badge={<span role="status">{task && <Badge state={task.state} tone={taskTone(task)} />}</span>}
      >
        {task && <TaskActions task={task} />}
      </Heading>
      <Loaded live={live} waiting="Reading the task">
        {(task) => (
          <>
            <Card
              title={task.state === "waiting" ? "Why it waits" : task.ended_at ? "Result" : "Progress"}
              words={["task", "explain", id]}
              tone={taskTone(task)}
            >
              <div>
                <Progress task={task} />
              </div>
              <Facts
                facts={{
                  Command: <code>{commandOf(task.spec)}</code>,
                  Queue: task.spec.queue ?? "default",
                  Needs: needsText(task.spec),
                  After: task.spec.after?.join(", "),
                  "Time limit": task.spec.timeout_ms && duration(task.spec.timeout_ms),
                  Submitted: <Time at={task.submitted_at} />,
                  Started: task.started_at && <Time at={task.started_at} />,
                  Ended: task.ended_at && <Time at={task.ended_at} />,
                  [task.ended_at ? "Took" : "Running for"]: runTime(task),
                  Sent: task.spec.files?.map(({ path }) => path).join(", "),
                  Note: task.notes?.join("; "),
                  Attempts: task.attempts > 1 && task.attempts,
                }}
              />
            </Card>
            <div class="columns">
              {task.items && <Items task={task} />}
              {mayOperate ? (
                <Output task={task} />
              ) : (
                <Empty text="Output may contain secrets: it needs the role `operate`." />
              )}
            </div>
          </>
        )}
      </Loaded>
    </>
  );
}

function Items({ task }: { task: Task }) {
  const { page: from, items, item: shown } = route().query;
  const query = { from, failed: items === "failed", limit: PAGE_ROWS };
  const live = useGet<Api["ItemPage"]>(withQuery(`tasks/${task.id}/items`, query), 2000);
  const isList = !task.spec.items;
  return (
    <Card title="Items" words={["task", "items", `${task.id}`, ...(query.failed ? ["--failed"] : [])]}>
      <Choice label="Items" name="items" options={{ all: "All", failed: "Failed" }} />
      <Loaded live={live} waiting="Reading the items">
        {({ items, next }) => (
          <>
            <Table columns={["Item", "Result", "Worker", "Took"]} empty="There are none.">
              {items.map(({ index, number, value, state, outcome, error, worker, duration_us }) => (
                <tr key={index} aria-current={`${index}` === shown}>
                  <td class={isList ? "text" : undefined}>
                    <a href={linkWith({ item: index })}>Item {number}</a>
                    {isList && <code class="clamped">{value}</code>}
                  </td>
                  <td class={`text marked ${toneOf(state)}`}>
                    {outcome && (state === "succeeded" || state === "failed") ? outcomeText(outcome) : state}
                    {error && <code class="clamped">{error}</code>}
                  </td>
                  <td>{worker}</td>
                  <td>{typeof duration_us === "number" && duration(duration_us / 1000)}</td>
                </tr>
              ))}
            </Table>
            <div class="row end">
              {from && (
                <a class="button" href={linkWith({ page: undefined })}>
                  First
                </a>
              )}
              {next && (
                <a class="button" href={linkWith({ page: next })}>
                  Next
                </a>
              )}
            </div>
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Output({ task }: { task: Task }) {
  const isLarge = (task.items?.total ?? 1) > ITEMS_TOGETHER_MAX;
  const item = route().query.item ?? (isLarge ? "0" : undefined);
  const path = withQuery(`tasks/${task.id}/logs`, { item, follow: true });
  // A task that is rerun has new output.
  const live = useStream(`${path} ${task.ended_at}`, async function* (signal) {
    const decoder = new TextDecoder();
    const decode = (data: Api["Output"] = "") =>
      typeof data === "string"
        ? data
        : decoder.decode(
            Uint8Array.from(atob(data.base64), (letter) => letter.charCodeAt(0)),
            { stream: true },
          );
    let log = "";
    for await (const events of follow<Api["LogEvent"]>(path, signal)) {
      log = appendLog(log, events.map((event) => decode(event.type === "output" ? event.data : undefined)).join(""));
      if (events.some((event) => event.type === "end")) return yield log || "[no output]";
      yield log;
    }
    throw unreachable();
  });
  const name = item && `${itemName(task, Number(item))}`;
  return (
    <Card
      title={name ? `Output of item ${name}` : "Output"}
      words={["task", "logs", "-f", name ? `${task.id}.${name}` : `${task.id}`]}
    >
      <Loaded live={live} waiting="Reading the output">
        {(text) => (text ? <Log text={text} label="Output" /> : <Empty text="No output yet." />)}
      </Loaded>
      {task.items && !item && !task.ended_at && (
        <small>One item after the other, in their order. Choose an item to follow it now.</small>
      )}
      {item && !isLarge && <a href={linkWith({ item: undefined })}>Output of all items</a>}
    </Card>
  );
}
