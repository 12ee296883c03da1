// Shows one node: why it is in its state, its phases and configuration, what its peers report, and a terminal.

import { useRef, useState } from "preact/hooks";
import { parseLines, request } from "../api/client";
import { output, printed } from "../api/command";
import { useOnce, useOverview, usePoll } from "../api/live";
import type { Api, Node, Printed } from "../api/types";
import { useCaller } from "../caller";
import { between, bytes, duration, percent, plural } from "../format";
import { Badge, Card, Empty, Facts, Heading, Loaded, Log, Message, Table, Tabs, Time } from "../parts/basics";
import { Charts, loadCharts } from "../parts/charts";
import { nodeLink } from "../route";
import { Desktop } from "./desktop";
import { Events } from "./events";
import { Journal } from "./journal";
import { NodeActions, setOf } from "./node-actions";
import { loadText, nodeTone, stateOf } from "./nodes";

interface Props {
  cluster: string;
  node: Node;
}

export function NodeView({ cluster, name, tab = "state" }: { cluster: string; name: string; tab?: string }) {
  const live = useOverview(cluster);
  const node = live.data?.status.nodes.find((node) => node.name === name);
  const { mayOperate } = useCaller();
  const tabs = {
    state: "State",
    charts: "Charts",
    events: "Events",
    console: "Console log",
    journal: mayOperate && "Journal",
    terminal: mayOperate && "Terminal",
    desktop: mayOperate && "Desktop",
  };
  return (
    <>
      <Heading
        title={name}
        above={{ "#/clusters": "Clusters", [`#/clusters/${cluster}`]: cluster }}
        badge={<span role="status">{node && <Badge state={stateOf(node)} tone={nodeTone(node)} />}</span>}
        detail={
          node && [`Group ${node.group}`, ...(node.host ? [`Host ${node.host}`] : []), ...node.addresses].join(" · ")
        }
      >
        {node && <NodeActions cluster={cluster} node={node} />}
      </Heading>
      <Tabs base={nodeLink(cluster, name)} current={tab} tabs={tabs} />
      <Loaded live={live} waiting="Asking the node">
        {({ load, status }) =>
          node ? (
            <>
              {tab === "state" && (
                <State
                  services={status.services}
                  cluster={cluster}
                  node={node}
                  load={node.agent ? load[name] : undefined}
                />
              )}
              {tab === "charts" && (
                <Charts path={`clusters/${cluster}/history`} node={name} charts={loadCharts("Root file system")} />
              )}
              {tab === "events" && <Events cluster={cluster} node={name} />}
              {tab === "console" && <Console cluster={cluster} node={node} />}
              {tab === "journal" && <Journal cluster={cluster} nodes={setOf(node)} />}
              {tab === "desktop" && <Desktop cluster={cluster} node={name} />}
              {tab === "terminal" && <Shell cluster={cluster} node={node} />}
            </>
          ) : (
            <Empty text={`Cluster ${cluster} has no node ${name}.`} />
          )
        }
      </Loaded>
    </>
  );
}

