// Shows plans for review and approval, and the drift of a cluster next to them.

import { useState } from "preact/hooks";
import { printed } from "../api/command";
import { useGet, useOnce } from "../api/live";
import { type Order, result } from "../api/operation";
import type { Api } from "../api/types";
import { useCaller } from "../caller";
import { plural } from "../format";
import { nodeSet } from "../node-set";
import { Field, Opens, OperationDialog } from "../parts/action";
import { Badge, Card, Choice, chosen, Heading, Loaded, Message, Table, Time, toneOf } from "../parts/basics";
import { Editor, type Source } from "./editor";
import { ResourceProblems } from "./health";
import { groupBy } from "./nodes";

const EXAMPLE = "cluster: demo\ngroups:\n  web: { recipe: hello, count: 3..10 }\n";
const DIFFS_OPEN_MAX = 3;

export function NewCluster() {
  const [source, setSource] = useState<Source>();
  return (
    <>
      <Heading
        title="New cluster"
        above={{ "#/clusters": "Clusters" }}
        detail="Nothing is created until you approve the plan."
      />
      <div class="columns">
        <Editor example={EXAMPLE} review={setSource} />
        {source && (
          <Plan
            change={ofFile(source)}
            applied={(cluster, succeeded) =>
              succeeded ? location.assign(`#/clusters/${cluster}`) : setSource(undefined)
            }
          />
        )}
      </div>
    </>
  );
}

export function PlanAndDrift({ cluster }: { cluster: string }) {
  const live = useGet<Api["Clusters"]>("clusters", 60_000);
  const { isOwner } = useCaller();
  const [edited, setEdited] = useState<Source>();
  const [round, setRound] = useState(0);
  const file = live.data?.clusters.find(({ name }) => name === cluster)?.file;
  const options: Record<string, string> = {
    ...(isOwner && file?.startsWith("/") && { disk: "File on the controller" }),
    saved: "File as last applied",
    other: "Another file",
  };
  const choice = chosen("file", options);
  const saved = choice === "saved";
  const own = { request: { source: { cluster, saved } }, words: ["-c", cluster, ...(saved ? ["--saved"] : [])] };
  const source = choice === "other" ? edited : own;
  const again = () => setRound((round) => round + 1);
  return (
    <Loaded live={live} waiting="Looking for its file">
      {() => (
        <>
          <div class="row">
            <Choice label="File to compare with" name="file" options={options} />
            <code class="grow quiet">{choice === "disk" && file}</code>
            <button onClick={again}>Check again</button>
          </div>
          {choice === "other" && <Editor example="" review={setEdited} />}
          <div class="columns" key={round}>
            {source && <Plan change={ofFile(source)} applied={again} />}
            <Drift cluster={cluster} />
          </div>
        </>
      )}
    </Loaded>
  );
}

/** The requests that plan and apply a change, each with the words of its command. */
export interface Change {
  plan: Order;
  planWords: string[];
  apply: Extract<Order, { kind: "up" | "rollback" }>;
  applyWords: string[];
}

const ofFile = ({ request, words }: Source): Change => ({
  plan: { kind: "plan", ...request, diff: true },
  planWords: ["plan", ...words, "--diff"],
  apply: { kind: "up", ...request },
  applyWords: ["up", ...words],
});

interface PlanProps {
  change: Change;
  applied(cluster: string, succeeded: boolean): void;
}

