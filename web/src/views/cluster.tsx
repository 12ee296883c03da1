// Shows one cluster, and offers the actions for the whole of it.

import { useOverview } from "../api/live";
import { useCaller } from "../caller";
import { CommandDialog, Opens } from "../parts/action";
import { Heading, Loaded, Tabs } from "../parts/basics";
import { Charts, loadCharts } from "../parts/charts";
import { Events } from "./events";
import { RunCommand, Scale } from "./node-actions";
import { ClusterBadge, ClusterSummary, Nodes } from "./nodes";
import { PlanAndDrift } from "./plan";

export function ClusterView({ name, tab = "nodes" }: { name: string; tab?: string }) {
  const live = useOverview(name);
  const { mayOperate } = useCaller();
  const nodes = live.data?.status.nodes;
  const tabs = { nodes: "Nodes", plan: mayOperate && "Plan and drift", charts: "Charts", events: "Events" };
  return (
    <>
      <Heading
        title={name}
        above={{ "#/clusters": "Clusters" }}
        badge={<span role="status">{nodes && <ClusterBadge nodes={nodes} />}</span>}
        detail={live.data && <ClusterSummary overview={live.data} />}
      >
        <Opens label="Run command">
          <RunCommand cluster={name} nodes="*" />
        </Opens>
        {nodes && (
          <Opens label="Scale">
            <Scale cluster={name} nodes={nodes} />
          </Opens>
        )}
        {nodes?.some((node) => node.phase === "stopped") && (
          <Opens label="Start">
            <CommandDialog title={`Start ${name}`} verb="Start" words={["start", name]}>
              <p>Starts all stopped nodes with their data.</p>
            </CommandDialog>
          </Opens>
        )}
        <Opens label="Stop">
          <CommandDialog title={`Stop ${name}`} verb="Stop" words={["stop", name]}>
            <p>Drains all nodes and powers them off. Their data is kept.</p>
          </CommandDialog>
        </Opens>
        <Opens label="Remove" kind="danger">
          <CommandDialog
            title={`Remove ${name}`}
            verb="Continue"
            words={["down", name]}
            after={(succeeded) => succeeded && location.assign("#/clusters")}
          >
            <p>Removes all machines with their data, and the cluster's keys. You are asked to confirm first.</p>
          </CommandDialog>
        </Opens>
      </Heading>
      <Tabs base={`#/clusters/${name}`} current={tab} tabs={tabs} />
      {tab === "nodes" && (
        <Loaded live={live} waiting="Asking the nodes">
          {(overview) => <Nodes overview={overview} />}
        </Loaded>
      )}
      {tab === "plan" && <PlanAndDrift cluster={name} />}
      {tab === "charts" && <Charts path={`clusters/${name}/history`} charts={loadCharts("Fullest node")} />}
      {tab === "events" && <Events cluster={name} />}
    </>
  );
}
