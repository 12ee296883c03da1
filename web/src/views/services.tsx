// Shows the services of a cluster and their voters, with the commands for each service.

import type { Api } from "../api/types";
import { Opens, OperationDialog } from "../parts/action";
import { Badge, Card, Table, toneOf } from "../parts/basics";
import { nodeLink } from "../route";
import { CauseAndRemedy, conditionOf } from "./health";

type Status = Api["Status"];

/** With `mode`, its command is `muster service maintenance`. */
type Action = { label: string; action: Api["ServiceAction"]; mode?: string; effect: string };

const START: Action = { label: "Start", action: "start", effect: "The voters choose a node for it." };
const STOP: Action = { label: "Stop", action: "stop", effect: "It then runs nowhere until it is started again." };
const RESTART: Action = {
  label: "Restart",
  action: "restart",
  effect: "Services that need it on its node restart too.",
};
const MAINTAIN: Action = {
  label: "Begin maintenance",
  action: "begin_maintenance",
  mode: "on",
  effect: "It and the services that run with it are no longer checked, restarted or moved.",
};
const SUPERVISE: Action = {
  label: "End maintenance",
  action: "end_maintenance",
  mode: "off",
  effect: "It is checked again, and restarted if it is not running.",
};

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
  const actions = state === "stopped" ? [START] : state === "maintenance" ? [SUPERVISE] : [RESTART, STOP, MAINTAIN];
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
      <td class="text">
        {condition && <CauseAndRemedy condition={condition} />}
        {service.last_incident && <div>Last incident: {service.last_incident}</div>}
      </td>
      <td>
        <div class="row">
          {actions.map(({ label, action, mode, effect }) => (
            <Opens label={label} name={`${label} ${name}`} key={label}>
              <OperationDialog
                title={`${label} ${name}`}
                verb={label}
                words={["service", ...(mode ? ["maintenance", name, mode] : [action, name]), "-c", status.cluster]}
                order={{ kind: "service", cluster: status.cluster, action, name }}
              >
                <p>{effect}</p>
              </OperationDialog>
            </Opens>
          ))}
        </div>
      </td>
    </tr>
  );
}
