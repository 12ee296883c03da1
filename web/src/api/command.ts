// Runs a command line on the controller, over a WebSocket: for terminals, logs, and documents that have no route.

import { contextName, Problem, sessionToken, unreachable } from "./client";
import type { Api, Printed } from "./types";

const enum Kind {
  Request = 0,
  Stdin = 1,
  Stdout = 3,
  Stderr = 4,
  Resize = 5,
  Exit = 7,
}
const HEADER_BYTES = 5;
const PAYLOAD_BYTES_MAX = 64 * 1024;

type Size = NonNullable<Api["CommandRequest"]["window"]>;

export interface CommandLine {
  /** Without the name of the program. */
  words: string[];
}

interface Options {
  /** Without it, the command prints plain lines. */
  terminal?: Size;
  /** For a command whose input and output are not text. */
  bytes?(data: Uint8Array): void;
  stdout?(text: string): void;
  stderr(text: string): void;
}

export class Command {
  /** The exit code. Fails if the command was refused or the connection was lost. */
  readonly exit: Promise<number>;
  private socket: WebSocket;

  constructor({ words }: CommandLine, { terminal, bytes, stdout, stderr }: Options) {
    const token = sessionToken();
    const url = new URL("api/v1/commands", location.href).href.replace(/^http/, "ws");
    this.socket = new WebSocket(url, ["muster-command", ...(token ? [`bearer.${token}`] : [])]);
    this.socket.binaryType = "arraybuffer";
    const request: Api["CommandRequest"] = {
      words,
      folder: "/",
      env: bytes ? { MUSTER_ERROR_DOCUMENT: "1" } : {},
      window: terminal ?? { columns: 100, rows: 40 },
      pipes: [!!bytes, !terminal, !terminal],
    };
    this.socket.onopen = () => {
      this.send(Kind.Request, JSON.stringify(request));
      this.send(Kind.Request, "");
    };
    this.exit = new Promise((resolve, reject) => {
      const [output, errors] = [new TextDecoder(), new TextDecoder()];
      this.socket.onclose = () => reject(unreachable());
      this.receive((kind, payload) => {
        if (kind === Kind.Stdout) bytes?.(payload);
        if (kind === Kind.Stdout) stdout?.(output.decode(payload, { stream: true }));
        if (kind === Kind.Stderr) stderr(errors.decode(payload, { stream: true }));
        if (kind !== Kind.Exit) return;
        const { code, error } = JSON.parse(new TextDecoder().decode(payload));
        if (error) reject(new Problem(error));
        else resolve(code);
        this.close();
      });
    });
  }

  type = (input: string | Uint8Array) => this.send(Kind.Stdin, input);
  resize = (size: Size) => this.send(Kind.Resize, JSON.stringify(size));
  /** Ends the command, as closing a terminal does. */
  close = () => this.socket.close();

  private send(kind: Kind, data: string | Uint8Array) {
    if (this.socket.readyState !== WebSocket.OPEN) return;
    const bytes = typeof data === "string" ? new TextEncoder().encode(data) : data;
    for (let at = 0; at === 0 || at < bytes.length; at += PAYLOAD_BYTES_MAX) {
      const payload = bytes.subarray(at, at + PAYLOAD_BYTES_MAX);
      const frame = join(Uint8Array.of(kind, 0, 0, 0, 0), payload);
      new DataView(frame.buffer).setUint32(1, payload.length);
      this.socket.send(frame);
    }
  }

  private receive(onFrame: (kind: Kind, payload: Uint8Array) => void) {
    let rest = new Uint8Array();
    this.socket.onmessage = ({ data }) => {
      rest = join(rest, new Uint8Array(data));
      while (rest.length >= HEADER_BYTES) {
        const end = HEADER_BYTES + new DataView(rest.buffer, rest.byteOffset).getUint32(1);
        if (rest.length < end) break;
        if (end > HEADER_BYTES) onFrame(rest[0], rest.subarray(HEADER_BYTES, end));
        rest = rest.subarray(end);
      }
    };
  }
}

function join(first: Uint8Array, second: Uint8Array) {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}

/** Runs a command that only reads, and returns what it prints. */
export async function output(line: CommandLine, signal: AbortSignal): Promise<string> {
  let [stdout, stderr] = ["", ""];
  const command = new Command(line, { stdout: (text) => (stdout += text), stderr: (text) => (stderr += text) });
  signal.addEventListener("abort", command.close);
  const code = await command.exit.finally(() => signal.removeEventListener("abort", command.close));
  if (code === 0) return stdout;
  throw reported(stdout) ?? new Problem(stderr.trim() || `the command ended with exit code ${code}`);
}

export const printed = async <Name extends keyof Printed>(
  line: CommandLine,
  signal: AbortSignal,
): Promise<Printed[Name]> => JSON.parse(await output({ ...line, words: ["--json", ...line.words] }, signal));

/** The error in the output of `--json`. */
export function reported(stdout: string): Problem | undefined {
  try {
    const { error }: Printed["error"] = JSON.parse(stdout);
    return new Problem(error.message, error.hint);
  } catch {
    return undefined;
  }
}

/** The command as it is typed in a shell. */
export const shellLine = (words: string[]) =>
  ["muster", ...(contextName() ? [`--context=${contextName()}`] : []), ...words].map(quote).join(" ");

export const quote = (word: string) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
