// Sends requests to the controller, and keeps the token of this browser's session.

import type { Api } from "./types";

/** Not a cookie: browsers send those to all ports of a host, and for requests of other pages. */
const TOKEN_KEY = "muster-session";
const CONTEXT_KEY = "muster-context";
/** A connection that is silent for this long is dead: the controller answers, or sends signs of life, much sooner. */
const SILENCE_MAX_MS = 45_000;

export type Query = Record<string, string | number | boolean | undefined>;

/** An error with advice for the user. */
export class Problem extends Error {
  constructor(
    message: string,
    readonly hint = "",
    readonly code = "",
  ) {
    super(message);
  }
}

export const unreachable = () =>
  new Problem(
    "the controller cannot be reached",
    "check that `muster serve` is running, and `muster open` if you use it",
    "unreachable",
  );

export const sessionToken = () => localStorage.getItem(TOKEN_KEY);

/** The name that the user's command line has for this controller, if it knows several. */
export const contextName = () => localStorage.getItem(CONTEXT_KEY);

export function withQuery(path: string, query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  const text = new URLSearchParams(given.map(([key, value]) => [key, String(value)])).toString();
  return text ? `${path}?${text}` : path;
}

/** Yields the body of the response as it arrives, beginning with an empty part. */
async function* receive(path: string, init: RequestInit): AsyncGenerator<string> {
  const token = sessionToken();
  const headers = { ...(token && { authorization: `Bearer ${token}` }), ...init.headers };
  const connection = new AbortController();
  const abort = () => connection.abort();
  let silence = setTimeout(abort, SILENCE_MAX_MS);
  init.signal?.addEventListener("abort", abort);
  try {
    const response = await fetch(`api/v1/${path}`, { ...init, headers, signal: connection.signal });
    if (!response.ok) {
      const error: Partial<Api["Error"]> = await response.json().catch(() => ({}));
      const message = error.message ?? `the controller answered ${response.status}`;
      // The hints for missing things name routes of the API.
      const problem =
        response.status === 404 ? new Problem(message, "", "not_found") : new Problem(message, error.hint, error.code);
      if (response.status === 401) dispatchEvent(new CustomEvent("unauthorized", { detail: problem }));
      throw problem;
    }
    yield "";
    const reader = response.body?.getReader();
    const decoder = new TextDecoder();
    for (let part; (part = await reader?.read()) && !part.done;) {
      clearTimeout(silence);
      silence = setTimeout(abort, SILENCE_MAX_MS);
      yield decoder.decode(part.value, { stream: true });
    }
  } catch (error) {
    throw error instanceof Problem ? error : unreachable();
  } finally {
    clearTimeout(silence);
    init.signal?.removeEventListener("abort", abort);
    abort();
  }
}

export async function request<T>(path: string, init: RequestInit = {}): Promise<T> {
  let text = "";
  for await (const part of receive(path, init)) text += part;
  return JSON.parse(text || "null");
}

export const post = <T>(path: string, body: unknown, headers = {}) =>
  request<T>(path, {
    method: "POST",
    body: JSON.stringify(body),
    headers: { "content-type": "application/json", ...headers },
  });

export const parseLines = <T>(text: string): T[] =>
  text
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line));

/** Yields the documents of a stream, as many at a time as have arrived. */
export async function* follow<T>(path: string, signal: AbortSignal): AsyncGenerator<T[]> {
  let rest = "";
  for await (const part of receive(path, { signal })) {
    rest += part;
    const end = rest.lastIndexOf("\n") + 1;
    yield parseLines<T>(rest.slice(0, end));
    rest = rest.slice(end);
  }
}

/** `secret` is the token of an operator, or the code in a link of `muster open`. It is not stored. */
export async function signIn(secret: string, context = "") {
  const headers = { authorization: `Bearer ${encodeURIComponent(secret.trim())}` };
  localStorage.setItem(TOKEN_KEY, (await request<Api["Session"]>("session", { method: "POST", headers })).token);
  localStorage.setItem(CONTEXT_KEY, context);
}

export const forgetSession = () => localStorage.removeItem(TOKEN_KEY);
