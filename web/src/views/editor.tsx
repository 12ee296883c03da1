// Lets the user write or load a cluster file, with the files that it refers to.

import { useEffect, useState } from "preact/hooks";
import { Problem } from "../api/client";
import type { Api } from "../api/types";
import { bytes, plural } from "../format";
import { Card, Failure } from "../parts/basics";

/** What `plan` and `up` have in common, with the same as arguments of their commands. */
export interface Source {
  request: Pick<Api["PlanRequest"], "source" | "files">;
  words: string[];
}

const NAME = "cluster.yaml";
const BYTES_MAX = 16 << 20;

async function encode(path: string, file: Blob) {
  const content = new Uint8Array(await file.arrayBuffer());
  return { path: `/${path}`, content: btoa(Array.from(content, (byte) => String.fromCharCode(byte)).join("")) };
}

async function readText(file: File) {
  const content = new Uint8Array(await file.arrayBuffer());
  // A browser's decoder does not choose UTF-16 by the mark, as the program's does.
  const encoding = { 0xff: "utf-16le", 0xfe: "utf-16be" }[content[0]];
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(content);
  } catch {
    throw new Problem(`${file.name} is not UTF-8`, "save the file as UTF-8; `muster validate` shows the place");
  }
}

/** The path of a file within the chosen folder. */
const pathOf = (file: File) => file.webkitRelativePath.replace(/^[^/]*\//, "") || file.name;

/** `review` gets the files when their plan is wanted, and nothing as soon as they change. */
export function Editor({ example, review }: { example: string; review(source?: Source): void }) {
  const [text, setText] = useState(example);
  const [others, setOthers] = useState<Api["AttachedFileInput"][]>([]);
  const [error, setError] = useState<Problem>();
  useEffect(() => () => review(undefined), []);

  function change(text: string) {
    setText(text);
    setError(undefined);
    review(undefined);
  }
  async function load(picked: File[]) {
    const files = picked.filter((file) => !/(^|\/)\./.test(pathOf(file)));
    if (files.reduce((sum, file) => sum + file.size, 0) > BYTES_MAX) {
      throw new Problem(
        `the files are larger than ${bytes(BYTES_MAX)}`,
        "use `muster up`, which sends only what is needed",
      );
    }
    const main = files.length === 1 ? files[0] : files.find((file) => pathOf(file) === NAME);
    if (!main) throw new Problem(`the folder has no ${NAME}`, "give the cluster file this name");
    setOthers(await Promise.all(files.filter((file) => file !== main).map((file) => encode(pathOf(file), file))));
    change(await readText(main));
  }
  function pick(webkitdirectory: boolean) {
    const input = Object.assign(document.createElement("input"), { type: "file", webkitdirectory });
    input.onchange = () => load([...input.files!]).catch(setError);
    input.click();
  }
  const submit = async () =>
    review({
      words: [NAME],
      request: { source: { file: NAME }, files: [await encode(NAME, new Blob([text])), ...others] },
    });

  return (
    <Card title="Cluster file">
      <textarea
        aria-label="Cluster file"
        placeholder="Paste a cluster file, or load one."
        rows={14}
        wrap="off"
        spellcheck={false}
        autocapitalize="off"
        value={text}
        onInput={(event) => change(event.currentTarget.value)}
      />
      {error && <Failure error={error} />}
      <div class="row">
        <button onClick={() => pick(false)}>Load file</button>
        <button onClick={() => pick(true)}>Load folder</button>
        <small class="grow">{others.length > 0 && `With ${plural(others.length, "other file")}`}</small>
        <button class="primary" disabled={!text.trim()} onClick={submit}>
          Show plan
        </button>
      </div>
    </Card>
  );
}
