// Keeps data of the controller up to date while a view is shown. Hidden tabs send no requests.

import { useEffect, useRef, useState } from "preact/hooks";
import { type Problem, request, withQuery } from "./client";
import type { Api, Node } from "./types";

const RETRY_MS = 3000;
const DRAW_PAUSE_MS = 150;
/** Pauses last this many times as long as the request, so that slow ones do not keep the controller busy. */
const PAUSE_FACTOR = 5;

/** After an error, `data` is what was known before. */
export interface Live<T> {
  data?: T;
  error?: Problem;
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Loads everything again that is kept up to date: after an action. */
export const refresh = () => dispatchEvent(new Event("refresh"));

export function useEvent<E extends Event>(name: string, listener: (event: E) => void) {
  useEffect(() => {
    addEventListener(name, listener as EventListener);
    return () => removeEventListener(name, listener as EventListener);
  }, [name, listener]);
}

/** Like `useState`, but bursts of changes are drawn together: drawing each line of a long output would freeze the page. */
export function useThrottled<T>(initial: T): [T, (change: (old: T) => T) => void] {
  const [, draw] = useState({});
  const state = useRef({ value: initial, isPausing: false, isChanged: false }).current;
  async function update(change: (old: T) => T) {
    state.value = change(state.value);
    state.isChanged = true;
    if (state.isPausing) return;
    state.isPausing = true;
    // Comparing with the value drawn last is not enough: the component may have drawn another one since then.
    while (state.isChanged) {
      state.isChanged = false;
      draw({});
      // The pause begins after drawing, however long that takes.
      await sleep(0);
      await sleep(DRAW_PAUSE_MS);
    }
    state.isPausing = false;
  }
  return [state.value, update];
}

/** The errors of all streams that cannot reach the controller. */
const outages = new Set<Problem>();

/** Why the controller cannot be reached, if so. The page says this once, instead of in each of its parts. */
export function useOutage(): Problem | undefined {
  const [, draw] = useState({});
  useEvent("outage", () => draw({}));
  return [...outages][0];
}

function reportOutage(problem: Problem) {
  outages.add(problem);
  dispatchEvent(new Event("outage"));
  return () => {
    outages.delete(problem);
    dispatchEvent(new Event("outage"));
  };
}

/** Shows each value that `source` yields, and starts it again after an error. `key` identifies the data. */
export function useStream<T>(key: string, source: (signal: AbortSignal) => AsyncIterable<T>): Live<T> {
  const [state, setState] = useThrottled<Live<T> & { key?: string }>({});
  const [round, setRound] = useState(0);
  useEvent("refresh", () => setRound((round) => round + 1));
  useEvent("visibilitychange", () => setRound((round) => round + 1));
  useEffect(() => {
    if (document.hidden) return;
    const shown = new AbortController();
    const { signal } = shown;
    (async () => {
      while (!signal.aborted) {
        try {
          for await (const data of source(signal)) {
            if (signal.aborted) break;
            setState(() => ({ key, data }));
          }
          return;
        } catch (error) {
          if (signal.aborted) return;
          const exists = (error as Problem).code !== "not_found";
          setState((old) => ({ key, data: old.key === key && exists ? old.data : undefined, error: error as Problem }));
          await sleep(RETRY_MS);
        }
      }
    })();
    return () => shown.abort();
  }, [key, round]);
  const outage = state.error?.code === "unreachable" ? state.error : undefined;
  useEffect(() => outage && reportOutage(outage), [outage]);
  return state.key === key ? { data: state.data, error: outage ? undefined : state.error } : {};
}

export function usePoll<T>(key: string, everyMs: number, load: (signal: AbortSignal) => Promise<T>) {
  return useStream<T>(key, async function* (signal) {
    while (!signal.aborted) {
      const start = performance.now();
      yield await load(signal);
      await sleep(Math.max(everyMs, (performance.now() - start) * PAUSE_FACTOR));
    }
  });
}

export const useGet = <T>(path: string, everyMs: number) =>
  usePoll(path, everyMs, (signal) => request<T>(path, { signal }));

/** Loads once for each key: for what must not change while it is read. */
export function useOnce<T>(key: string, load: (signal: AbortSignal) => Promise<T>): Live<T> {
  const [state, setState] = useState<Live<T> & { key?: string }>({});
  useEffect(() => {
    const shown = new AbortController();
    const show = (result: Live<T>) => shown.signal.aborted || setState({ key, ...result });
    load(shown.signal).then(
      (data) => show({ data }),
      (error) => show({ error }),
    );
    return () => shown.abort();
  }, [key]);
  return state.key === key ? state : {};
}

export const useOverview = (cluster: string) =>
  useStream(cluster, async function* (signal) {
    let last: Api["Overview"] | undefined;
    while (!signal.aborted) {
      last = await request<Api["Overview"]>(withQuery(`clusters/${cluster}/overview`, { after: last?.at }), { signal });
      const { status, hosts } = last;
      const nodes: Node[] = status.nodes.map((node) => ({ ...node, host: hosts?.[node.name] }));
      yield { ...last, status: { ...status, nodes } };
    }
  });
