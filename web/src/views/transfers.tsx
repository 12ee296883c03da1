// Lists the copies between storage systems with their progress, and cancels them.

import { printed } from "../api/command";
import { usePoll } from "../api/live";
import type { Printed } from "../api/types";
import { bytes, count, plural } from "../format";
import { Opens, OperationDialog } from "../parts/action";
import { Badge, Bar, Card, Heading, Loaded, Table, Time, toneOf } from "../parts/basics";

const WORDS = ["data", "transfer", "ls"];
const ROWS_MAX = 200;
const FAILURES_SHOWN_MAX = 3;

export function Transfers() {
  const live = usePoll("transfers", 3000, (signal) => printed<"transfer-ls">({ words: WORDS }, signal));
  return (
    <>
      <Heading title="Transfers" />
      <Loaded live={live} waiting="Listing transfers">
        {({ transfers }) => (
          <Card title={transfers.length > ROWS_MAX ? `The newest ${ROWS_MAX}` : "The last 30 days"} words={WORDS}>
            <Table
              columns={["Id", "State", "Created", "Source and target", "Progress", "Action"]}
              empty="There are no transfers. `muster copy --background` starts one."
            >
              {transfers
                .toSorted((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at))
                .slice(0, ROWS_MAX)
                .map((transfer) => (
                  <Row transfer={transfer} key={transfer.id} />
                ))}
            </Table>
          </Card>
        )}
      </Loaded>
    </>
  );
}

function Row({ transfer }: { transfer: Printed["Transfer"] }) {
  const { state, counts, report } = transfer;
  const id = transfer.id.slice(0, 8);
  return (
    <tr>
      <td>
        <code>{id}</code>
      </td>
      <td>
        <Badge state={state} />
      </td>
      <td class="quiet">
        <Time at={transfer.created_at} />
      </td>
      <td class="text">
        {transfer.sources.join(" ")} → {transfer.target}
        {counts.waiting_for && <div class="quiet">Trying again after: {counts.waiting_for}</div>}
        {report && report.skipped.length > 0 && (
          <div class="quiet">
            Skipped {count(report.skipped.length)}: {report.skipped.slice(0, FAILURES_SHOWN_MAX).join(", ")}
          </div>
        )}
        {report?.failures.slice(0, FAILURES_SHOWN_MAX).map((failure) => (
          <div class="marked bad">{failure.message}</div>
        ))}
        {report && report.failures.length > FAILURES_SHOWN_MAX && (
          <details>
            <summary>{plural(report.failures.length - FAILURES_SHOWN_MAX, "more failure")}</summary>
            {report.failures.slice(FAILURES_SHOWN_MAX).map((failure) => (
              <div class="marked bad">{failure.message}</div>
            ))}
          </details>
        )}
      </td>
      <td>
        {counts.files_total > 0 && (
          <>
            {count(counts.files)} of {plural(counts.files_total, "file")}, {bytes(counts.bytes)} of{" "}
            {bytes(counts.bytes_total)}
            <Bar total={counts.bytes_total} parts={{ [toneOf(state)]: counts.bytes }} />
          </>
        )}
      </td>
      <td>
        {["scheduled", "running", "interrupted"].includes(state) && (
          <Opens label="Cancel" name={`Cancel transfer ${id}`} kind="danger">
            <OperationDialog
              title={`Cancel transfer ${id}`}
              verb="Cancel transfer"
              words={["data", "transfer", "cancel", transfer.id]}
              order={{ kind: "transfer-cancel", ids: [transfer.id] }}
            >
              <p>Stops it, and removes its unfinished uploads. Complete files stay.</p>
            </OperationDialog>
          </Opens>
        )}
      </td>
    </tr>
  );
}
