// Connects noVNC to a command that speaks VNC. Loaded on first use, because it is large.

import RFB from "@novnc/novnc";
import { Problem } from "../api/client";
import { Command, reported } from "../api/command";

/** Resolves when the node has ended the connection. The picture stays until `signal` is aborted. */
export async function attach(parent: HTMLElement, words: string[], signal: AbortSignal): Promise<number> {
  signal.throwIfAborted();
  let messages = "";
  const command = new Command(
    { words },
    { bytes: (data) => channel.onmessage?.({ data: data.slice().buffer }), stderr: (text) => (messages += text) },
  );
  // The part of a WebSocket that noVNC uses.
  const channel = {
    binaryType: "arraybuffer",
    protocol: "",
    readyState: "open",
    send: command.type,
    close: command.close,
    onopen: null,
    onclose: null,
    onerror: null,
    onmessage: null as ((message: { data: ArrayBufferLike }) => void) | null,
  };
  const viewer = new RFB(parent, channel);
  viewer.scaleViewport = true;
  viewer.viewOnly = words.includes("--view-only");
  viewer.addEventListener("connect", () => viewer.focus());
  signal.addEventListener("abort", () => {
    viewer.disconnect();
    command.close();
  });
  const code = await command.exit;
  if (code === 0) return code;
  const failure = messages.split("\n").map(reported).find(Boolean);
  throw failure ?? new Problem(messages.trim() || `the connection ended with exit code ${code}`);
}
