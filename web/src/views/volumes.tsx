// Shows the volumes of a cluster, with their health and their use.

import type { Api } from "../api/types";
import { bytes } from "../format";
import { Badge, Bar, Card, Table, toneOf } from "../parts/basics";
import { nodeLink } from "../route";
import { CauseAndRemedy } from "./health";

/** Lists the conditions: they also include the volumes that only a silent node knows. */
export const Volumes = ({ status: { cluster, conditions, volumes } }: { status: Api["Status"] }) => (
  <Card title="Volumes" words={["volume", "ls", "-c", cluster]}>
    <Table
      columns={["Volume", "Health", "Node", "Mount", "Used", "Cause and remedy"]}
      empty="This cluster has no volumes with a mount point. Add one to its file, or with `muster volume create`."
    >
      {conditions
        .filter(({ kind }) => kind === "volume")
        .map((condition) => {
          const [name, node] = condition.name.split("@");
          const volume = volumes.find((volume) => volume.name === name && volume.node === node);
          const used = volume?.used_bytes ?? 0;
          const size = used + (volume?.free_bytes ?? 0);
          return (
            <tr key={condition.name}>
              <td>
                <strong>{name}</strong>
              </td>
              <td>
                <Badge state={condition.state} />
              </td>
              <td>
                <a href={nodeLink(cluster, node)}>{node}</a>
              </td>
              <td>{volume?.mount}</td>
              <td>
                {size > 0 && (
                  <>
                    {bytes(used)} of {bytes(size)}
                    <Bar total={size} parts={{ [toneOf(condition.state)]: used }} />
                  </>
                )}
              </td>
              <td class="text">
                <CauseAndRemedy condition={condition} />
              </td>
            </tr>
          );
        })}
    </Table>
  </Card>
);
