// Lists the versions of a cluster, and shows what one has changed, or the plan that returns to it.

import { useState } from "preact/hooks";
import { printed } from "../api/command";
import { useOnce, usePoll } from "../api/live";
import { result } from "../api/operation";
import { useCaller } from "../caller";
import { nodeSet } from "../node-set";
import { Badge, Card, Loaded, Table, Time } from "../parts/basics";
import { type Change, Diff, Plan } from "./plan";

export function History({ cluster }: { cluster: string }) {
  const words = ["history", "-c", cluster];
  const live = usePoll(cluster, 10_000, (signal) => printed<"history">({ words }, signal));
  const { mayOperate } = useCaller();
  const [shown, show] = useState<{ view: "changes" | "rollback"; version: number }>();
  if (shown)
    return (
      <>
        <div class="row">
          <button onClick={() => show(undefined)}>All versions</button>
          {shown.view === "rollback" && <span>Rollback to version {shown.version}. It restores no data.</span>}
        </div>
        {shown.view === "changes" ? (
          <Differences cluster={cluster} version={shown.version} />
        ) : (
          <Plan change={rollback(cluster, shown.version)} applied={() => show(undefined)} />
        )}
      </>
    );
  return (
    <Card title="Versions" words={words}>
      <Loaded live={live} waiting="Listing versions">
        {({ versions, current }) => (
          <Table
            columns={["Version", "Result", "Applied", "Author", "Commit", "Nodes", ...(mayOperate ? ["Actions"] : [])]}
            empty="The next `muster up` stores the first version."
          >
            {versions.map(({ number, result, at, author, commit, nodes, restores }, index) => (
              <tr key={number}>
                <td>
                  <strong>{number}</strong> {number === current && <Badge state="current" tone="good" />}{" "}
                  {restores && <small>rollback to {restores}</small>}
                </td>
                <td>
                  <Badge state={result} />
                </td>
                <td>{at && <Time at={at} />}</td>
                <td>{author}</td>
                <td>{commit && <code>{commit.slice(0, 10)}</code>}</td>
                <td class="text">{nodeSet(nodes)}</td>
                {mayOperate && (
                  <td>
                    <div class="row">
                      <button onClick={() => show({ view: "changes", version: number })}>Changes</button>
                      {index > 0 && (
                        <button onClick={() => show({ view: "rollback", version: number })}>
                          Roll back to {number}
                        </button>
                      )}
                    </div>
                  </td>
                )}
              </tr>
            ))}
          </Table>
        )}
      </Loaded>
    </Card>
  );
}

function rollback(cluster: string, version: number): Change {
  const words = ["rollback", `${version}`, "-c", cluster];
  return {
    plan: { kind: "rollback-plan", cluster, version },
    planWords: [...words, "--dry-run"],
    apply: { kind: "rollback", cluster, version },
    applyWords: words,
  };
}

function Differences({ cluster, version }: { cluster: string; version: number }) {
  const words = ["history", `${version}`, "-c", cluster];
  const live = useOnce(words.join(" "), (signal) => result({ kind: "history", cluster, version }, signal));
  const files = live.data?.history?.differences?.files ?? [];
  return (
    <Card title={`Changes of version ${version}`} words={words}>
      <Loaded live={live} waiting="Comparing the versions">
        {() => (
          <div>
            {files.length === 0 && <p>It has the same files as the version that was current before.</p>}
            {files.map(({ path, summary, diff }) => (
              <details class="step" open>
                <summary>
                  <code class="grow">{path}</code> <small>{summary}</small>
                </summary>
                {diff && <Diff diff={diff} />}
              </details>
            ))}
          </div>
        )}
      </Loaded>
    </Card>
  );
}
