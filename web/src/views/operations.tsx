// Lists the operations of the API, and shows one with its events.

import { useGet } from "../api/live";
import type { Api } from "../api/types";
import { between, duration } from "../format";
import { Progress, useOperation } from "../parts/action";
import { Badge, Card, Heading, Loaded, Message, Table, Time } from "../parts/basics";

export function Operations() {
  const live = useGet<Api["OperationList"]>("operations", 3000);
  return (
    <>
      <Heading title="Operations" detail="What this page and programs have started. They continue without a client." />
      <Loaded live={live} waiting="Listing operations">
        {({ operations }) => (
          <Card title="The newest hundred">
            <Table
              columns={["Operation", "Cluster", "State", "By", "Started", "Took", "Reason"]}
              empty="There was no operation in the last week."
            >
              {operations.map(({ id, summary, cluster, state, by, created_at, ended_at, error, question }) => (
                <tr key={id}>
                  <td>
                    <a href={`#/operations/${id}`}>{summary}</a>
                  </td>
                  <td>{cluster}</td>
                  <td>
                    <Badge state={state} />
                  </td>
                  <td>{by}</td>
                  <td>
                    <Time at={created_at} />
                  </td>
                  <td>{duration(between(created_at, ended_at ?? undefined))}</td>
                  <td class="text">
                    <Message text={error?.message ?? question?.text ?? ""} />
                  </td>
                </tr>
              ))}
            </Table>
          </Card>
        )}
      </Loaded>
    </>
  );
}

export function OperationView({ id }: { id: string }) {
  const followed = useOperation(id);
  const { operation } = followed;
  return (
    <>
      <Heading title={operation?.summary ?? "Operation"} above={{ "#/operations": "Operations" }} />
      <Card title={operation ? `Started by ${operation.by}` : "Events"}>
        <Progress followed={followed}>
          {operation && !operation.ended_at && <button onClick={followed.interrupt}>Interrupt</button>}
        </Progress>
      </Card>
    </>
  );
}
