// Starts operations on the controller, and follows them.

import { post, Problem, request } from "./client";
import type { Api } from "./types";

interface Requests {
  plan: Api["PlanRequest"];
  up: Api["UpRequest"];
  history: Api["HistoryRequest"];
  rollback: Api["RollbackRequest"];
  "rollback-plan": Api["RollbackPlanRequest"];
  scale: Api["ScaleRequest"];
  start: Api["StartRequest"];
  stop: Api["StopRequest"];
  down: Api["DownRequest"];
  extend: Api["ExtendRequest"];
  node: Api["NodeRequest"];
  exec: Api["ExecRequest"];
  service: Api["ServiceRequest"];
  "vpn-peer-rm": Api["VpnPeerRmRequest"];
  "ca-revoke": Api["CaRevokeRequest"];
  "transfer-cancel": Api["TransferCancelRequest"];
}

/** A request, with the kind of its operation. */
export type Order = { [Kind in keyof Requests]: { kind: Kind } & Requests[Kind] }[keyof Requests];

const WAIT_MS = 20_000;
const RETRY_MS = 1000;
/** An operation outlasts a restart of the controller, and so does following it. */
const TRIES_MAX = 30;

/** Questions of the operation wait for an answer. */
export const start = ({ kind, ...fields }: Order) =>
  post<Api["Operation"]>(`operations/${kind}`, { ...fields, confirm: "ask" });

export const cancel = (id: string) => post<Api["Operation"]>(`operations/${id}/cancel`, {});

export const answer = (id: string, answer: Api["QuestionAnswer"]) =>
  post<Api["Operation"]>(`operations/${id}/answer`, answer);

/** Yields new events with the state, until the operation has ended. */
export async function* follow(id: string, signal: AbortSignal): AsyncGenerator<Api["EventPage"]> {
  for (let after = 0, tries = 1; !signal.aborted;) {
    let page: Api["EventPage"];
    try {
      page = await request(`operations/${id}/events?after=${after}&wait_ms=${WAIT_MS}`, { signal });
      tries = 1;
    } catch (error) {
      if (!["unreachable", "ending"].includes((error as Problem).code) || ++tries > TRIES_MAX) throw error;
      await pause(RETRY_MS);
      continue;
    }
    yield page;
    after = page.events.at(-1)?.number ?? after;
    if (page.events.length > 0) continue;
    if (page.operation.ended_at) return;
    // While it asks, the controller answers at once.
    if (page.operation.question) await pause(RETRY_MS / 4);
  }
}

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

export const problemOf = ({ code, message, hint, excerpt }: Api["OperationError"]) =>
  excerpt ? new Problem(excerpt, "", code) : new Problem(message, hint, code);

/** The lines of a log. */
export const linesOf = (events: Api["OperationEvent"][]) =>
  events
    .filter(({ kind, text }) => text || kind === "output")
    .map(({ kind, node, text }) => {
      if (kind === "output") return `${node}  ${text}\n`;
      return kind === "warning" || kind === "hint" ? `${kind}: ${text}\n` : `${text}\n`;
    })
    .join("");

/** Runs an operation that only reads. */
export async function result(order: Order, signal: AbortSignal): Promise<Api["OperationResult"]> {
  const { id } = await start(order);
  for await (const { operation } of follow(id, signal)) if (operation.error) throw problemOf(operation.error);
  if (signal.aborted) await cancel(id);
  return request(`operations/${id}/result`, { signal });
}