export function Plan({ change, applied }: PlanProps) {
  const live = useOnce(JSON.stringify(change.plan), async (signal) => (await result(change.plan, signal)).plan!);
  return (
    <Card title={live.data ? `Plan for ${live.data.cluster}` : "Plan"} words={change.planWords}>
      <Loaded live={live} waiting="Comparing the file with the machines">
        {(plan) => (
          <>
            {plan.undoes?.map(({ number, author, at }) => (
              <p>
                <Badge state="warning" /> This undoes version {number} {author && `of ${author},`}{" "}
                {at && <Time at={at} />}
              </p>
            ))}
            {plan.images.map((image) => (
              <p>Image {image} is built first.</p>
            ))}
            {plan.clouds.map(({ provider, account, region, machines }) => (
              <p>
                New machines on {provider}, account {account ?? "unknown"}
                {region && `, region ${region}`}:{" "}
                {machines.map(({ count, machine_type }) => `${count} of type ${machine_type}`).join(", ")}.
              </p>
            ))}
            {plan.changes.length > 0 && <Changes changes={plan.changes} />}
            <Actions actions={plan.actions} />
            <div>
              {plan.files?.map((change) => (
                <FileChange change={change} isOpen={plan.files!.length <= DIFFS_OPEN_MAX} />
              ))}
            </div>
            <div class="row spread">
              <span>{isEmpty(plan) ? "There is nothing to do." : summary(plan)}</span>
              {/* `up` still saves the file and postpones the expiry. */}
              <Opens
                label={isEmpty(plan) ? "Apply anyway" : "Approve plan"}
                kind={isEmpty(plan) ? undefined : "primary"}
              >
                <Approval plan={plan} change={change} applied={applied} />
              </Opens>
            </div>
          </>
        )}
      </Loaded>
    </Card>
  );
}

const isEmpty = (plan: Api["PlanResult"]) =>
  plan.changes.length === 0 && plan.actions.every(({ verb }) => verb === "keep");

/** An existing host is neither created nor removed. */
const verbOf = ({ verb, host_name }: Api["Action"]) =>
  (host_name && ({ create: "add", remove: "release" } as Record<string, string>)[verb]) || verb;

const summary = (plan: Api["PlanResult"]) =>
  ["create", "add", "start", "configure", "replace", "remove", "release", "keep"]
    .map((verb) => ({ verb, count: plan.actions.filter((action) => verbOf(action) === verb).length }))
    .filter(({ count }) => count > 0)
    .map(({ verb, count }) => `${count} to ${verb}`)
    .concat(plan.changes.length > 0 ? [plural(plan.changes.length, "other change")] : [])
    .join(", ");

const Names = ({ of }: { of: { node: string }[] }) => (
  <>
    <span class="name">{nodeSet(of.map(({ node }) => node))}</span>{" "}
    {of.length > 1 && <small>{plural(of.length, "node")}</small>}
  </>
);

/** The hosts whose names are not those of their nodes. */
function Hosts({ of }: { of: Api["Action"][] }) {
  const hosts = of.flatMap(({ node, host_name }) => (host_name && host_name !== node ? [host_name] : []));
  return hosts.length > 0 ? <small>on {nodeSet(hosts)}</small> : null;
}

const remarks = (action: Api["Action"]) =>
  [
    action.effects?.join("; ") || (action.steps.length > 0 && `Steps: ${action.steps.join(", ")}`),
    action.verb !== "keep" && action.needs.length > 0 && `After: ${action.needs.join(", ")}`,
    action.extra && `Only the surplus machine ${action.machine}`,
    action.spared && `Keeps its machine, although ${action.spared}`,
    action.protected && "Protected: it holds data",
    ...(action.failing ?? []).filter((check) => !action.reason.includes(check)),
  ].filter(Boolean);

/** Nodes with the same action share a row. What destroys data comes first. */
function Actions({ actions }: { actions: Api["Action"][] }) {
  const order = ["remove", "replace", "create", "start", "configure", "keep"];
  const sorted = actions.toSorted((a, b) => order.indexOf(a.verb) - order.indexOf(b.verb));
  return (
    <Table columns={["Action", "Nodes and reason"]}>
      {groupBy(sorted, (action) => `${verbOf(action)} ${action.reason} ${remarks(action)}`).map(([, same]) => (
        <tr class="wraps">
          <td>
            <Badge state={verbOf(same[0])} tone={toneOf(same[0].verb)} />
          </td>
          <td class="text">
            <Names of={same} /> <Hosts of={same} />
            <p>
              <Message text={same[0].reason} checks={same[0].failing} />
            </p>
            {remarks(same[0]).map((remark) => (
              <p>
                <small>{remark}</small>
              </p>
            ))}
          </td>
        </tr>
      ))}
    </Table>
  );
}

/** `file /etc/motd` for the item `file:/etc/motd` of a configuration. */
const itemOf = ({ kind, name }: Api["ResourceChange"]) =>
  kind === "configuration" ? name.match(/^([a-z_]+):(.*?)(:[0-9a-f]{8})?$/) : null;

