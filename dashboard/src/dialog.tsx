/** Modal dialogs, and notifications about the results of actions. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { reason } from "./api.ts";
import { Problem } from "./components.tsx";

interface DialogProps {
  title: string;
  /** The label of the submit button. */
  verb: string;
  /** The label of the other button, where "Cancel" would be ambiguous. */
  dismiss?: string;
  isDangerous?: boolean;
  isWide?: boolean;
  isReady?: boolean;
  /** The dialog only informs, so there is nothing to cancel. */
  isNotice?: boolean;
  /** Performs the action. The dialog closes unless this throws. */
  act: () => Promise<void>;
  close: () => void;
  children: ComponentChildren;
}

export function Dialog(props: DialogProps): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [problem, setProblem] = useState("");
  const [isBusy, setBusy] = useState(false);
  useEffect(() => {
    dialog.current?.showModal();
    // Show a long text from its start.
    const first = document.activeElement;
    if (first instanceof HTMLTextAreaElement) {
      first.setSelectionRange(0, 0);
      first.scrollTop = 0;
    }
  }, []);
  // The error is at the bottom, which a tall dialog may not show. A preview that loads later can
  // push it down again.
  useEffect(() => {
    const form = dialog.current?.firstElementChild;
    if (!problem || !form) return;
    const observer = new ResizeObserver(() => dialog.current?.scrollTo(0, form.scrollHeight));
    observer.observe(form);
    return () => {
      observer.disconnect();
    };
  }, [problem]);
  // Closing restores the previous focus, and then calls `props.close`.
  const leave = () => dialog.current?.close();
  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      await props.act();
      leave();
    } catch (problem) {
      setProblem(reason(problem));
      setBusy(false);
    }
  };
  return (
    <dialog
      ref={dialog}
      class={props.isWide ? "wide" : ""}
      aria-labelledby="dialog-title"
      onClose={props.close}
    >
      <form onSubmit={submit}>
        <h2 id="dialog-title">{props.title}</h2>
        {props.children}
        {problem && <Problem text={problem} />}
        <div class="buttons">
          {!props.isNotice && (
            <button type="button" onClick={leave}>{props.dismiss ?? "Cancel"}</button>
          )}
          <button
            type="submit"
            class={props.isDangerous ? "danger" : "primary"}
            disabled={isBusy || props.isReady === false}
          >
            {props.verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}

interface Note {
  text: string;
  isBad: boolean;
}

let show: (note: Note) => void = () => undefined;

/** Shows a notification, which screen readers also announce. */
export function notify(text: string, isBad = false): void {
  show({ text, isBad });
}

/** Runs an action, and shows its result or its error. */
export async function attempt(act: () => Promise<string>): Promise<void> {
  try {
    notify(await act());
  } catch (problem) {
    notify(reason(problem), true);
  }
}

export function Notes(): JSX.Element {
  const [note, setNote] = useState<Note | null>(null);
  useEffect(() => {
    let timer = 0;
    show = (next) => {
      clearTimeout(timer);
      setNote(next);
      timer = window.setTimeout(() => {
        setNote(null);
      }, next.isBad ? 15_000 : 6000);
    };
  }, []);
  return (
    <div class="notes" role="status">
      {note && <p class={note.isBad ? "bad" : ""}>{note.text}</p>}
    </div>
  );
}
