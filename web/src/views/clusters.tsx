// Lists all clusters with their state and their problems.

import { useGet } from "../api/live";
import type { Api, Cluster } from "../api/types";
import { useCaller } from "../caller";
import { Badge, Bar, Card, Copyable, Empty, Heading, Loaded, type Tone, toneOf } from "../parts/basics";
import { ResourceProblems } from "./health";
import { ClusterBadge, ClusterSummary, Problems } from "./nodes";

export function Clusters() {
  const live = useGet<Api["Clusters"]>("clusters", 3000);
  return (
    <>
      <Heading title="Clusters">
        <Copyable words={["ls"]} />
        {useCaller().mayOperate && (
          <a class="button primary" href="#/new">
            New cluster
          </a>
        )}
      </Heading>
      <Loaded live={live} waiting="Listing clusters">
        {({ clusters }) =>
          clusters.length ? (
            clusters.map((cluster) => <ClusterCard cluster={cluster} key={cluster.name} />)
          ) : (
            <Empty text="There are no clusters yet. `muster init` writes a cluster file, and `muster up` builds it." />
          )
        }
      </Loaded>
    </>
  );
}

/** Polls instead of waiting for changes: browsers open only six connections to a server. */
function ClusterCard({ cluster: { name, state } }: { cluster: Cluster }) {
  const live = useGet<Api["Overview"]>(`clusters/${name}/overview`, 5000);
  const nodes = live.data?.status.nodes;
  const parts: Record<Tone, number> = { good: 0, busy: 0, idle: 0, warn: 0, bad: 0 };
  nodes?.forEach((node) => parts[toneOf(node.phase)]++);
  const badge =
    state === "removing" ? <Badge state={state} /> : live.data && <ClusterBadge status={live.data.status} />;
  return (
    <Card
      title={
        <>
          <a class="cluster-name" href={`#/clusters/${name}`}>
            {name}
          </a>{" "}
          {badge}
        </>
      }
    >
      <Loaded live={live} waiting="Asking its nodes">
        {(overview) => (
          <>
            <p class="quiet">
              <ClusterSummary overview={overview} />
            </p>
            <Bar total={overview.status.nodes.length} parts={parts} />
            <Problems status={overview.status} />
            <ResourceProblems status={overview.status} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
