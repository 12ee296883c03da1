// Shows the nodes of a cluster: first those with problems, then all of them in a grid or a table.

import { useState } from "preact/hooks";
import type { Api, Node } from "../api/types";
import { bytes, count, moment, percent, plural } from "../format";
import { nodeSet } from "../node-set";
import {
  Badge,
  Bar,
  Card,
  Choice,
  chosen,
  Copyable,
  Empty,
  matches,
  Message,
  Search,
  Table,
  Time,
  type Tone,
  toneOf,
} from "../parts/basics";
import { nodeLink, route } from "../route";
import { resourceOf, ResourceProblems, resourceProblems } from "./health";

/** Larger groups get small tiles. */
const LARGE_TILES_MAX = 24;
const PROBLEMS_SHOWN_MAX = 5;
const LAYOUTS = { grid: "Grid", table: "Table" };
const MEASURES = { cpu: "CPU", memory: "Memory", disk: "Disk" };
const ORDERS = { name: "By name", cpu: "By CPU", memory: "By memory", disk: "By disk" };
const NEARLY_FULL = 0.9;
const REASONS_SHOWN_MAX = 3;

type Measure = keyof typeof MEASURES;

interface TileProps {
  href: string;
  node: Node;
  load?: Api["Load"];
}

const isDoubted = ({ phase, peers }: Node) =>
  phase === "ready" && !!peers && peers.suspect + peers.failed + peers.stream_only > 0;
const needsAttention = (node: Node) => node.phase === "failed" || node.phase === "stopped" || isDoubted(node);
export const nodeTone = (node: Node): Tone => (isDoubted(node) ? "warn" : toneOf(node.phase));
const why = (node: Node) =>
  (node.reason !== node.phase && node.reason) || (node.waiting_for && `waiting for ${node.waiting_for}`);
export const stateOf = (node: Node) => (isDoubted(node) ? "suspect" : node.drained ? "drained" : node.phase);

function ratio(measure: Measure, load?: Api["Load"]): number {
  if (!load) return 0;
  if (measure === "cpu") return (load.cpus_busy ?? 0) / (load.cpus || 1);
  return measure === "memory" ? load.memory_used_bytes / (load.memory_bytes || 1) : (load.disk_used_ratio ?? 0);
}

export function loadText(measure: Measure, load: Api["Load"]): string {
  if (measure === "memory") return bytes(load.memory_used_bytes);
  return (measure === "cpu" ? load.cpus_busy : load.disk_used_ratio) === null ? "…" : percent(ratio(measure, load));
}

/** Its address, after its host if that has another name. */
function place({ name, host, addresses: [address] }: Node): string {
  return [host !== name && host !== address && host, address].filter(Boolean).join(" · ");
}

function isShown(node: Node): boolean {
  const { find, show } = route().query;
  const text = `${node.name} ${node.host ?? ""} ${node.group} ${stateOf(node)} ${node.addresses} ${why(node)}`;
  return (show !== "problems" || needsAttention(node)) && matches(text, find);
}

/** The node set that the filters leave; nothing if there are no filters. */
export function filtered(nodes: Node[]): string | undefined {
  const { find, show } = route().query;
  return find || show === "problems" ? nodeSet(nodes.filter(isShown).map(({ name }) => name)) : undefined;
}

export function groupBy<T>(items: T[], key: (item: T) => string): [string, T[]][] {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    if (!groups.has(key(item))) groups.set(key(item), []);
    groups.get(key(item))!.push(item);
  }
  return [...groups];
}

export function ClusterBadge({ status }: { status: Api["Status"] }) {
  const [worst, ...others] = resourceProblems(status);
  if (!worst) return <NodesBadge nodes={status.nodes} />;
  const more = others.length ? `, and ${others.length} more` : "";
  return (
    <>
      {status.nodes.some((node) => nodeTone(node) !== "good") && <NodesBadge nodes={status.nodes} />}{" "}
      <Badge state={`${resourceOf(worst)} ${worst.state}${more}`} tone={toneOf(worst.state)} />
    </>
  );
}

