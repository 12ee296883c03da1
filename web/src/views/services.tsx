// Shows the services of a cluster and their voters, and starts and stops services.

import type { Api } from "../api/types";
import { CommandDialog, Opens } from "../parts/action";
import { Badge, Card, Table, toneOf } from "../parts/basics";
import { nodeLink } from "../route";
import { CauseAndRemedy, conditionOf } from "./health";

type Status = Api["Status"];

export function Services({ status }: { status: Status }) {
  const { cluster, services, voters } = status;
  const quorum = conditionOf(status, "voters", "quorum");
  return (
    <>
      <Card title="Services" words={["service", "status", "-c", cluster]}>
        <Table
          columns={["Service", "State", "Node", "Address", "Cause and remedy", "Action"]}
          empty="This cluster has no services. Add one to its file, or with `muster service add`."
        >
          {services.map((service) => (
            <Row status={status} service={service} key={service.name} />
          ))}
        </Table>
      </Card>
      {quorum && (
        <Card title="Voters" tone={toneOf(quorum.state)}>
          <div>
            <CauseAndRemedy condition={quorum} />
          </div>
          <div class="row">
            {voters.map(({ node, role }) => (
              <span key={node}>
                <a href={nodeLink(cluster, node)}>{node}</a>{" "}
                <Badge state={role} tone={role === "missing" ? "bad" : "good"} />
              </span>
            ))}
          </div>
        </Card>
      )}
    </>
  );
}

function Row({ status, service }: { status: Status; service: Status["services"][number] }) {
  const { name, state, node } = service;
  const condition = conditionOf(status, "service", name);
  const [verb, effect] =
    state === "stopped"
      ? ["Start", "The voters choose a node for it."]
      : ["Stop", "It then runs nowhere until it is started again."];
  return (
    <tr>
      <td>
        <strong>{name}</strong> <small>{service.kind}</small>
      </td>
      <td>
        <Badge state={state} tone={toneOf(condition?.state ?? "unknown")} />
      </td>
      <td>{node && <a href={nodeLink(status.cluster, node)}>{node}</a>}</td>
      <td>{service.address}</td>
      <td class="text">{condition && <CauseAndRemedy condition={condition} />}</td>
      <td>
        <Opens label={verb} name={`${verb} ${name}`}>
          <CommandDialog
            title={`${verb} ${name}`}
            verb={verb}
            words={["service", verb.toLowerCase(), name, "-c", status.cluster]}
          >
            <p>{effect}</p>
          </CommandDialog>
        </Opens>
      </td>
    </tr>
  );
}
