// Shows the health of a cluster's resources other than nodes.

import type { Api, Condition } from "../api/types";
import { Badge, Card, Message, Table, Time, toneOf } from "../parts/basics";

type Status = Api["Status"];
type Observed = { cluster: string; conditions: Condition[] };

const WORST_FIRST: Condition["state"][] = ["failed", "unknown", "warning"];
const TABS: Record<string, string | undefined> = { service: "services", voters: "services", volume: "volumes" };

export const resourceOf = ({ kind, name }: Condition) => `${kind}/${name}`;

export const conditionOf = (status: Status, kind: string, name: string) =>
  status.conditions.find((condition) => condition.kind === kind && condition.name === name);

/** The resources other than nodes that need attention, the worst first. */
export const resourceProblems = ({ conditions }: Observed) =>
  WORST_FIRST.flatMap((wanted) => conditions.filter(({ kind, state }) => kind !== "node" && state === wanted));

export const CauseAndRemedy = ({ condition }: { condition: Condition }) => (
  <>
    <Message text={condition.cause} checks={condition.failing_checks} />
    {condition.remedy && (
      <div class="quiet">
        <Message text={condition.remedy} />
      </div>
    )}
  </>
);

export function ResourceProblems({ status }: { status: Observed }) {
  const problems = resourceProblems(status);
  if (problems.length === 0) return null;
  return (
    <ul class="problems" aria-label="Resources that need attention">
      {problems.map((condition) => (
        <li class={`notice ${toneOf(condition.state)}`} key={resourceOf(condition)}>
          <strong class="marked">
            {resourceOf(condition)} {condition.state}
          </strong>
          <span class="grow">
            <Message text={condition.cause} checks={condition.failing_checks} />
          </span>
          <a href={`#/clusters/${status.cluster}/${TABS[condition.kind] ?? "health"}`}>Details</a>
        </li>
      ))}
    </ul>
  );
}

export const Health = ({ status }: { status: Status }) => (
  <>
    <Conditions status={status} />
    {status.kept && <Kept status={status} />}
  </>
);

const Kept = ({ status }: { status: Status }) => (
  <Card title="Kept, although no longer in the file" words={["node", "kept", "ls", "*", "-c", status.cluster]}>
    <Table columns={["Item", "Nodes", "Recipe", "Why"]} empty="Nothing is kept.">
      {(status.kept ?? []).map(({ item, nodes, recipe, reason }) => (
        <tr key={`${item} ${nodes.join()}`}>
          <td>{item}</td>
          <td class="text">{nodes.join(", ")}</td>
          <td>{recipe}</td>
          <td class="text">{reason}</td>
        </tr>
      ))}
    </Table>
  </Card>
);

/** Healthy nodes are left to their own view. */
const Conditions = ({ status }: { status: Status }) => (
  <Card title="Health" words={["status", status.cluster]}>
    <Table columns={["Resource", "Health", "Since", "Expires", "Cause and remedy"]} empty="Nothing is observed.">
      {status.conditions
        .filter(({ kind, state }) => kind !== "node" || state !== "healthy")
        .map((condition) => (
          <tr key={resourceOf(condition)}>
            <td>{resourceOf(condition)}</td>
            <td>
              <Badge state={condition.state} />
            </td>
            <td class="quiet">{condition.since && <Time at={condition.since} />}</td>
            <td>
              {condition.deadline && new Date(condition.deadline).toLocaleDateString("en", { dateStyle: "medium" })}
            </td>
            <td class="text">
              <CauseAndRemedy condition={condition} />
            </td>
          </tr>
        ))}
    </Table>
  </Card>
);
