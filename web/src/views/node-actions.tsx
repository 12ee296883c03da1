// Dialogs that act on nodes.

import { useState } from "preact/hooks";
import type { Node } from "../api/types";
import { CommandDialog, Field, Opens } from "../parts/action";
import { groupBy } from "./nodes";

const RUNNING = ["ready", "failed", "draining", "checking", "configuring", "joining"];
/** Those without phases are always offered, and destroy data. */
const OPERATIONS = [
  { word: "start", label: "Start", phases: ["stopped"], effect: "Starts the machine with its data." },
  { word: "resume", label: "Resume", phases: ["draining"], effect: "Puts the node back into service." },
  { word: "drain", label: "Drain", phases: ["ready"], effect: "Lets running jobs finish, and starts no new ones." },
  { word: "reboot", label: "Reboot", phases: RUNNING, effect: "Drains the node, reboots it, and checks it." },
  { word: "stop", label: "Stop", phases: RUNNING, effect: "Drains the node and powers it off. Its data is kept." },
  { word: "replace", label: "Replace", effect: "Gives the node a new machine. The data of the old one is lost." },
  { word: "rm", label: "Remove", effect: "Removes the node with its data. Its group then has one node fewer." },
];

export function NodeActions({ cluster, node }: { cluster: string; node: Node }) {
  // A machine that has crashed may only need to be started.
  const states = node.phase === "failed" && !node.agent ? ["failed", "stopped"] : [node.phase];
  const offered = OPERATIONS.filter(({ phases }) => phases?.some((phase) => states.includes(phase)) ?? true);
  return (
    <>
      {node.agent && (
        <Opens label="Run command">
          <RunCommand cluster={cluster} nodes={node.name} />
        </Opens>
      )}
      {offered.map(({ word, label, phases, effect }) => (
        <Opens key={word} label={label} kind={phases ? undefined : "danger"}>
          <CommandDialog
            title={`${label} ${node.name}`}
            verb={phases ? label : "Continue"}
            words={["node", word, node.name, "-c", cluster]}
            after={(succeeded) => succeeded && word === "rm" && location.assign(`#/clusters/${cluster}`)}
          >
            <p>
              {effect} {!phases && "You see the plan and are asked to confirm first."}
            </p>
          </CommandDialog>
        </Opens>
      ))}
    </>
  );
}

/** The words for a typed command: a shell runs it if it has more than plain words. */
export const programWords = (typed: string) =>
  /^[\w./-]+( +[\w@%+=:,./-]+)*$/.test(typed.trim()) ? typed.trim().split(/ +/) : ["sh", "-c", typed];

export function RunCommand(props: { cluster: string; nodes: string }) {
  const [nodes, setNodes] = useState(props.nodes);
  const [typed, setTyped] = useState("");
  return (
    <CommandDialog
      title="Run a command"
      verb="Run"
      repeats
      words={["exec", "-n", "-c", props.cluster, nodes.trim(), "--", ...programWords(typed)]}
    >
      <Field label="Command" help="Runs as root." placeholder="uptime" required value={typed} set={setTyped} />
      <Field
        label="Nodes"
        help="For example web-1, web-[1-3], @group, or * for all."
        required
        value={nodes}
        set={setNodes}
      />
    </CommandDialog>
  );
}

export function Scale({ cluster, nodes }: { cluster: string; nodes: Node[] }) {
  const groups = groupBy(nodes, (node) => node.group);
  const [group, setGroup] = useState(groups.length === 1 ? groups[0][0] : "");
  const [wanted, setWanted] = useState("");
  const sizes = groups.map(([group, nodes]) => `${group} has ${nodes.length}`).join(", ");
  return (
    <CommandDialog title={`Scale ${cluster}`} verb="Scale" words={["scale", cluster, `${group.trim()}=${wanted}`]}>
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
    </CommandDialog>
  );
}
