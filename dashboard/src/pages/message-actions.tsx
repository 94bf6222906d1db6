/** Retries, moves or cancels one message or a selection. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { admin, ApiError, at, reason, refresh, request } from "../api.ts";
import { attempt, Dialog, notify } from "../dialog.tsx";
import { exact, plural } from "../format.ts";
import { death } from "../message.ts";
import type { Counted, Listed, MovedMessages } from "../types.ts";
import { useMay } from "../user.ts";
import { check } from "./dead-letter.tsx";
import { QueueField } from "./queue-field.tsx";

interface Action {
  /** The verb in the past tense. */
  done: string;
  states: string[];
  /** The reason why a message in another state is skipped. */
  rule: string;
  run: (one: Listed, to: string) => Promise<void>;
}

/** Naming the queue leaves the copies in other queues alone. */
async function control(op: "retry" | "cancel", one: Listed): Promise<void> {
  const { queue } = one;
  // Only the publisher's ID covers the copies that a delayed exchange holds on other shards.
  const id = queue.startsWith("$delayed/") ? (one.first_id ?? one.id) : one.id;
  const { messages } = await admin<Counted>({ op, id, queue });
  if (messages > 0) return;
  const state = op === "retry" ? "delayed or a dead letter " : "";
  throw new Error(`Cannot ${op} message ${id}: it is no longer ${state}in queue "${queue}".`);
}

const RETRY: Action = {
  done: "Retried",
  states: ["delayed", "dead"],
  rule: "Only delayed messages and dead letters can be retried.",
  run: (one) => control("retry", one),
};

const MOVE: Action = {
  done: "Moved",
  states: ["ready", "delayed", "blocked", "dead"],
  rule: "Unacked and retained messages cannot be moved. Pause a queue to stop redeliveries.",
  run: async ({ id, queue }, to) => {
    const body = { messages: [id], to: to ? `queue:${to}` : null };
    check(await request<MovedMessages>("POST", at`queues/${queue}/move`, body));
  },
};

/** Without a destination, a move returns the message to its original queue. */
const REDRIVE: Action = { ...MOVE, done: "Redrove" };

const CANCEL: Action = {
  done: "Canceled",
  states: [...MOVE.states, "delivered", "leaving"],
  rule: "Retained messages cannot be canceled.",
  run: (one) => control("cancel", one),
};

/** Receives the messages that an action has changed, and a label such as "Retried". */
export type Changed = (messages: Listed[], label: string) => void;

function eligible({ states }: Action, all: Listed[]): Listed[] {
  return all.filter((one) => states.includes(one.state));
}

/** Acts on the messages in order, and describes the result. Throws if any of them failed. */
async function perform(action: Action, all: Listed[], to: string, then?: Changed): Promise<string> {
  const chosen = eligible(action, all);
  const changed: Listed[] = [];
  let failure = "";
  for (const one of chosen) {
    try {
      await action.run(one, to);
      changed.push(one);
    } catch (problem) {
      failure ||= reason(problem);
      // The remaining requests would fail too, each perhaps after a timeout.
      if (problem instanceof ApiError && [0, 401, 503].includes(problem.status)) break;
    }
  }
  if (changed.length === 0) throw new Error(failure || action.rule);
  then?.(changed, action.done);
  refresh();
  const part = changed.length < all.length ? `${exact(changed.length)} of ` : "";
  const what = all.length === 1 ? "the message" : part + plural(all.length, "message");
  const result = `${action.done} ${what}${to && ` to ${to}`}.`;
  if (!failure) return part ? `${result} ${action.rule}` : result;
  // The refresh can remove the dialog that would show the error.
  notify(`${result} ${failure}`, true);
  throw new Error(`${result} ${failure}`);
}

export function MessageActions(props: { of: Listed[]; then?: Changed | undefined }): JSX.Element {
  const { of, then } = props;
  const [asked, ask] = useState<Action | null>(null);
  const [to, setTo] = useState("");
  const [isBusy, setBusy] = useState(false);
  const may = useMay();
  const run = async (action: Action) => {
    setBusy(true);
    await attempt(() => perform(action, of, "", then));
    setBusy(false);
  };
  const button = (action: Action, label: string) => {
    const isOff = eligible(action, of).length === 0;
    return (
      <button class={action === RETRY && !isOff ? "small primary" : "small"}
        disabled={isOff || isBusy} title={isOff && of.length > 0 ? action.rule : undefined}
        onClick={[RETRY, REDRIVE].includes(action) ? () => run(action) : () => { ask(action); }}>
        {label}
      </button>
    );
  };
  const chosen = asked ? eligible(asked, of) : [];
  const what = of.length === 1 ? "the message" : plural(chosen.length, "message");
  const skipped = chosen.length < of.length && <p class="callout">{asked?.rule}</p>;
  // The broker does not retry a message that was dead-lettered into what may be a work queue.
  const isParked = of.some((one) => ["ready", "blocked"].includes(one.state)) &&
    of.every((one) => death(one.message, "queue"));
  const close = () => { ask(null); };
  return (
    <>
      {isParked ? button(REDRIVE, "Redrive") : button(RETRY, "Retry now")}
      {may("publish") && button(MOVE, "Move…")}
      {button(CANCEL, "Cancel…")}
      {asked === MOVE && (
        <Dialog title={`Move ${what}`} verb={`Move ${what}`} dismiss="Close" isReady={to !== ""}
          act={async () => { notify(await perform(MOVE, of, to, then)); }} close={close}>
          <QueueField label="Destination queue" value={to} set={setTo} />
          {skipped}
        </Dialog>
      )}
      {asked === CANCEL && (
        <Dialog title={`Cancel ${what}?`} verb={`Cancel ${what}`} dismiss="Keep" isDangerous
          act={async () => { notify(await perform(CANCEL, of, "", then)); }} close={close}>
          <p>
            A canceled message is deleted permanently and is not dead-lettered. Its copies in other
            queues are not affected.
          </p>
          {chosen.some((one) => one.state === "delivered") && (
            <p>A consumer may still finish its work on an unacked message, but cannot ack it.</p>
          )}
          {skipped}
        </Dialog>
      )}
    </>
  );
}
