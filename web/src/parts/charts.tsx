// Draws the history of clusters, nodes and tasks.

import { useState } from "preact/hooks";
import { withQuery } from "../api/client";
import { useGet } from "../api/live";
import type { Api } from "../api/types";
import { bytes, clock, day, duration, moment, percent, short } from "../format";
import { Card, Choice, chosen, Empty, Loaded, type Tone } from "./basics";

const RANGES = { "1h": "Last hour", "6h": "6 hours", "24h": "24 hours", "168h": "7 days", "1008h": "6 weeks" };
/** The coordinates of a plot, which is stretched to fit. */
const SIZE = 1000;
/** Lines are interrupted where more measurements than this are missing. */
const GAP_STEPS = 4;
const AXIS_STEPS_MIN = 16;

interface Definition {
  title: string;
  format(value: number): string;
  /** The axis ends at this value, doubled as often as needed. */
  top: number;
  lines: { series: string; label: string; tone: Tone }[];
}

const line = (series: string, label: string, tone: Tone = "busy") => ({ series, label, tone });

export const loadCharts = (disk: string): Definition[] => [
  { title: "CPU", format: short, top: 0.5, lines: [line("cpus_busy", "Processors in use")] },
  { title: "Memory", format: bytes, top: 1024, lines: [line("memory_used_bytes", "In use")] },
  {
    title: "Network",
    format: (value) => `${bytes(value)}/s`,
    top: 1024,
    lines: [line("received_bytes_per_second", "Received"), line("sent_bytes_per_second", "Sent", "warn")],
  },
  { title: "Disk", format: percent, top: 1, lines: [line("disk_used_ratio", disk)] },
  {
    title: "Gossip: how peers see nodes",
    format: short,
    top: 2,
    lines: [
      line("gossip_alive", "Alive", "good"),
      line("gossip_suspect", "Suspect", "warn"),
      line("gossip_failed", "Failed", "bad"),
    ],
  },
];

export const TASK_CHARTS: Definition[] = [
  {
    title: "Runs in the queues",
    format: short,
    top: 10,
    lines: [line("running", "Running"), line("waiting", "Waiting", "warn")],
  },
  {
    title: "Runs that ended per minute",
    format: short,
    top: 10,
    lines: [line("succeeded_per_minute", "Succeeded", "good"), line("failed_per_minute", "Failed", "bad")],
  },
];

export function Charts({ path, node, charts }: { path: string; node?: string; charts: Definition[] }) {
  const seconds = parseInt(chosen("range", RANGES)) * 3600;
  const live = useGet<Api["History"]>(withQuery(path, { node, seconds }), 10_000);
  return (
    <>
      <div class="row">
        <Choice label="Period" name="range" options={RANGES} />
        {live.data && <span class="quiet">One point every {duration(live.data.step_seconds * 1000)}</span>}
      </div>
      <Loaded live={live} waiting="Reading the history">
        {(history) =>
          history.times.length ? (
            <div class="columns">
              {charts.map((chart) => (
                <Chart {...chart} history={history} seconds={Math.min(seconds, covered(history))} />
              ))}
            </div>
          ) : (
            <Empty text="Nothing was measured in this period yet. The controller measures every 15 seconds while it runs." />
          )
        }
      </Loaded>
    </>
  );
}

/** The seconds since the first point. A history that is shorter than the period gets the whole width. */
const covered = ({ now, times, step_seconds }: Api["History"]) =>
  Math.max(now - times[0], AXIS_STEPS_MIN * step_seconds);

function Chart({
  title,
  format,
  top,
  lines,
  history,
  seconds,
}: Definition & { history: Api["History"]; seconds: number }) {
  const { times, series, now, step_seconds } = history;
  const [picked, pick] = useState<number>();
  const last = times.length - 1;
  const index = Math.max(0, Math.min(picked ?? last, last));
  const highest = Math.max(...lines.flatMap((line) => series[line.series].map((value) => value ?? 0)));
  while (top < highest) top *= 2;
  const x = (at: number) => Math.max(0, Math.round(SIZE * (1 - (now - at) / seconds)));
  const shown = (value: number | null) => (value === null ? "unknown" : format(value));
  const when = moment(new Date(times[index] * 1000));

  function path(values: (number | null)[]) {
    const segments = values.map((value, at) => {
      if (value === null) return "";
      const point = `${x(times[at])} ${Math.round(SIZE * (1 - value / top))}`;
      const continues = at > 0 && values[at - 1] !== null && times[at] - times[at - 1] <= GAP_STEPS * step_seconds;
      return continues ? `L${point}` : `M${point}h0`;
    });
    return segments.join("");
  }
  function point(event: PointerEvent) {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    pick(times.findLastIndex((at) => x(at) <= (SIZE * (event.clientX - left)) / width));
  }
  function press(event: KeyboardEvent) {
    const next = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: last }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    pick(next);
  }

  return (
    <Card title={title}>
      <div class="row legend">
        {lines.map((line) => (
          <span class={line.tone}>
            {line.label} <strong>{shown(series[line.series][index])}</strong>
          </span>
        ))}
        <small>{when}</small>
      </div>
      <div class="chart">
        <div class="values" aria-hidden="true">
          {[top, top / 2, 0].map((value) => (
            <small>{format(value)}</small>
          ))}
        </div>
        <div
          role="slider"
          tabIndex={0}
          aria-label={`${title}, highest value ${format(highest)}`}
          aria-valuemin={0}
          aria-valuemax={last}
          aria-valuenow={index}
          aria-valuetext={`${when}: ${lines.map((line) => `${line.label} ${shown(series[line.series][index])}`).join(", ")}`}
          onPointerMove={point}
          onPointerLeave={() => pick(undefined)}
          onBlur={() => pick(undefined)}
          onKeyDown={press}
        >
          <svg viewBox={`0 0 ${SIZE} ${SIZE}`} preserveAspectRatio="none" aria-hidden="true">
            <path class="rule" d={`M0 0h${SIZE}M0 ${SIZE / 2}h${SIZE}M0 ${SIZE}h${SIZE}`} />
            {picked !== undefined && <path class="rule" d={`M${x(times[index])} 0v${SIZE}`} />}
            <g>
              {lines.map((line) => (
                <path class={line.tone} d={path(series[line.series])} />
              ))}
            </g>
          </svg>
        </div>
        <div class="times" aria-hidden="true">
          {[1, 0.5, 0].map((part) => (
            <small>
              {(seconds > 3 * 86_400 ? day : seconds > 6 * 3600 ? moment : clock)(
                new Date((now - part * seconds) * 1000),
              )}
            </small>
          ))}
        </div>
      </div>
    </Card>
  );
}
