/** Messages of a queue, looked at without taking them. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Finding, Page as PageOf, Waiting } from "../answers.ts";
import { at, change, readAgain, withQuery } from "../api.ts";
import { Dialog, tell } from "../dialog.tsx";
import { useLive } from "../live.ts";
import { death, preview } from "../message.ts";
import { Card, Empty, Findings, Pending, Tag } from "../parts.tsx";
import { cause, moment, plural } from "../words.ts";
import { Content, Pairs } from "./content.tsx";
import { Mend } from "./mend.tsx";

const COUNT = 25;

/** A list does not move under the reader's hand; an empty one is looked at again. */
function whileEmpty(page: PageOf<Waiting>): number {
  return page.items.length === 0 ? 3000 : 0;
}

interface MessagesProps {
  queue: string;
  /** Only dead letters of this cause and the like. */
  only?: Record<string, string>;
}

export function Messages({ queue, only }: MessagesProps): JSX.Element {
  const [pages, setPages] = useState<string[]>([]);
  const [open, setOpen] = useState("");
  const query = { ...only, after: pages.at(-1) ?? "", count: COUNT };
  const path = withQuery(at`queues/${queue}/messages`, query);
  const { data, problem } = useLive<PageOf<Waiting>>(path, whileEmpty);
  if (!data) return <Pending problem={problem} />;
  return (
    <Card
      title="Oldest first"
      side={<button class="small" onClick={readAgain}>Read again</button>}
    >
      {data.items.length === 0 && pages.length === 0 && (
        <Empty>{only ? "None of them is left." : "This queue has no messages."}</Empty>
      )}
      <ul class="messages">
        {data.items.map((one) => (
          <li key={one.id}>
            <Line one={one} isOpen={open === one.id} toggle={() => {
              setOpen(open === one.id ? "" : one.id);
            }} />
            {open === one.id && <Details queue={queue} one={one} />}
          </li>
        ))}
      </ul>
      {(pages.length > 0 || data.next) && (
        <div class="pages">
          <button disabled={pages.length === 0} onClick={() => { setPages([]); }}>First</button>
          <button
            disabled={!data.next}
            onClick={() => { if (data.next) setPages([...pages, data.next]); }}
          >
            Next
          </button>
        </div>
      )}
    </Card>
  );
}

interface LineProps {
  one: Waiting;
  isOpen: boolean;
  toggle: () => void;
}

function Line({ one, isOpen, toggle }: LineProps): JSX.Element {
  return (
    <button type="button" class="line" aria-expanded={isOpen} onClick={toggle}>
      <code class="preview">{preview(one.message)}</code>
      {one.failed > 0 && <Tag isBad>{plural(one.failed, "failed attempt")}</Tag>}
      {one.state !== "ready" && <Tag>{one.state}</Tag>}
      <span class="hint">{one.client_id || one.user}</span>
    </button>
  );
}

function Details({ queue, one }: { queue: string; one: Waiting }): JSX.Element {
  const [isAsked, setAsked] = useState(false);
  // What is ready waits for what the whole queue waits for.
  const isHeld = one.state !== "ready" && one.state !== "leaving";
  const path = withQuery(at`queues/${queue}/explain`, { message: one.id });
  const { data } = useLive<{ findings: Finding[] }>(isHeld ? path : null, 0);
  const remove = async () => {
    await change("DELETE", at`queues/${queue}/messages/${one.id}`);
    tell("The message is deleted.");
  };
  return (
    <div class="details">
      {data && <Findings of={data.findings} />}
      <Pairs of={facts(one)} />
      <Content of={one.message} />
      <div class="buttons start">
        {death(one.message, "queue") && <Mend queue={queue} message={one} />}
        <button class="small" onClick={() => { setAsked(true); }}>Delete</button>
      </div>
      {isAsked && (
        <Dialog
          title="Delete this message?"
          verb="Delete the message"
          isDangerous
          act={remove}
          close={() => { setAsked(false); }}
        >
          <p>It goes for good, and is no dead letter.</p>
        </Dialog>
      )}
    </div>
  );
}

/** Who published it, where to, and what became of it since. */
function facts({ id, message, client_id, user, until, reason }: Waiting): Record<string, string> {
  const died = death(message, "queue");
  const exchange = died ? death(message, "exchange") : message.exchange;
  const queue = died ? `queue ${died}` : "this queue";
  const why = [cause(death(message, "cause")), death(message, "error")].filter(Boolean).join(": ");
  return {
    "Published by": [client_id, user && `user ${user}`].filter(Boolean).join(", ") || "unknown",
    "Published to": exchange ? `exchange ${exchange}` : queue,
    "With the key": (died ? death(message, "key") : message.key) ?? "",
    "At its publisher's time": message.timestamp ? moment(message.timestamp) : "",
    "Died in": died && `${died}, ${moment(Number(death(message, "time")))}`,
    Because: died && why,
    "Failed attempts": death(message, "attempts"),
    "Waits until": until ? moment(until) : "",
    "Last failure": reason ?? "",
    Id: id,
  };
}
