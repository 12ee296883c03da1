// Dialogs that act on nodes and clusters.

import { useState } from "preact/hooks";
import type { Api, Node } from "../api/types";
import { Field, Opens, OperationDialog } from "../parts/action";
import { groupBy } from "./nodes";

const RUNNING = ["ready", "failed", "draining", "checking", "configuring", "joining"];
/** Those without phases destroy data. */
const OPERATIONS: { word: Api["NodeAction"]; label: string; phases?: string[]; effect: string }[] = [
  { word: "start", label: "Start", phases: ["stopped"], effect: "Starts the machine with its data." },
  { word: "resume", label: "Resume", phases: ["draining"], effect: "Puts the node back into service." },
  { word: "drain", label: "Drain", phases: ["ready"], effect: "Lets running jobs finish, and starts no new ones." },
  { word: "reboot", label: "Reboot", phases: RUNNING, effect: "Drains the node, reboots it, and checks it." },
  {
    word: "update",
    label: "Update",
    phases: ["ready"],
    effect:
      "Lists the updates of its packages. If you agree, drains the node, installs them, and reboots it if needed.",
  },
  { word: "stop", label: "Stop", phases: RUNNING, effect: "Drains the node and powers it off. Its data is kept." },
  { word: "replace", label: "Replace", effect: "Gives the node a new machine. The data of the old one is lost." },
  { word: "rm", label: "Remove", effect: "Removes the node with its data. Its group then has one node fewer." },
];

const CONFIRMATION = "You see the plan and are asked to confirm first.";
const NODES_HELP = "For example web-1, web-[1-3], @group, or * for all.";

/** The set of just this node. On existing hosts, its bare name may also be that of another host. */
export function setOf(node: Node) {
  return node.host && node.host !== node.name ? `name=${node.name}` : node.name;
}

export function NodeActions({ cluster, node }: { cluster: string; node: Node }) {
  // A machine that has crashed may only need to be started.
  const states = node.phase === "failed" && !node.agent ? ["failed", "stopped"] : [node.phase];
  const offered = OPERATIONS.filter(
    ({ word, phases }) =>
      phases?.some((phase) => states.includes(phase)) ?? (word === "rm" || node.phase !== "planned"),
  );
  return (
    <>
      {node.agent && (
        <Opens label="Run command">
          <RunCommand cluster={cluster} nodes={setOf(node)} />
        </Opens>
      )}
      {offered.map(({ word, label, phases, effect }) => (
        <Opens key={word} label={label} kind={phases ? undefined : "danger"}>
          <OperationDialog
            title={`${label} ${node.name}`}
            verb={phases ? label : "Continue"}
            words={["node", word, setOf(node), "-c", cluster]}
            order={{ kind: "node", cluster, action: word, nodes: setOf(node) }}
            after={(succeeded) => succeeded && word === "rm" && location.assign(`#/clusters/${cluster}`)}
          >
            <p>
              {effect} {!phases && CONFIRMATION}
            </p>
          </OperationDialog>
        </Opens>
      ))}
    </>
  );
}

/** The same operations for several nodes. */
export function ChangeNodes(props: { cluster: string; nodes: string }) {
  const [nodes, setNodes] = useState(props.nodes);
  const [chosen, choose] = useState("drain");
  const [batch, setBatch] = useState("1");
  const { word, label, phases, effect } = OPERATIONS.find(({ word }) => word === chosen)!;
  const flags = word === "reboot" || word === "update" ? [`--batch=${batch.trim()}`] : [];
  return (
    <OperationDialog
      title="Change nodes"
      verb={phases ? label : "Continue"}
      words={["node", word, nodes.trim(), "-c", props.cluster, ...flags]}
      order={{
        kind: "node",
        cluster: props.cluster,
        action: word,
        nodes: nodes.trim(),
        batch: flags.length > 0 ? batch.trim() : null,
      }}
    >
      <Field label="Nodes" help={NODES_HELP} required value={nodes} set={setNodes} />
      <label class="field">
        Action for each node
        <select value={word} onChange={(event) => choose(event.currentTarget.value)}>
          {OPERATIONS.map(({ word, label }) => (
            <option value={word}>{label}</option>
          ))}
        </select>
        <small>
          {effect} {!phases && CONFIRMATION}
        </small>
      </label>
      {flags.length > 0 && (
        <Field
          label="At a time"
          help="For example 2 or 10%. Stops at the first failure."
          required
          value={batch}
          set={setBatch}
        />
      )}
    </OperationDialog>
  );
}

export function Extend({ cluster }: { cluster: string }) {
  const [time, setTime] = useState("4h");
  return (
    <OperationDialog
      title={`Keep ${cluster} longer`}
      verb="Extend"
      words={["extend", cluster, time.trim()]}
      order={{ kind: "extend", cluster, by: time.trim() }}
    >
      <Field label="Time" help="Postpones its removal by this time: 30m, 4h, 2d." required value={time} set={setTime} />
    </OperationDialog>
  );
}

/** The words for a typed command: a shell runs it if it has more than plain words. */
export function programWords(typed: string): string[] {
  const line = (typed || "COMMAND").trim();
  const isPlain = /^[\w./-]+( +[\w@%+=:,./-]+)*$/.test(line.replaceAll("{{.}}", "1"));
  return isPlain ? line.split(/ +/) : ["sh", "-c", typed];
}

export function RunCommand(props: { cluster: string; nodes: string }) {
  const [nodes, setNodes] = useState(props.nodes);
  const [typed, setTyped] = useState("");
  return (
    <OperationDialog
      title="Run a command"
      verb="Run"
      repeats
      words={["exec", "--no-stdin", "-c", props.cluster, nodes.trim(), "--", ...programWords(typed)]}
      order={{ kind: "exec", cluster: props.cluster, nodes: nodes.trim(), command: programWords(typed) }}
    >
      <Field label="Command" help="Runs as root." placeholder="uptime" required value={typed} set={setTyped} />
      <Field label="Nodes" help={NODES_HELP} required value={nodes} set={setNodes} />
    </OperationDialog>
  );
}

export function Scale({ cluster, nodes }: { cluster: string; nodes: Node[] }) {
  const groups = groupBy(nodes, (node) => node.group);
  const [group, setGroup] = useState(groups.length === 1 ? groups[0][0] : "");
  const [wanted, setWanted] = useState("");
  const sizes = groups.map(([group, nodes]) => `${group} has ${nodes.length}`).join(", ");
  return (
    <OperationDialog
      title={`Scale ${cluster}`}
      verb="Scale"
      words={["scale", cluster, `${group.trim()}=${wanted}`]}
      order={{ kind: "scale", cluster, groups: { [group.trim()]: Number(wanted) } }}
    >
      <Field label="Group" help={sizes} list="groups" required value={group} set={setGroup} />
      <datalist id="groups">
        {groups.map(([group]) => (
          <option value={group} />
        ))}
      </datalist>
      <Field
        label="Number of nodes"
        help="Within the range of its count in the cluster file. You are asked to confirm before nodes are removed."
        type="number"
        min={0}
        required
        value={wanted}
        set={setWanted}
      />
    </OperationDialog>
  );
}
