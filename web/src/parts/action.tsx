// Carries out actions in a dialog that shows the command for them. Questions are those of the command itself.

import { type ComponentChildren as Children, createContext, type InputHTMLAttributes } from "preact";
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Problem } from "../api/client";
import { Command, type CommandLine } from "../api/command";
import { refresh, useEvent, useThrottled } from "../api/live";
import { useCaller } from "../caller";
import { appendLog, Badge, Copyable, Failure, Log } from "./basics";

/** How questions of the command line end. */
const PROMPT_END = " [y/N] ";

const Show = createContext<(dialog: Children) => void>(undefined!);

/** Keeps a dialog open even if the button that opened it disappears. */
export function Dialogs({ children }: { children: Children }) {
  const [dialog, show] = useState<Children>(null);
  return (
    <Show.Provider value={show}>
      {children}
      {dialog}
    </Show.Provider>
  );
}

/** A button that opens its child, a dialog. Readers do not get it. */
export function Opens(props: { label: string; name?: string; kind?: "primary" | "danger"; children: Children }) {
  const show = useContext(Show);
  if (!useCaller().mayOperate) return null;
  return (
    <button class={props.kind} aria-label={props.name} aria-haspopup="dialog" onClick={() => show(props.children)}>
      {props.label}
    </button>
  );
}

interface Props {
  title: string;
  /** The text of the button that starts the action. */
  verb: string;
  words: string[];
  children?: Children;
}

const closeDialog = () => document.querySelector("dialog")?.close();

function Dialog(props: { title: string; isBusy: boolean; submit(): void; closed?(): void; children: Children }) {
  const show = useContext(Show);
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current!.showModal(), []);
  useEvent("beforeunload", (event) => props.isBusy && event.preventDefault());
  function closed() {
    // Browsers do not let a page ignore Escape twice.
    if (props.isBusy) return dialog.current!.showModal();
    show(null);
    props.closed?.();
  }
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onClose={closed}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (!props.isBusy) props.submit();
        }}
      >
        <h2 id="dialog-title">{props.title}</h2>
        {props.children}
      </form>
    </dialog>
  );
}

const Equivalent = ({ words }: { words: string[] }) => (
  <div class="equivalent">
    <small>The same on the command line</small>
    <Copyable words={words} />
  </div>
);

const focus = (element: HTMLElement | null) => element?.focus();

export function Field({
  label,
  help,
  set,
  ...input
}: { label: string; help?: string; set(value: string): void } & InputHTMLAttributes) {
  return (
    <label class="field">
      {label}
      <input autocapitalize="off" spellcheck={false} {...input} onInput={(event) => set(event.currentTarget.value)} />
      {help && <small>{help}</small>}
    </label>
  );
}

/** An action that is one request to the API. */
export function RequestDialog({ title, verb, words, send, children }: Props & { send(): Promise<unknown> }) {
  const [{ isBusy = false, isDone, error }, setState] = useState<{
    isBusy?: boolean;
    isDone?: boolean;
    error?: Problem;
  }>({});
  useLayoutEffect(() => void (isDone && closeDialog()), [isDone]);
  function submit() {
    setState({ isBusy: true });
    send()
      .then(
        () => setState({ isDone: true }),
        (error) => setState({ error }),
      )
      .then(refresh);
  }
  return (
    <Dialog title={title} isBusy={isBusy} submit={submit}>
      {children}
      <Equivalent words={words} />
      {error && <Failure error={error} />}
      <div class="row end">
        <button type="button" disabled={isBusy} onClick={closeDialog}>
          Close
        </button>
        <button class="primary" aria-disabled={isBusy}>
          {verb}
        </button>
      </div>
    </Dialog>
  );
}

interface CommandProps extends Props, CommandLine {
  /** Whether it makes sense to run it again after it has succeeded. */
  repeats?: boolean;
  /** Called when the dialog is closed after the command has run. */
  after?(succeeded: boolean): void;
}

/** An action that is a command: shows its output, and passes on its questions. */
export function CommandDialog({ title, verb, words, files, repeats, after, children }: CommandProps) {
  const [{ running, exit, error }, setState] = useState<{ running?: Command; exit?: number; error?: Problem }>({});
  const [log, setLog] = useThrottled("");
  const print = (text: string) => setLog((log) => appendLog(log, text));
  useEffect(() => running?.close, [running]);
  const lastLine = log.lastIndexOf("\n") + 1;
  const question = running && log.endsWith(PROMPT_END) && log.slice(lastLine, -PROMPT_END.length);
  const shown = question ? log.slice(0, lastLine) : log;
  const isFinished = exit === 0 && !repeats;

  function start() {
    if (isFinished) return;
    const running = new Command({ words, files }, { stdout: print, stderr: print });
    setLog(() => "");
    setState({ running });
    running.exit
      .then(
        (exit) => setState({ exit }),
        (error) => setState({ error }),
      )
      .then(refresh);
  }
  function answer(text: string) {
    running?.type(`${text}\n`);
    print(`${text}\n`);
    // Removes the question at once, so that it is not answered twice.
    setState({ running });
  }

  return (
    <Dialog title={title} isBusy={!!running} submit={start} closed={() => exit !== undefined && after?.(exit === 0)}>
      {children}
      <Equivalent words={words} />
      {shown && <Log text={shown} label="Output" />}
      {error && <Failure error={error} />}
      {question ? (
        <div class="notice bad row end" role="alert" key="question">
          <strong class="grow">{question}</strong>
          <button type="button" ref={focus} onClick={() => answer("no")}>
            No
          </button>
          {/* The second half of a double click on the previous button is no answer. */}
          <button type="button" class="danger" onClick={(event) => event.detail < 2 && answer("yes")}>
            Yes
          </button>
        </div>
      ) : (
        <div class="row end">
          <span class="grow" role="status">
            {running && <Badge state="running" />}
            {exit !== undefined &&
              (exit ? <Badge state={`ended with exit code ${exit}`} tone="bad" /> : <Badge state="done" />)}
          </span>
          <button type="button" ref={isFinished ? focus : undefined} onClick={running?.interrupt ?? closeDialog}>
            {running ? "Interrupt" : "Close"}
          </button>
          {!isFinished && (
            <button class="primary" aria-disabled={!!running}>
              {verb}
            </button>
          )}
        </div>
      )}
    </Dialog>
  );
}
