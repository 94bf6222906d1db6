/** The actions, delivery state and content of one queued message. */
import type { JSX } from "preact";
import { at, withQuery } from "../api.ts";
import { bytes, exact, moment } from "../format.ts";
import { useLive } from "../live.ts";
import { attemptsOf, cursorAt, death, deathReason, sizeOf, stateName } from "../message.ts";
import { link } from "../route.ts";
import type { Explained, Listed, Page, QueuedMessage } from "../types.ts";
import { Content, Pairs } from "./content.tsx";
import { EditDeadLetter } from "./dead-letter.tsx";
import { Findings } from "./findings.tsx";
import { MessageActions, type Changed } from "./message-actions.tsx";

/** Returns the message with its whole body. The admin API returns only the start of it. */
function useWhole(one: Listed): QueuedMessage | undefined {
  const isWhole = one.bytes === undefined;
  const path = withQuery(at`queues/${one.queue}/messages`, { after: cursorAt(one.id), count: 1 });
  const { data } = useLive<Page<QueuedMessage>>(isWhole ? null : path, 0);
  return isWhole ? one : data?.items.find(({ id }) => id === one.id);
}

interface DetailsProps {
  one: Listed;
  then?: Changed;
  isOnTimeline: boolean;
}

export function Details({ one, then, isOnTimeline }: DetailsProps): JSX.Element {
  const { queue, id, state } = one;
  const whole = useWhole(one);
  // For a ready message, the explanation would only repeat that of the queue.
  const isHeld = ["delayed", "blocked", "delivered"].includes(state);
  const isEditable = ["ready", "blocked", "dead"].includes(state);
  const isCut = !whole && sizeOf(one.message) < (one.bytes ?? 0);
  return (
    <div class="details">
      <div class="buttons start">
        <MessageActions of={[one]} then={then} />
        {whole && death(one.message, "queue") && isEditable && (
          <EditDeadLetter queue={queue} message={whole} then={() => then?.([one], "Edited")} />
        )}
        {!isOnTimeline && (
          <a class="button small" href={link(["messages", one.first_id ?? id])}>Timeline</a>
        )}
      </div>
      {isHeld && <Explanation key={`${state} ${one.deliveries}`} of={one} />}
      <Pairs of={facts(one)} />
      <Content of={{ ...one.message, payload_base64: null, ...(whole ?? one).message }}
        isCut={isCut} />
    </div>
  );
}

function Explanation({ of: { queue, id } }: { of: Listed }): JSX.Element | null {
  const { data } = useLive<Explained>(withQuery(at`queues/${queue}/explain`, { message: id }), 0);
  return data ? <Findings of={data.findings} /> : null;
}

/** Returns the origin and the delivery history of a message. */
function facts(one: Listed): Record<string, string> {
  const { message, client_id, user, until } = one;
  const origin = death(message, "queue");
  const exchange = origin ? death(message, "exchange") : message.exchange;
  const isMoved = (one.first_id ?? one.id) !== one.id;
  const queue = origin ? `queue ${origin}` : isMoved ? "" : "this queue";
  return {
    ID: one.id,
    "Original ID": isMoved ? one.first_id ?? "" : "",
    State: stateName(one.state),
    Size: bytes(one.bytes ?? sizeOf(message)),
    Attempts: exact(attemptsOf(one)),
    Priority: String(message.priority ?? ""),
    "Published by": [client_id, user && `user ${user}`].filter(Boolean).join(", ") || "unknown",
    "Published to": exchange ? `exchange ${exchange}` : queue,
    "Routing key": (origin ? death(message, "key") : message.key) ?? "",
    "Publisher's timestamp": message.timestamp ? moment(message.timestamp) : "",
    "Dead-lettered from": origin && `${origin}, ${moment(Number(death(message, "time")))}`,
    Reason: deathReason(message),
    "Delayed until": until ? moment(until) : "",
    "Last error": one.reason === death(message, "error") ? "" : one.reason ?? "",
  };
}
