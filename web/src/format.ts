// Formats numbers and times for people. Times are in the browser's time zone.

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });
const DAY = new Intl.DateTimeFormat("en-GB", { weekday: "short", day: "numeric", month: "short" });

export const count = (value: number) => WHOLE.format(value);
export const short = (value: number) => SHORT.format(value);
export const percent = (ratio: number) => `${Math.round(ratio * 100)}%`;
export const plural = (value: number, noun: string) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Messages begin in lower case; names such as web-1 must stay so. */
export const sentence = (text: string) => text.replace(/^[a-z](?=[a-z]*( |$))/, (first) => first.toUpperCase());

/** Output as a terminal would leave it: without colours, and with only the last state of a progress bar. */
export const printable = (output: string) =>
  output
    .replace(/\x1b\[[\d;?]*[a-z]/gi, "")
    .split("\n")
    .map((line) => line.split("\r").findLast(Boolean) ?? "")
    .join("\n");

export function bytes(value: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${Number((value / 1024 ** power).toPrecision(3))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(ms: number): string {
  const minutes = Math.floor(ms / 60_000);
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 60_000) return `${(ms / 1000).toFixed(ms < 10_000 ? 1 : 0)} s`;
  if (minutes < 60) return `${minutes} min`;
  if (minutes < 48 * 60) return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
  return `${Math.floor(minutes / 1440)} days`;
}

/** Until now, if there is no end. */
export const between = (start: string, end?: string) => (end ? Date.parse(end) : Date.now()) - Date.parse(start);

export const clock = (at: Date) => at.toTimeString().slice(0, 5);

/** A full hour of today, or of an earlier day. */
export function hourOfDay(daysAgo: number, hour: number): Date {
  const now = new Date();
  return new Date(now.getFullYear(), now.getMonth(), now.getDate() - daysAgo, hour);
}

export function day(at: Date): string {
  const names = ["Tomorrow", "Today", "Yesterday"];
  return names.find((_, index) => hourOfDay(index - 1, 12).toDateString() === at.toDateString()) ?? DAY.format(at);
}

export const moment = (at: Date) => `${day(at)} ${clock(at)}`;
