// Shows the tunnels of a cluster's nodes, and the people who have a profile.

import { printed } from "../api/command";
import { usePoll } from "../api/live";
import type { Printed } from "../api/types";
import { duration } from "../format";
import { nodeSet } from "../node-set";
import { Opens, OperationDialog } from "../parts/action";
import { Badge, Card, Loaded, Message, Table } from "../parts/basics";
import { nodeLink } from "../route";

type Status = Printed["vpn-status"];

const EVERY_MS = 10_000;

const ago = (ms?: number | null) => (ms == null ? "" : `${duration(ms)} ago`);

export function Vpn({ cluster }: { cluster: string }) {
  const words = ["vpn", "status", "-c", cluster];
  const live = usePoll(`vpn/${cluster}`, EVERY_MS, (signal) => printed<"vpn-status">({ words }, signal));
  return (
    <Loaded live={live} waiting="Asking the nodes">
      {({ range, nodes, people }) => (
        <>
          <Card title={range ? `Tunnels in ${range}` : "Tunnels"} words={words}>
            <Table
              columns={["Node", "State", "Address", "Path", "Last handshake", "Public address", "SSH fingerprint"]}
              empty="This cluster has no VPN. Add `vpn: { hub: GROUP }` to its file."
            >
              {nodes.map((node) => (
                <Tunnel cluster={cluster} node={node} key={node.name} />
              ))}
            </Table>
          </Card>
          {range && <People cluster={cluster} people={people} />}
        </>
      )}
    </Loaded>
  );
}

const Tunnel = ({ cluster, node }: { cluster: string; node: Status["nodes"][number] }) => (
  <tr>
    <td>
      <a href={nodeLink(cluster, node.name)}>{node.name}</a>
    </td>
    <td>{node.problem ? <Badge state="not connected" tone="warn" /> : <Badge state="connected" tone="good" />}</td>
    <td>{node.address}</td>
    <td class="text">
      <Message text={node.problem ?? (node.hub ? `through ${node.hub}` : "hub")} />
      {node.direct.length > 0 && `; direct to ${nodeSet(node.direct)}`}
    </td>
    <td>{ago(node.handshake_age_ms)}</td>
    <td>{node.public_address}</td>
    <td class="text">{node.ssh_fingerprint}</td>
  </tr>
);

const People = ({ cluster, people }: { cluster: string; people: Status["people"] }) => (
  <Card title="People" words={["vpn", "peer", "ls", "-c", cluster]}>
    <Table
      columns={["Name", "Address", "Hub", "Last handshake", "Public address", "Problem", "Action"]}
      empty="Nobody has a profile. Create one with `muster vpn peer add NAME`."
    >
      {people.map(({ name, address, hub, handshake_age_ms, public_address, problem }) => (
        <tr key={name}>
          <td>
            <strong>{name}</strong>
          </td>
          <td>{address}</td>
          <td>{hub}</td>
          <td>{ago(handshake_age_ms)}</td>
          <td>{public_address}</td>
          <td class="text">{problem}</td>
          <td>
            <Opens label="Remove" name={`Remove ${name}`} kind="danger">
              <OperationDialog
                title={`Remove ${name}`}
                verb="Remove"
                words={["vpn", "peer", "rm", name, "-c", cluster]}
                order={{ kind: "vpn-peer-rm", cluster, name }}
              >
                <p>The profile stops working, and its connections end at once.</p>
              </OperationDialog>
            </Opens>
          </td>
        </tr>
      ))}
    </Table>
  </Card>
);
