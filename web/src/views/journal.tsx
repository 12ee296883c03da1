// Searches the journals of nodes, and follows them.

import { useState } from "preact/hooks";
import { parseLines, Problem } from "../api/client";
import { Command } from "../api/command";
import { useOnce, useThrottled } from "../api/live";
import type { Printed } from "../api/types";
import { Field } from "../parts/action";
import { Card, Loaded, Message, Table, Time } from "../parts/basics";

type Line = Printed["logs-journal-line"];
type Result = Line | Printed["error"];

const LINES_MAX = 500;

/** Control characters, and those that change the direction of text, are shown by their numbers. */
const visible = (text: string) =>
  text.replace(
    /[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g,
    (character) => `\\u{${character.charCodeAt(0).toString(16)}}`,
  );

export function Journal(props: { cluster: string; nodes: string }) {
  const [form, setForm] = useState({ nodes: props.nodes, grep: "", unit: "", since: "", boot: false, follow: false });
  const [asked, setAsked] = useState<{ words: string[]; round: number }>();
  const change = (changes: Partial<typeof form>) => setForm((old) => ({ ...old, ...changes }));
  const texts = (["grep", "unit", "since"] as const)
    .filter((name) => form[name])
    .map((name) => `--${name}=${form[name]}`);
  const flags = (["boot", "follow"] as const).filter((name) => form[name]).map((name) => `--${name}`);
  const words = [
    "logs",
    "-c",
    props.cluster,
    "--journal",
    `--lines=${LINES_MAX}`,
    ...texts,
    ...flags,
    "--",
    form.nodes.trim(),
  ];
  function submit(event: Event) {
    event.preventDefault();
    setAsked({ words, round: (asked?.round ?? 0) + 1 });
  }
  return (
    <Card title="Journal" words={words}>
      <form class="row" onSubmit={submit}>
        <Field label="Nodes" required value={form.nodes} set={(nodes) => change({ nodes })} />
        <Field label="Text" value={form.grep} set={(grep) => change({ grep })} />
        <Field label="Unit" value={form.unit} set={(unit) => change({ unit })} />
        <Field label="Since" placeholder="2h" value={form.since} set={(since) => change({ since })} />
        <label>
          <input type="checkbox" checked={form.boot} onChange={() => change({ boot: !form.boot })} /> Last boot
        </label>
        <label>
          <input type="checkbox" checked={form.follow} onChange={() => change({ follow: !form.follow })} /> Follow
        </label>
        <button class="primary">Search</button>
      </form>
      {asked && <Entries words={asked.words} key={asked.round} />}
    </Card>
  );
}

function Entries({ words }: { words: string[] }) {
  const [lines, update] = useThrottled<Line[]>([]);
  const ended = useOnce("", async (signal) => {
    let [rest, messages] = ["", ""];
    let problem: Problem | undefined;
    function stdout(text: string) {
      const end = (rest += text).lastIndexOf("\n") + 1;
      const found: Line[] = [];
      for (const result of parseLines<Result>(rest.slice(0, end))) {
        if ("error" in result) problem = new Problem(result.error.message, result.error.hint);
        else found.push(result);
      }
      rest = rest.slice(end);
      update((old) =>
        [...old, ...found].filter((line, at, all) => "reason" in line || at >= all.length - 2 * LINES_MAX),
      );
    }
    const command = new Command({ words: ["--jsonl", ...words] }, { stdout, stderr: (text) => (messages += text) });
    signal.addEventListener("abort", command.close);
    const code = await command.exit;
    if (problem || (code !== 0 && messages.trim())) throw problem ?? new Problem(messages.trim());
    return code;
  });
  const entries = lines.filter((line) => "message" in line);
  return (
    <>
      {lines.map(
        (line) =>
          "reason" in line && (
            <p class="notice bad" role="alert">
              Not searched: <Message text={line.reason} />
              {line.copy_on && `; the copy on ${line.copy_on} was searched`}
            </p>
          ),
      )}
      <Loaded live={ended} waiting={words.includes("--follow") ? "Following the journals" : "Searching the journals"}>
        {() => entries.length === 0 && <p class="empty">No entries found.</p>}
      </Loaded>
      {entries.length > 0 && (
        <Table columns={["Time", "Node", "Program", "Message"]}>
          {entries.reverse().map(({ at, node, program, unit, message }) => (
            <tr>
              <td>
                <Time at={at} />
              </td>
              <td>{node}</td>
              <td>{visible(program ?? unit ?? "")}</td>
              <td class="text">
                <samp>{visible(message)}</samp>
              </td>
            </tr>
          ))}
        </Table>
      )}
    </>
  );
}
