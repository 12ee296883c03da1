// Shows one cluster, and offers the actions for the whole of it.

import { useOverview } from "../api/live";
import { useCaller } from "../caller";
import { Opens, OperationDialog } from "../parts/action";
import { Failure, Heading, Loaded, Tabs } from "../parts/basics";
import { Charts, loadCharts } from "../parts/charts";
import { Events } from "./events";
import { Health } from "./health";
import { History } from "./history";
import { Journal } from "./journal";
import { ChangeNodes, Extend, RunCommand, Scale } from "./node-actions";
import { ClusterBadge, ClusterSummary, filtered, Nodes } from "./nodes";
import { PlanAndDrift } from "./plan";
import { Services } from "./services";
import { Unmanaged } from "./unmanaged";
import { Volumes } from "./volumes";
import { Vpn } from "./vpn";

const ABOVE = { "#/clusters": "Clusters" };
const RESOURCE_VIEWS = new Map(Object.entries({ services: Services, volumes: Volumes, health: Health }));

export function ClusterView({ name, tab = "nodes" }: { name: string; tab?: string }) {
  const live = useOverview(name);
  const { mayOperate } = useCaller();
  const nodes = live.data?.status.nodes;
  const tabs = {
    nodes: "Nodes",
    services: "Services",
    volumes: "Volumes",
    vpn: live.data?.status.conditions.some(({ kind, name }) => kind === "network" && name === "vpn") === true && "VPN",
    health: "Health",
    plan: mayOperate && "Plan and drift",
    unmanaged: mayOperate && "Unmanaged",
    history: "History",
    charts: "Charts",
    events: "Events",
    journal: mayOperate && "Journal",
  };
  const Resources = RESOURCE_VIEWS.get(tab);
  const selection = tab === "nodes" && nodes ? filtered(nodes) : undefined;
  if (live.error?.code === "not_found")
    return (
      <>
        <Heading title={name} above={ABOVE} />
        <Failure error={live.error} />
      </>
    );
  return (
    <>
      <Heading
        title={name}
        above={ABOVE}
        badge={<span role="status">{live.data && <ClusterBadge status={live.data.status} />}</span>}
        detail={live.data && <ClusterSummary overview={live.data} />}
      >
        <Opens label="Run command">
          <RunCommand cluster={name} nodes={selection ?? "*"} />
        </Opens>
        <Opens label="Change nodes">
          <ChangeNodes cluster={name} nodes={selection ?? ""} />
        </Opens>
        {nodes && (
          <Opens label="Scale">
            <Scale cluster={name} nodes={nodes} />
          </Opens>
        )}
        {live.data?.status.ends_at && (
          <Opens label="Extend">
            <Extend cluster={name} />
          </Opens>
        )}
        {nodes?.some((node) => node.phase === "stopped") && (
          <Opens label="Start cluster">
            <OperationDialog
              title={`Start ${name}`}
              verb="Start"
              words={["start", name]}
              order={{ kind: "start", cluster: name }}
            >
              <p>Starts all stopped nodes with their data.</p>
            </OperationDialog>
          </Opens>
        )}
        {!nodes?.every((node) => node.phase === "stopped") && (
          <Opens label="Stop cluster">
            <OperationDialog
              title={`Stop ${name}`}
              verb="Stop"
              words={["stop", name]}
              order={{ kind: "stop", cluster: name }}
            >
              <p>Drains all nodes and powers them off. Their data is kept.</p>
            </OperationDialog>
          </Opens>
        )}
        <Opens label="Remove cluster" kind="danger">
          <OperationDialog
            title={`Remove ${name}`}
            verb="Continue"
            words={["down", name]}
            order={{ kind: "down", cluster: name }}
            after={(succeeded) => succeeded && location.assign("#/clusters")}
          >
            <p>Removes all machines with their data, and the cluster's keys. You are asked to confirm first.</p>
          </OperationDialog>
        </Opens>
      </Heading>
      <Tabs base={`#/clusters/${name}`} current={tab} tabs={tabs} />
      {tab === "nodes" && (
        <Loaded live={live} waiting="Asking the nodes">
          {(overview) => <Nodes overview={overview} />}
        </Loaded>
      )}
      {Resources && (
        <Loaded live={live} waiting="Asking the nodes">
          {({ status }) => <Resources status={status} />}
        </Loaded>
      )}
      {tab === "vpn" && <Vpn cluster={name} />}
      {tab === "plan" && <PlanAndDrift cluster={name} />}
      {tab === "unmanaged" && <Unmanaged cluster={name} />}
      {tab === "history" && <History cluster={name} />}
      {tab === "charts" && <Charts path={`clusters/${name}/history`} charts={loadCharts("Fullest node")} />}
      {tab === "journal" && <Journal cluster={name} nodes="*" />}
      {tab === "events" && <Events cluster={name} />}
    </>
  );
}
