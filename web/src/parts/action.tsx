// Carries out actions in a dialog that shows the command for them, and follows their operations.

import { type ComponentChildren as Children, createContext, type InputHTMLAttributes } from "preact";
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Problem } from "../api/client";
import { refresh, useThrottled } from "../api/live";
import { answer, cancel, follow, linesOf, type Order, problemOf, start } from "../api/operation";
import type { Api } from "../api/types";
import { useCaller } from "../caller";
import { appendLog, Badge, Copyable, Failure, Log } from "./basics";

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

interface Followed {
  operation?: Api["Operation"];
  log: string;
  /** Why the operation cannot be started or followed. */
  error?: Problem;
  interrupt(): void;
  reply(yes: boolean): void;
}

/** Follows the operation with this id, if there is one. */
export function useOperation(id?: string): Followed {
  type Seen = Pick<Followed, "operation" | "log" | "error"> & { id?: string };
  const [seen, setSeen] = useThrottled<Seen>({ log: "" });
  // A question is removed at once, so that it is not answered twice.
  const [answered, setAnswered] = useState("");
  const fail = (error: Problem) => setSeen((seen) => (seen.id === id ? { ...seen, error } : seen));
  useEffect(() => {
    if (!id) return;
    const shown = new AbortController();
    setSeen(() => ({ id, log: "" }));
    (async () => {
      for await (const { operation, events } of follow(id, shown.signal)) {
        if (shown.signal.aborted) break;
        // It counts as ended when its last events are there.
        const isComplete = events.length === 0 || !operation.ended_at;
        setSeen((seen) => ({ ...seen, ...(isComplete && { operation }), log: appendLog(seen.log, linesOf(events)) }));
      }
    })()
      .catch(fail)
      .then(refresh);
    return () => shown.abort();
  }, [id]);
  const { operation, log, error }: Seen = seen.id === id ? seen : { log: "" };
  const question = `${id}/${operation?.question?.number}`;
  return {
    operation: operation && answered === question ? { ...operation, question: null } : operation,
    log,
    error,
    interrupt: () => void (id && cancel(id).catch(fail)),
    reply(yes) {
      setAnswered(question);
      answer(id!, { question: operation!.question!.number, yes }).catch(fail);
    },
  };
}

/** The events of an operation, and its question or else its state with these buttons. */
export function Progress({ followed, children }: { followed: Followed; children: Children }) {
  const { operation, log, reply } = followed;
  const error = followed.error ?? (operation?.state === "failed" && problemOf(operation.error!));
  const question = !followed.error && operation?.question;
  return (
    <>
      {log && <Log text={log} label="Output" />}
      {error && error.code !== "declined" && <Failure error={error} />}
      {question ? (
        <div class="notice bad row end" role="alert" key="question">
          <strong class="grow">{question.text}</strong>
          <button type="button" ref={focus} onClick={() => reply(false)}>
            No
          </button>
          {/* The second half of a double click on the previous button is no answer. */}
          <button type="button" class="danger" onClick={(event) => event.detail < 2 && reply(true)}>
            Yes
          </button>
        </div>
      ) : (
        <div class="row end">
          <span class="grow" role="status">
            {operation && <Badge state={operation.state === "succeeded" ? "done" : operation.state} />}
          </span>
          {children}
        </div>
      )}
    </>
  );
}

interface OperationProps extends Props {
  order: Order;
  /** Whether it makes sense to run it again after it has succeeded. */
  repeats?: boolean;
  /** Called when the dialog is closed after the operation has ended. */
  after?(succeeded: boolean): void;
}

/** An action that is an operation: shows its events, and passes on its questions. */
export function OperationDialog({ title, verb, words, order, repeats, after, children }: OperationProps) {
  const [run, setRun] = useState<{ started?: Promise<Api["Operation"]>; id?: string; error?: Problem }>({});
  const [isInterrupted, setInterrupted] = useState(false);
  const followed = useOperation(run.id);
  const { operation } = followed;
  const error = run.error ?? followed.error;
  const isBusy = !!run.started && !error && !operation?.ended_at;
  const isFinished = operation?.state === "succeeded" && !repeats;

  function submit() {
    if (isFinished) return;
    const started = start(order);
    const update = (change: typeof run) => setRun((run) => (run.started === started ? { ...run, ...change } : run));
    setRun({ started });
    setInterrupted(false);
    started.then(
      ({ id }) => update({ id }),
      (error) => update({ error }),
    );
  }
  /** The second time, and before the operation is known, it does not wait for the controller, which may hang. */
  function interrupt() {
    run.started!.then(({ id }) => cancel(id)).catch(() => {});
    setInterrupted(true);
    if (!isInterrupted && run.id) return;
    const hint = "it is cancelled as soon as the controller answers; the page Operations shows its state";
    setRun({ error: new Problem("this page no longer waits for the operation", hint) });
  }

  return (
    <Dialog
      title={title}
      isBusy={isBusy}
      submit={submit}
      closed={() => operation?.ended_at && after?.(operation.state === "succeeded")}
    >
      {children}
      <Equivalent words={words} />
      <Progress followed={{ ...followed, error }}>
        <button type="button" ref={isFinished ? focus : undefined} onClick={isBusy ? interrupt : closeDialog}>
          {isBusy ? "Interrupt" : "Close"}
        </button>
        {!isFinished && (
          <button class="primary" aria-disabled={isBusy}>
            {verb}
          </button>
        )}
      </Progress>
    </Dialog>
  );
}