function NodesBadge({ nodes }: { nodes: Node[] }) {
  if (nodes.length === 0) return <Badge state="no nodes" tone="idle" />;
  for (const tone of ["bad", "busy", "warn", "idle"] as const) {
    const phases = groupBy(
      nodes.filter((node) => nodeTone(node) === tone),
      stateOf,
    );
    if (phases.length)
      return (
        <Badge
          state={phases.map(([phase, found]) => `${plural(found.length, "node")} ${phase}`).join(", ")}
          tone={tone}
        />
      );
  }
  return <Badge state="all ready" tone="good" />;
}

export function ClusterSummary({ overview: { status, at } }: { overview: Api["Overview"] }) {
  const ready = status.nodes.filter((node) => node.phase === "ready").length;
  return (
    <>
      {count(ready)} of {plural(status.nodes.length, "node")} ready · Provider: {status.provider}
      {status.ends_at && ` · Expires: ${moment(new Date(status.ends_at))}`} · Updated: <Time at={at} />
    </>
  );
}

/** Nodes with the same problem share a notice. */
export function Problems({ status: { cluster, nodes } }: { status: Api["Status"] }) {
  const found = nodes.filter(needsAttention).sort((a, b) => +(b.phase === "failed") - +(a.phase === "failed"));
  if (found.length === 0 || nodes.every((node) => node.phase === "stopped")) return null;
  const problems = groupBy(found, (node) => `${node.phase} ${why(node)}`);
  return (
    <ul class="problems" aria-label="Nodes that need attention">
      {problems.slice(0, PROBLEMS_SHOWN_MAX).map(([, same]) => {
        const [node] = same;
        const areSeveral = same.length > 1;
        return (
          <li class={`notice ${nodeTone(node)}`} key={node.name + node.id}>
            <strong class="marked">
              {areSeveral ? plural(same.length, "node") : node.name} {stateOf(node)}
            </strong>
            <span class="grow">
              {areSeveral && <code class="clamped">{nodeSet(same.map(({ name }) => name))}</code>}
              <Message
                text={areSeveral && why(node) ? `for each: ${why(node)}` : why(node)}
                checks={node.health?.failing}
              />
            </span>
            <a href={nodeLink(cluster, node.name)}>Cause and remedy{areSeveral && ` for ${node.name}`}</a>
          </li>
        );
      })}
      {problems.length > PROBLEMS_SHOWN_MAX && (
        <li>
          <a href={`#/clusters/${cluster}?show=problems&layout=table`}>All {found.length} nodes that need attention</a>
        </li>
      )}
    </ul>
  );
}

export function Nodes({ overview: { status, load } }: { overview: Api["Overview"] }) {
  const tiles = status.nodes.filter(isShown).map((node) => ({
    node,
    load: node.agent ? load[node.name] : undefined,
    href: nodeLink(status.cluster, node.name),
  }));
  const groups = groupBy(tiles, (tile) => tile.node.group);
  const isTable = chosen("layout", LAYOUTS) === "table";
  const hasSmallTiles = !isTable && groups.some(([, tiles]) => tiles.length > LARGE_TILES_MAX);
  return (
    <>
      <Problems status={status} />
      <ResourceProblems status={status} />
      <div class="row">
        <Search label="Name, phase, address" name="find" />
        <Choice label="Nodes" name="show" options={{ all: "All nodes", problems: "With problems" }} />
        <Choice label="Layout" name="layout" options={LAYOUTS} />
        {isTable && <Choice label="Order" name="order" options={ORDERS} />}
        {hasSmallTiles && <Choice label="Load" name="load" options={MEASURES} />}
        <span class="grow" />
        <Copyable words={["status", status.cluster]} />
      </div>
      {hasSmallTiles && (
        <small>
          The line below each small tile shows its load: {MEASURES[chosen("load", MEASURES)]}. Arrow keys move between
          tiles.
        </small>
      )}
      {tiles.length === 0 && <Empty text={status.nodes.length ? "No nodes match." : "This cluster has no nodes."} />}
      {groups.map(([group, tiles]) => (
        <Card
          key={group}
          title={
            <>
              {group}{" "}
              {groupBy(tiles, (tile) => stateOf(tile.node)).map(([state, found]) => (
                <small class={`marked ${nodeTone(found[0].node)}`}>
                  {found.length} {state}
                </small>
              ))}
            </>
          }
        >
          {isTable ? (
            <NodeTable tiles={tiles} />
          ) : tiles.length > LARGE_TILES_MAX ? (
            <SmallTiles tiles={tiles} />
          ) : (
            <div class="tiles">
              {tiles.map((tile) => (
                <LargeTile {...tile} key={tile.href} />
              ))}
            </div>
          )}
        </Card>
      ))}
    </>
  );
}

