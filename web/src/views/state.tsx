// Shows where the state is, the controllers that share it, and its last scheduled backup.

import { printed } from "../api/command";
import { usePoll } from "../api/live";
import { Badge, Card, Heading, Loaded, Table, toneOf } from "../parts/basics";
import { CauseAndRemedy } from "./health";

const WORDS = ["state", "info"];

export function State() {
  const live = usePoll("state", 5000, (signal) => printed<"state-info">({ words: WORDS }, signal));
  return (
    <>
      <Heading title="State" />
      <Loaded live={live} waiting="Reading the state">
        {({ place, server, controllers, backups }) => (
          <>
            <Card title="Controllers" words={WORDS}>
              <p>
                The state is in <code>{place}</code>.
              </p>
              {server && (
                <p>
                  Colleagues join with <code>muster context add NAME --server {server}</code>.
                </p>
              )}
              <Table columns={["Controller", "Role"]} empty="No other controller can take over from this one.">
                {controllers.map(({ address, is_active }) => (
                  <tr key={address}>
                    <td>{address}</td>
                    <td>
                      <Badge state={is_active ? "active" : "standby"} tone={is_active ? "good" : "idle"} />
                    </td>
                  </tr>
                ))}
              </Table>
            </Card>
            <Card title="Backups" tone={backups ? toneOf(backups.state) : undefined}>
              {backups ? (
                <CauseAndRemedy condition={backups} />
              ) : (
                <p>
                  No backups are scheduled.{" "}
                  <code>muster {server ? `state move ${server}` : "serve"} --backup-to URL</code> writes them.
                </p>
              )}
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}
