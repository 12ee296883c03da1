// Lists tasks, and the queues, workers and schedules behind them.

import { withQuery } from "../api/client";
import { useGet } from "../api/live";
import type { Api } from "../api/types";
import { bytes, count, duration, hourOfDay, moment } from "../format";
import { Opens } from "../parts/action";
import { Badge, Card, Choice, chosen, Heading, Loaded, Search, Select, Table, Tabs, Time } from "../parts/basics";
import { Charts, TASK_CHARTS } from "../parts/charts";
import { linkWith, route } from "../route";
import { Progress } from "./task";
import { Submit, TaskActions } from "./task-actions";
import { commandOf, runTime, taskTone } from "./task-text";

const PAGE_ROWS = 50;
const STATES = ["waiting", "running", "succeeded", "failed", "cancelled", "expired"];
const PERIODS = { all: "Any time", today: "Today", night: "Last night", yesterday: "Yesterday" };

export function Tasks({ tab = "list" }: { tab?: string }) {
  const live = useGet<Api["QueueStats"][]>("queues", 2000);
  const queues = live.data;
  const total = (key: "waiting" | "running") => count(queues!.reduce((sum, queue) => sum + queue[key], 0));
  return (
    <>
      <Heading title="Tasks" detail={queues ? `Now: ${total("running")} running, ${total("waiting")} waiting` : "…"}>
        <Opens label="Submit task" kind="primary">
          <Submit />
        </Opens>
      </Heading>
      <Tabs
        base="#/tasks"
        current={tab}
        tabs={{ list: "Tasks", queues: "Queues and workers", schedules: "Schedules", charts: "Charts" }}
      />
      {tab === "list" && <List queues={queues?.map(({ queue }) => queue) ?? []} />}
      {tab === "queues" && (
        <>
          <Loaded live={live} waiting="Listing queues">
            {(queues) => <Queues queues={queues} />}
          </Loaded>
          <Workers />
        </>
      )}
      {tab === "schedules" && <Schedules />}
      {tab === "charts" && <Charts path="queues/history" charts={TASK_CHARTS} />}
    </>
  );
}