const LargeTile = ({ href, node, load }: TileProps) => (
  <a title={why(node)} class={`tile ${nodeTone(node)}`} href={href}>
    <span class="row spread">
      <strong>{node.name}</strong> <Badge state={stateOf(node)} tone={nodeTone(node)} />
    </span>
    <small>{place(node)}</small>
    {!needsAttention(node) && why(node) && <small class="clamped">{why(node)}</small>}
    {load && (
      <small class="meters">
        {(Object.keys(MEASURES) as Measure[]).map((measure) => {
          const used = ratio(measure, load);
          return (
            <>
              {MEASURES[measure]}{" "}
              <Bar total={1} parts={{ [measure !== "cpu" && used >= NEARLY_FULL ? "bad" : "busy"]: used }} />{" "}
              <span>{loadText(measure, load)}</span>{" "}
            </>
          );
        })}
      </small>
    )}
  </a>
);

/** The whole group is one stop of the Tab key; arrow keys move within it. */
function SmallTiles({ tiles }: { tiles: TileProps[] }) {
  const [focused, setFocused] = useState(0);
  const labels = tiles.map(({ node }) => node.name.replace(`${node.group}-`, ""));
  const measure = chosen("load", MEASURES);
  const waiting = tiles.map(({ node }) => node).filter((node) => !needsAttention(node) && why(node));
  function move(event: KeyboardEvent) {
    const grid = event.currentTarget as HTMLElement;
    const columns = getComputedStyle(grid).gridTemplateColumns.split(" ").length;
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (!step || event.altKey) return;
    event.preventDefault();
    (grid.children[focused + step] as HTMLElement | undefined)?.focus();
  }
  return (
    <>
      <div
        class="small-tiles"
        style={{ "--letters": Math.max(...labels.map((label) => label.length)) }}
        onKeyDown={move}
      >
        {tiles.map(({ href, node, load }, index) => {
          const text = [node.name, stateOf(node), load && `${MEASURES[measure]} ${loadText(measure, load)}`, why(node)]
            .filter(Boolean)
            .join(", ");
          const tone = nodeTone(node);
          return (
            <a
              key={href}
              href={href}
              class={tone === "good" ? tone : `marked ${tone}`}
              title={text}
              aria-label={text}
              style={{ "--load": percent(ratio(measure, load)) }}
              tabIndex={index === Math.min(focused, tiles.length - 1) ? 0 : -1}
              onFocus={() => setFocused(index)}
            >
              {labels[index]}
            </a>
          );
        })}
      </div>
      {groupBy(waiting, why)
        .sort(([, a], [, b]) => b.length - a.length)
        .slice(0, REASONS_SHOWN_MAX)
        .map(([reason, same]) => (
          <small class="clamped">
            {same.length > 1 ? plural(same.length, "node") : same[0].name}: {reason}
          </small>
        ))}
    </>
  );
}

/** The highest load first. */
function inOrder(tiles: TileProps[]) {
  const order = chosen("order", ORDERS);
  return order === "name" ? tiles : tiles.toSorted((a, b) => ratio(order, b.load) - ratio(order, a.load));
}

const NodeTable = ({ tiles }: { tiles: TileProps[] }) => (
  <Table columns={["Node", "Phase", "Address", "CPU", "Memory", "Disk", "Reason"]}>
    {inOrder(tiles).map(({ href, node, load }) => (
      <tr key={href}>
        <td>
          <a href={href}>{node.name}</a>
        </td>
        <td>
          <Badge state={stateOf(node)} tone={nodeTone(node)} />
        </td>
        <td>{place(node)}</td>
        <td>{load && loadText("cpu", load)}</td>
        <td>{load && loadText("memory", load)}</td>
        <td>{load && loadText("disk", load)}</td>
        <td class="text">
          <Message text={why(node)} checks={node.health?.failing} />
        </td>
      </tr>
    ))}
  </Table>
);