function State({ cluster, node, load, services }: Props & { load?: Api["Load"]; services: Api["Status"]["services"] }) {
  const own = services.filter((service) => service.node === node.name);
  const everyMs = nodeTone(node) === "busy" ? 2000 : 15_000;
  const live = usePoll(node.phase, everyMs, (signal) =>
    request<Api["NodeDetails"]>(`clusters/${cluster}/nodes/${node.name}`, { signal }),
  );
  return (
    <>
      <Explanation cluster={cluster} node={node} />
      {node.phase !== "planned" && (
        <Loaded live={live} waiting="Asking its agent">
          {(details) => (
            <div class="columns">
              <div class="stack">
                <Card title="Configuration steps" words={["logs", node.name, "-c", cluster]}>
                  {details.steps.length > 0 ? (
                    <small>As they ran when the node was last configured. The node may have changed since.</small>
                  ) : (
                    <Empty text={details.agent_error ?? "Its configuration has no steps."} />
                  )}
                  <div>
                    {details.steps.map((step) => (
                      <Step cluster={cluster} node={node} step={step} key={step.id} />
                    ))}
                  </div>
                </Card>
                <Phases node={node} recorded={details.phases} />
              </div>
              <div class="stack">
                <Card title="Services and tags">
                  <Facts
                    facts={{
                      Services: own.length ? (
                        <a href={`#/clusters/${cluster}/services`}>
                          {own.map(({ name, state }) => `${name} (${state})`).join(", ")}
                        </a>
                      ) : (
                        "none"
                      ),
                      Tags:
                        Object.entries(details.tags)
                          .map(([key, value]) => `${key}=${value}`)
                          .join(", ") || "unknown",
                    }}
                  />
                </Card>
                <Peers cluster={cluster} node={node} />
                <Machine node={node} load={load} details={details} />
              </div>
            </div>
          )}
        </Loaded>
      )}
    </>
  );
}