function List({ queues }: { queues: string[] }) {
  const { state, queue, name, page: before } = route().query;
  const period = chosen("period", PERIODS);
  const [since, until]: (Date | undefined)[] = {
    all: [],
    today: [hourOfDay(0, 0), hourOfDay(-1, 0)],
    night: [hourOfDay(1, 18), hourOfDay(0, 8)],
    yesterday: [hourOfDay(1, 0), hourOfDay(0, 0)],
  }[period];
  const utc = (at?: Date) => at?.toISOString().replace(":00.000", "");
  const filters = { state, queue, name, since: utc(since), until: utc(until) };
  const live = useGet<Api["TaskPage"]>(withQuery("tasks", { ...filters, before, limit: PAGE_ROWS }), 2000);
  const flags = Object.entries(filters).flatMap(([flag, value]) => (value ? [`--${flag}=${value}`] : []));
  return (
    <>
      <div class="row">
        <Choice label="Period" name="period" options={PERIODS} />
        <Select label="State" name="state" any="Any state" values={STATES} />
        <Select label="Queue" name="queue" any="Any queue" values={queues} />
        <Search label="Name" name="name" />
      </div>
      <Card
        title={
          since ? (
            <>
              {PERIODS[period]}{" "}
              <small>
                {moment(since)} – {moment(until!)}
              </small>
            </>
          ) : (
            "Newest first"
          )
        }
        words={["task", "ls", ...flags]}
      >
        <Loaded live={live} waiting="Searching the tasks">
          {({ tasks, next }) => (
            <>
              <Table
                columns={["Task", "State", "Result or reason", "Started", "Took", "Action"]}
                empty={
                  flags.length || before
                    ? "No tasks match."
                    : "There are no tasks yet. `muster task submit` queues one."
                }
              >
                {tasks.map((task) => (
                  <tr key={task.id} class="wraps">
                    <td class="text half">
                      <a class="name" href={`#/tasks/${task.id}`}>
                        #{task.id} {task.spec.name}
                      </a>
                      <code class="clamped quiet">{commandOf(task.spec)}</code>
                    </td>
                    <td>
                      <Badge state={task.state} tone={taskTone(task)} />
                    </td>
                    <td class="text half">
                      <Progress task={task} />
                    </td>
                    <td>{task.started_at ? <Time at={task.started_at} /> : <small>not started</small>}</td>
                    <td>{runTime(task)}</td>
                    <td>
                      <TaskActions task={task} />
                    </td>
                  </tr>
                ))}
              </Table>
              <div class="row end">
                {before && (
                  <a class="button" href={linkWith({ page: undefined })}>
                    Newest
                  </a>
                )}
                {next && (
                  <a class="button" href={linkWith({ page: next })}>
                    Older
                  </a>
                )}
              </div>
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}

const Queues = ({ queues }: { queues: Api["QueueStats"][] }) => (
  <Card title="Queues" words={["task", "stats"]}>
    <Table
      columns={["Queue", "Waiting", "Running", "Succeeded", "Failed", "Retried", "Longest wait"]}
      empty="No queue has tasks."
    >
      {queues.map(({ queue, waiting, running, succeeded, failed, retried, oldest_waiting_ms }) => (
        <tr>
          <td>
            <a href={withQuery("#/tasks", { queue })}>{queue}</a>
          </td>
          {[waiting, running, succeeded, failed, retried].map((value) => (
            <td>{count(value)}</td>
          ))}
          <td>{oldest_waiting_ms > 0 && duration(oldest_waiting_ms)}</td>
        </tr>
      ))}
    </Table>
    <small>Each item of an array counts. Results are counted since the controller started.</small>
  </Card>
);

const Workers = () => (
  <Card title="Workers" words={["task", "workers"]}>
    <Loaded live={useGet<Api["WorkerView"][]>("workers", 5000)} waiting="Listing workers">
      {(workers) => (
        <Table
          columns={["Worker", "Processors", "Memory", "GPUs", "Enforces", "Queues", "Labels"]}
          empty="There are no workers. Run `muster worker`, or add `worker: true` to a group of a cluster."
        >
          {workers.map(({ name, total, queues, labels, enforces_memory }) => (
            <tr>
              <td>{name}</td>
              <td>{(total.cpu_milli ?? 0) / 1000}</td>
              <td>{bytes(total.memory_bytes ?? 0)}</td>
              <td>{total.gpus ?? 0}</td>
              <td>{enforces_memory ? "time, memory" : "time"}</td>
              <td>{queues?.join(", ") || "all"}</td>
              <td class="text">
                {Object.entries(labels ?? {})
                  .map((label) => label.join("="))
                  .join(", ")}
              </td>
            </tr>
          ))}
        </Table>
      )}
    </Loaded>
  </Card>
);

const Schedules = () => (
  <Card title="Schedules" words={["task", "schedule", "ls"]}>
    <Loaded live={useGet<Api["ScheduleView"][]>("schedules", 10_000)} waiting="Listing schedules">
      {(schedules) => (
        <Table
          columns={["Schedule", "When", "Next start", "Last task", "Command"]}
          empty="There are no schedules. `muster task schedule add` creates one."
        >
          {schedules.map(({ name, cron, next_at, last_task, task }) => (
            <tr>
              <td>{name}</td>
              <td>
                <code>{cron}</code>
              </td>
              <td>{next_at && <Time at={next_at} />}</td>
              <td>{last_task && <a href={`#/tasks/${last_task}`}>#{last_task}</a>}</td>
              <td class="text">
                <code>{commandOf(task)}</code>
              </td>
            </tr>
          ))}
        </Table>
      )}
    </Loaded>
  </Card>
);