function Resource({ of }: { of: Api["ResourceChange"] }) {
  const item = itemOf(of);
  return (
    <>
      {item ? item[1].replaceAll("_", " ") : of.kind} <span class="name">{item ? item[2] : of.name}</span>{" "}
      {of.node && <small>on {of.node}</small>}
    </>
  );
}

const Changes = ({ changes }: { changes: Api["ResourceChange"][] }) => (
  <Table columns={["Change", "Resource and reason"]}>
    {changes.map((change) => (
      <tr class="wraps">
        <td>
          <Badge state={change.verb === "remove" && itemOf(change) ? "undo" : change.verb} tone={toneOf(change.verb)} />
        </td>
        <td class="text">
          <Resource of={change} />
          <p>
            <Message text={change.reason} />
          </p>
          {change.risk.loses_data && <Badge state="loses data" tone="bad" />}
          {change.risk.interrupts_work && <Badge state="interrupts work" tone="warn" />}
          {change.risk.opens_access && <Badge state="opens access" tone="warn" />}
        </td>
      </tr>
    ))}
  </Table>
);

const FileChange = ({
  change: { path, summary, nodes, diff },
  isOpen,
}: {
  change: Api["FileChange"];
  isOpen: boolean;
}) => (
  <details class="step" open={isOpen}>
    <summary>
      <code class="grow">{path ?? "files"}</code> <small>{summary}</small>
    </summary>
    <div>
      <Names of={nodes.map((node) => ({ node }))} />
    </div>
    {diff && <Diff diff={diff} />}
  </details>
);

export const Diff = ({ diff }: { diff: string }) => (
  <pre class="log diff" tabIndex={0}>
    {diff
      .trimEnd()
      .split("\n")
      .map((line) => (
        <span class={{ "+": "good", "-": "bad" }[line[0]]}>{line}</span>
      ))}
  </pre>
);

function Approval({ plan, change, applied }: PlanProps & { plan: Api["PlanResult"] }) {
  const [losses, setLosses] = useState("");
  const allowed = losses.split(" ").filter(Boolean);
  const words = [...change.applyWords, "--expect-plan", plan.hash, ...allowed.map((loss) => `--allow-destroy=${loss}`)];
  return (
    <OperationDialog
      title={`Apply the plan for ${plan.cluster}`}
      verb="Apply"
      words={words}
      order={{ ...change.apply, apply: { expect_plan: plan.hash, allow_destroy: allowed } }}
      after={(succeeded) => applied(plan.cluster, succeeded)}
    >
      <p>{summary(plan)}. If the plan has changed since you saw it, nothing is done.</p>
      {plan.summary.remove + plan.summary.replace > 0 && (
        <Field
          label="Allowed losses"
          value={losses}
          set={setLosses}
          help="Only needed for protected nodes (enter their names), or to destroy more than a third of the cluster (enter the number)."
        />
      )}
    </OperationDialog>
  );
}

function Drift({ cluster }: { cluster: string }) {
  const words = ["drift", cluster];
  const live = useOnce(cluster, (signal) => printed<"drift">({ words }, signal));
  return (
    <Card title="Drift" words={words}>
      <p class="quiet">How the nodes and the other resources differ from the file.</p>
      <Loaded live={live} waiting="Examining the nodes">
        {({ findings, nodes, conditions, changes = [] }) => (
          <>
            <ResourceProblems status={{ cluster, conditions }} />
            {changes.length > 0 && <Changes changes={changes} />}
            <Table columns={["Level", "Nodes and difference"]} empty={`No drift on ${plural(nodes, "node")}.`}>
              {groupBy(findings, ({ what, remedy }) => what + remedy).map(([, same]) => (
                <tr class="wraps">
                  <td>
                    <Badge state={same[0].level} tone={same[0].level === "configuration" ? "warn" : "bad"} />
                  </td>
                  <td class="text">
                    <Names of={same} />
                    <p>
                      <Message text={same[0].what} />
                    </p>
                    <small>
                      <Message text={same[0].remedy} />
                    </small>
                  </td>
                </tr>
              ))}
            </Table>
          </>
        )}
      </Loaded>
    </Card>
  );
}
