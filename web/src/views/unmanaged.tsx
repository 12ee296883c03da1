// Shows what the cluster file does not explain, and the entry that would manage a path.

import { useState } from "preact/hooks";
import { printed } from "../api/command";
import { useOnce } from "../api/live";
import type { Printed } from "../api/types";
import { count, plural } from "../format";
import { nodeSet } from "../node-set";
import { Badge, Card, Loaded, matches, Message, Search, Table } from "../parts/basics";
import { route } from "../route";

type Report = Printed["drift-unmanaged"];
type Finding = Report["findings"][number];

const ROWS_MAX = 300;

export function Unmanaged({ cluster }: { cluster: string }) {
  const [round, setRound] = useState(0);
  const [path, setPath] = useState<string>();
  const words = ["drift", "--unmanaged", cluster];
  const live = useOnce(`${cluster} ${round}`, (signal) => printed<"drift-unmanaged">({ words }, signal));
  return (
    <>
      <div class="row spread">
        <Search label="Filter" name="search" />
        <button onClick={() => setRound(round + 1)}>Check again</button>
      </div>
      {path && <Entries words={[...words, `--entry=${path}`]} path={path} />}
      <Card title="What the file does not explain" words={words}>
        <p class="quiet">
          <Message text="How nodes differ from their group, and from their state at the last `up` that changed them." />
        </p>
        <Loaded live={live} waiting="Examining the nodes">
          {(report) => (
            <>
              <Unknown report={report} />
              <Findings report={report} choose={setPath} />
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}

function Findings({ report, choose }: { report: Report; choose(path: string): void }) {
  const text = ({ nodes, kind, name }: Finding) => [...nodes, kind, name].join(" ");
  const found = report.findings.filter((finding) => matches(text(finding), route().query.search));
  const empty = report.findings.length
    ? "No difference matches the filter."
    : `No differences on ${plural(report.nodes, "node")}.`;
  const showEntry = (path: string) => {
    choose(path);
    scrollTo(0, 0);
  };
  return (
    <>
      <Table columns={["Nodes", "Kind", "Name and difference", "Entry"]} empty={empty}>
        {found.slice(0, ROWS_MAX).map((finding) => (
          <tr class="wraps">
            <td>{nodeSet(finding.nodes)}</td>
            <td>
              <Badge state={finding.kind} tone={["file", "package"].includes(finding.kind) ? "idle" : "warn"} />
            </td>
            <td class="text">
              <code>{finding.name}</code>
              {finding.variants.map(({ nodes, state, before }) => (
                <p>
                  {nodeSet(nodes)}: {state} {before && <small>(at the last up: {before})</small>}
                </p>
              ))}
              {finding.is_declared && <small>The cluster file has an entry for it.</small>}
            </td>
            <td>
              {finding.name.startsWith("/") && (
                <button aria-label={`Show entry for ${finding.name}`} onClick={() => showEntry(finding.name)}>
                  Show entry
                </button>
              )}
            </td>
          </tr>
        ))}
      </Table>
      {found.length > ROWS_MAX && <p class="quiet">Use the filter to see {count(found.length - ROWS_MAX)} more.</p>}
    </>
  );
}

function Entries({ words, path }: { words: string[]; path: string }) {
  const live = useOnce(words.join(" "), (signal) => printed<"drift-unmanaged">({ words }, signal));
  return (
    <Card title={`Entry for ${path}`} words={words}>
      <Loaded live={live} waiting="Reading the path">
        {(report) => (
          <>
            <Unknown report={report} />
            {report.entries.map(({ nodes, fetch, text }) => (
              <pre class="log" tabIndex={0}>
                {`# as on ${nodeSet(nodes)}\n${fetch ? `# fetch the file with: ${fetch}\n` : ""}${text}`}
              </pre>
            ))}
          </>
        )}
      </Loaded>
    </Card>
  );
}

const Unknown = ({ report }: { report: Report }) => (
  <>
    {report.unknown.map(({ nodes, reason }) => (
      <p>
        <Badge state="unknown" /> <strong>{nodeSet(nodes)}</strong> <Message text={reason} />
      </p>
    ))}
  </>
);
