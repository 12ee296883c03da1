// Shows the nodes of a cluster: first those with problems, then all of them in a grid or a table.

import { useState } from "preact/hooks";
import type { Api, Node } from "../api/types";
import { bytes, count, moment, percent, plural } from "../format";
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

/** Larger groups get small tiles. */
const LARGE_TILES_MAX = 24;
const PROBLEMS_SHOWN_MAX = 5;
const LAYOUTS = { grid: "Grid", table: "Table" };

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
const cpuRatio = (load: Api["Load"]) => (load.cpus_busy ?? 0) / (load.cpus || 1);
export const cpuText = (load: Api["Load"]) => (load.cpus_busy === null ? "…" : percent(cpuRatio(load)));

export function groupBy<T>(items: T[], key: (item: T) => string): [string, T[]][] {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    if (!groups.has(key(item))) groups.set(key(item), []);
    groups.get(key(item))!.push(item);
  }
  return [...groups];
}

export function ClusterBadge({ nodes }: { nodes: Node[] }) {
  if (nodes.length === 0) return <Badge state="no nodes" tone="idle" />;
  for (const tone of ["bad", "busy", "warn", "idle"] as const) {
    const phases = groupBy(
      nodes.filter((node) => nodeTone(node) === tone),
      (node) => (isDoubted(node) ? "suspect" : node.phase),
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

export function Problems({ status: { cluster, nodes } }: { status: Api["Status"] }) {
  const found = nodes.filter(needsAttention).sort((a, b) => +(b.phase === "failed") - +(a.phase === "failed"));
  if (found.length === 0 || nodes.every((node) => node.phase === "stopped")) return null;
  return (
    <ul class="problems" aria-label="Nodes that need attention">
      {found.slice(0, PROBLEMS_SHOWN_MAX).map((node) => (
        <li class={`notice ${nodeTone(node)}`} key={node.name + node.id}>
          <strong class="marked">
            {node.name} {isDoubted(node) ? "is suspect" : node.phase}
          </strong>
          <span class="grow">
            <Message text={why(node)} />
          </span>
          <a href={nodeLink(cluster, node.name)}>Cause and remedy</a>
        </li>
      ))}
      {found.length > PROBLEMS_SHOWN_MAX && (
        <li>
          <a href={`#/clusters/${cluster}?show=problems&layout=table`}>All {found.length} nodes that need attention</a>
        </li>
      )}
    </ul>
  );
}

export function Nodes({ overview: { status, load } }: { overview: Api["Overview"] }) {
  const { find, show } = route().query;
  const tiles = status.nodes
    .filter((node) => show !== "problems" || needsAttention(node))
    .filter((node) => matches(`${node.name} ${node.group} ${node.phase} ${node.addresses}`, find))
    .map((node) => ({
      node,
      load: node.agent ? load[node.name] : undefined,
      href: nodeLink(status.cluster, node.name),
    }));
  const isTable = chosen("layout", LAYOUTS) === "table";
  return (
    <>
      <Problems status={status} />
      <div class="row">
        <Search label="Name, phase or address" name="find" />
        <Choice label="Nodes" name="show" options={{ all: "All nodes", problems: "With problems" }} />
        <Choice label="Layout" name="layout" options={LAYOUTS} />
        <span class="grow" />
        <Copyable words={["status", status.cluster]} />
      </div>
      {tiles.length === 0 && <Empty text="No nodes match." />}
      {groupBy(tiles, (tile) => tile.node.group).map(([group, tiles]) => (
        <Card
          key={group}
          title={
            <>
              {group}{" "}
              {groupBy(tiles, (tile) => tile.node.phase).map(([phase, found]) => (
                <small class={`marked ${toneOf(phase)}`}>
                  {found.length} {phase}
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
      <strong>{node.name}</strong> <Badge state={node.phase} tone={nodeTone(node)} />
    </span>
    <small>{node.addresses[0]}</small>
    {!needsAttention(node) && why(node) && <small class="clamped">{why(node)}</small>}
    {load && (
      <small class="meters">
        CPU <Bar total={1} parts={{ busy: cpuRatio(load) }} /> <span>{cpuText(load)}</span>
        Memory <Bar total={load.memory_bytes} parts={{ busy: load.memory_used_bytes }} />{" "}
        <span>{bytes(load.memory_used_bytes)}</span>
      </small>
    )}
  </a>
);

/** The whole group is one stop of the Tab key; arrow keys move within it. */
function SmallTiles({ tiles }: { tiles: TileProps[] }) {
  const [focused, setFocused] = useState(0);
  const labels = tiles.map(({ node }) => node.name.replace(`${node.group}-`, ""));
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
          const text = [node.name, node.phase, load && `CPU ${cpuText(load)}`, why(node)].filter(Boolean).join(", ");
          const tone = nodeTone(node);
          return (
            <a
              key={href}
              href={href}
              class={tone === "good" ? tone : `marked ${tone}`}
              title={text}
              aria-label={text}
              style={{ "--load": percent(load ? cpuRatio(load) : 0) }}
              tabIndex={index === Math.min(focused, tiles.length - 1) ? 0 : -1}
              onFocus={() => setFocused(index)}
            >
              {labels[index]}
            </a>
          );
        })}
      </div>
      <small>The line below each node shows its CPU load. Arrow keys move between nodes.</small>
    </>
  );
}

const NodeTable = ({ tiles }: { tiles: TileProps[] }) => (
  <Table columns={["Node", "Phase", "Address", "CPU", "Memory", "Disk", "Reason"]}>
    {tiles.map(({ href, node, load }) => (
      <tr key={href}>
        <td>
          <a href={href}>{node.name}</a>
        </td>
        <td>
          <Badge state={node.phase} tone={nodeTone(node)} />
        </td>
        <td>{node.addresses[0]}</td>
        <td>{load && cpuText(load)}</td>
        <td>{load && bytes(load.memory_used_bytes)}</td>
        <td>{load?.disk_used_ratio && percent(load.disk_used_ratio)}</td>
        <td class="text">
          <Message text={why(node)} />
        </td>
      </tr>
    ))}
  </Table>
);