function Explanation({ cluster, node }: Props) {
  const words = ["explain", `${cluster}:${node.name}`];
  const tone = nodeTone(node);
  const { mayOperate } = useCaller();
  const live = usePoll(node.phase + tone, tone === "busy" ? 5000 : 60_000, (signal) =>
    printed<"Explanation">({ words }, signal),
  );
  return (
    <Card title={tone === "good" ? "Diagnosis" : "Cause and remedy"} words={words} tone={tone}>
      <Loaded live={live} waiting="Asking the provider, the node and its peers">
        {({ cause, remedy, waiting_for, observations }) => (
          <Facts
            facts={{
              [tone === "good" ? "Finding" : "Likely cause"]: (
                <strong>
                  <Message text={cause} checks={node.health?.failing} />
                </strong>
              ),
              "Waiting for": waiting_for,
              Remedy: (
                <>
                  <Message text={remedy} />
                  {mayOperate && tone !== "good" && (
                    <p>
                      <a href={`#/clusters/${cluster}/plan`}>Review what muster up would do</a>
                    </p>
                  )}
                </>
              ),
              Evidence: (
                <ul class="quiet">
                  {observations.map(({ at, text }) => (
                    <li>
                      {at && <Time at={at} />} {text}
                    </li>
                  ))}
                </ul>
              ),
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}

type StepProps = Props & { step: Api["NodeDetails"]["steps"][number] };

function Step(props: StepProps) {
  const { id, outcome, duration_ms, detail } = props.step;
  const [isOpen, setOpen] = useState(outcome === "failed" || outcome === "running");
  return (
    <details class="step" open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        <code class="grow">{id}</code> <small>{duration_ms !== null && duration(duration_ms)}</small>{" "}
        <Badge state={outcome} />
      </summary>
      {detail && <p>{detail}</p>}
      {isOpen && <StepLog {...props} />}
    </details>
  );
}

function StepLog({ cluster, node, step }: StepProps) {
  const words = ["logs", node.name, "-c", cluster, `--step=${step.id}`, "--jsonl"];
  const live = usePoll(step.outcome, step.outcome === "running" ? 2000 : 60_000, (signal) => output({ words }, signal));
  const text = (lines: string) =>
    parseLines<Printed["logs"]>(lines)
      .map((line) => line.text)
      .join("\n");
  return (
    <Loaded live={live} waiting="Reading its log">
      {(lines) => <Log text={text(lines) || "[no output]"} label={`Output of ${step.id}`} />}
    </Loaded>
  );
}

function Phases({ node, recorded }: { node: Node; recorded: Api["NodeDetails"]["phases"] }) {
  const last = recorded.at(-1);
  // Only runs record phases. When a node failed by itself is known only if a health check noticed it.
  const since = !last || between(last.at, node.since) > 0 ? node.since : undefined;
  const phases = last?.phase === node.phase ? recorded : [...recorded, { phase: node.phase, at: since, reason: "" }];
  const lasted = (start: string, next?: { at?: string }) =>
    next ? next.at && duration(between(start, next.at)) : `${duration(between(start))} so far`;
  return (
    <Card title="Phases">
      <Table columns={["Phase", "Began", "Lasted"]}>
        {phases
          .map(({ phase, at, reason }, index) => (
            <tr>
              <td class="text">
                {index === phases.length - 1 ? <Badge state={phase} /> : phase} <small>{reason}</small>
              </td>
              <td>{at ? <Time at={at} /> : "unknown"}</td>
              <td>{at && lasted(at, phases[index + 1])}</td>
            </tr>
          ))
          .reverse()}
      </Table>
    </Card>
  );
}

function Peers({ cluster, node: { peers } }: Props) {
  const of = (count: number) => count > 0 && `${count} of ${plural(peers!.asked, "peer")}`;
  return (
    <Card title="What its peers report" words={["gossip", "members", "-c", cluster]}>
      {peers ? (
        <Facts
          facts={{
            Alive: of(peers.alive),
            Suspect: of(peers.suspect),
            Failed: of(peers.failed),
            Left: of(peers.left),
            Unknown: of(peers.unknown),
            "Only by TCP": of(peers.stream_only),
            Reasons: peers.reasons.length && (
              <ul>
                {peers.reasons.map((reason) => (
                  <li>{reason}</li>
                ))}
              </ul>
            ),
          }}
        />
      ) : (
        <Empty text="No other node could be asked." />
      )}
    </Card>
  );
}

const Machine = ({
  node,
  load,
  details: { facts, booted_at },
}: {
  node: Node;
  load?: Api["Load"];
  details: Api["NodeDetails"];
}) => (
  <Card title="Machine">
    <Facts
      facts={{
        CPU: load && `${loadText("cpu", load)} of ${plural(load.cpus, "processor")}`,
        Memory: load && `${bytes(load.memory_used_bytes)} of ${bytes(load.memory_bytes)}`,
        Disk: load?.disk_used_ratio && `${percent(load.disk_used_ratio)} full`,
        System: facts && `${facts.os}, ${facts.architecture}`,
        Kernel: facts?.kernel,
        Booted: booted_at && <Time at={booted_at} />,
        Agent: node.agent ?? "does not answer",
        Id: node.id,
      }}
    />
  </Card>
);

function Console({ cluster, node }: Props) {
  const words = ["logs", node.name, "-c", cluster, "--console"];
  const live = usePoll(node.id, 5000, (signal) => output({ words }, signal));
  return (
    <Card title="Console log" words={words}>
      <Loaded live={live} waiting="Asking the provider">
        {(text) => <Log text={text || "[no output]"} label="Console log" />}
      </Loaded>
    </Card>
  );
}

/** Waits for a click: a link from elsewhere must not open a shell. */
function Shell({ cluster, node }: Props) {
  const words = ["shell", node.name, "-c", cluster];
  const [opened, setOpened] = useState(0);
  return (
    <Card title="Terminal" words={words}>
      <div class="row">
        <button class={opened ? undefined : "primary"} onClick={() => setOpened(opened + 1)}>
          {opened ? "Restart shell" : "Open shell"}
        </button>
        <span class="quiet">
          A shell as root, which ends when you leave this view. Shift-Tab moves the focus out of it.
        </span>
      </div>
      {opened > 0 && <Screen words={words} key={opened} />}
    </Card>
  );
}

function Screen({ words }: { words: string[] }) {
  const parent = useRef<HTMLDivElement>(null);
  const exit = useOnce("", async (signal) =>
    (await import("../parts/terminal")).attach(parent.current!, words, signal),
  );
  return (
    <>
      <div class="screen" ref={parent} />
      <Loaded live={exit} waiting="The shell is running">
        {(code) => <p role="status">The shell ended with exit code {code}.</p>}
      </Loaded>
    </>
  );
}
