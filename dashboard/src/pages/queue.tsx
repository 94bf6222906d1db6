/** The page of one queue: its status, consumers, bindings, messages and settings. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { at, change, request, withQuery } from "../api.ts";
import { Chart } from "../chart.tsx";
import { Ago, Card, Count, Empty, Figure, Page, Pending, Rate, Tag } from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { bytes, cause, count, exact, plural, rate, sentence } from "../format.ts";
import { useList, useLive } from "../live.ts";
import { isPadded } from "../names.ts";
import { link, type Route } from "../route.ts";
import { inEffect } from "../settings.ts";
import type { Consumer, Explained, History, Purged, Queue } from "../types.ts";
import { useMay, useMayAll } from "../user.ts";
import { Bindings, useBindings } from "./bindings.tsx";
import { Consumers } from "./consumers.tsx";
import { Findings, togglePause } from "./findings.tsx";
import { Messages } from "./messages.tsx";
import { BACKLOG, QUEUE_RATES } from "./overview.tsx";
import { Publish } from "./publish.tsx";
import { PushesOfQueue } from "./pushes.tsx";
import { retains, Rewind } from "./rewind.tsx";
import { QueueSettings } from "./settings.tsx";

export function QueuePage({ route }: { route: Route }): JSX.Element {
  const [, name = "", part = ""] = route.path;
  // Links from earlier versions call the settings tab "policies".
  const tab = part === "policies" ? "settings" : part;
  const { data: queue, problem } = useLive<Queue>(at`queues/${name}`);
  const may = useMay(queue);
  if (!queue) return <Page title={name}><Pending problem={problem} /></Page>;
  const tabs = [
    { path: "", name: "Summary" },
    ...(may("consume") ? [{ path: "messages", name: "Messages" }] : []),
    { path: "settings", name: "Settings" },
  ];
  return (
    <Page title={name} about={<span><QueueTags queue={queue} /></span>}>
      {problem && <Pending problem={problem} />}
      {queue.owner && <Owner id={queue.owner} />}
      <Actions queue={queue} />
      <nav class="tabs" aria-label={`Sections of ${name}`}>
        {tabs.map((one) => (
          <a
            key={one.path}
            href={link(["queues", name, ...(one.path ? [one.path] : [])])}
            aria-current={one.path === tab ? "page" : undefined}
          >
            {one.name}
          </a>
        ))}
      </nav>
      {tab === "" && <Summary queue={queue} />}
      {tab === "messages" && <Messages queue={name} />}
      {tab === "settings" && <QueueSettings queue={queue} />}
    </Page>
  );
}

export function QueueTags({ queue }: { queue: Queue }): JSX.Element {
  const { paused, durable } = inEffect(queue);
  return (
    <>
      {paused === true && <Tag isBad>paused</Tag>}
      {durable === false && <Tag>transient</Tag>}
      {queue.owner && <Tag>exclusive</Tag>}
      {isPadded(queue.name) && <Tag isBad>leading or trailing space</Tag>}
    </>
  );
}

function Owner({ id }: { id: string }): JSX.Element {
  const name = `connection ${id}`;
  const seesAll = useMayAll("inspect");
  return (
    <p class="callout">
      This queue is exclusive
      to {seesAll ? <a href={link(["connections"], { search: name })}>{name}</a> : name}. Others
      can only publish to it. To delete the queue, close that connection.
    </p>
  );
}

function Actions({ queue }: { queue: Queue }): JSX.Element {
  const [dialog, setDialog] = useState<"" | "publish" | "rewind" | "purge" | "delete">("");
  const may = useMay(queue);
  const mayPush = useMay()("configure");
  const isEmpty = queue.ready + queue.delayed === 0;
  const close = () => { setDialog(""); };
  return (
    <div class="tools">
      {may("publish") && <button onClick={() => { setDialog("publish"); }}>Publish</button>}
      {may("configure") && (
        <button onClick={() => togglePause(queue)}>
          {inEffect(queue).paused === true ? "Resume" : "Pause"}
        </button>
      )}
      {may("consume") && (
        <button disabled={isEmpty} onClick={() => { setDialog("purge"); }}>Purge</button>
      )}
      {may("consume") && <button onClick={() => { setDialog("rewind"); }}>Rewind</button>}
      {may("consume") && mayPush && (
        <a class="button" href={link(["pushes"], { new: `queue:${queue.name}` })}>Push to a URL</a>
      )}
      {may("configure") && <button onClick={() => { setDialog("delete"); }}>Delete</button>}
      {dialog === "publish" && <Publish to={`queue:${queue.name}`} close={close} />}
      {dialog === "rewind" && <Rewind queue={queue} close={close} />}
      {dialog === "purge" && <Purge queue={queue} close={close} />}
      {dialog === "delete" && <Delete queue={queue} close={close} />}
    </div>
  );
}

interface DialogProps {
  queue: Queue;
  close: () => void;
}

function Purge({ queue, close }: DialogProps): JSX.Element {
  const act = async () => {
    const done = await change<Purged>("DELETE", at`queues/${queue.name}/messages`);
    notify(`Purged ${plural(done.messages, "message")}.`);
  };
  return (
    <Dialog title={`Purge ${queue.name}?`} verb="Delete the messages" isDangerous act={act}
      close={close}>
      <p>
        This permanently deletes {plural(queue.ready, "ready message")}
        {queue.delayed > 0 && ` and ${plural(queue.delayed, "delayed message")}`}. Unacked messages
        are not affected.
      </p>
    </Dialog>
  );
}

function Delete({ queue, close }: DialogProps): JSX.Element {
  const { name, ready, open, delayed, retained, subscriptions } = queue;
  const bindings = useBindings(`queue:${name}`).data?.items.length ?? 0;
  const act = async () => {
    // A refresh would only find the queue missing.
    await request("DELETE", at`queues/${name}`);
    notify(`Deleted queue ${name}.`);
    location.hash = link(["queues"]);
  };
  return (
    <Dialog title={`Delete queue ${name}?`} verb="Delete the queue" isDangerous act={act}
      close={close}>
      <ul class="bullets">
        <li>
          {ready + open + delayed === 0
            ? "The queue is empty."
            : `${plural(ready + open + delayed, "message")} will be lost: ${exact(ready)} ready, ` +
              `${exact(open)} unacked and ${exact(delayed)} delayed.`}
        </li>
        {retained > 0 && <li>{plural(retained, "retained message")} will be lost.</li>}
        {bindings > 0 && <li>{plural(bindings, "binding")} will be removed.</li>}
        {subscriptions > 0 && <li>{plural(subscriptions, "consumer")} will be canceled.</li>}
      </ul>
      <p>This cannot be undone.</p>
    </Dialog>
  );
}

const CHARTS = [
  { title: "Messages per second", lines: QUEUE_RATES, format: rate },
  { title: "Queued messages", lines: BACKLOG, format: count },
];

function Summary({ queue }: { queue: Queue }): JSX.Element {
  const { name } = queue;
  const explained = useLive<Explained>(at`queues/${name}/explain`, 10_000);
  // The history of an exclusive queue is available only to its owner.
  const history = useLive<History>(queue.owner ? null : at`queues/${name}/history`, 30_000).data;
  const consumers = useList<Consumer>(withQuery("subscriptions", { of: `queue:${name}` }), 3000);
  const bindings = useBindings(`queue:${name}`);
  const may = useMay(queue);
  return (
    <>
      <Card title="Status">
        {explained.data
          ? <Findings of={explained.data.findings} queue={queue} />
          : <Pending problem={explained.problem} />}
      </Card>
      <Figures queue={queue} />
      {history && (
        <div class="columns">
          {CHARTS.map((chart) => (
            <Card key={chart.title}><Chart {...chart} history={history} /></Card>
          ))}
        </div>
      )}
      <Card title="Consumers">
        {consumers.data?.items.length === 0 && <Empty>This queue has no consumers.</Empty>}
        {consumers.data
          ? consumers.data.items.length > 0 && <Consumers of={consumers.data.items} isOfOne />
          : <Pending problem={consumers.problem} />}
      </Card>
      <PushesOfQueue name={name} />
      <Bindings title="Bindings" list={bindings} to={`queue:${name}`} mayChange={may("configure")}>
        This queue has no bindings, so it receives only messages that are published to it by name.
      </Bindings>
      <Removed from={queue} />
    </>
  );
}

function Figures({ queue }: { queue: Queue }): JSX.Element {
  const { rates } = queue;
  return (
    <dl class="figures">
      <Figure label="Ready"><Count of={queue.ready} /></Figure>
      <Figure label="Unacked"><Count of={queue.open} /></Figure>
      <Figure label="Delayed"><Count of={queue.delayed} /></Figure>
      <Figure label="Publish rate"><Rate of={rates.published} /></Figure>
      <Figure label="Deliver rate"><Rate of={rates.delivered} /></Figure>
      <Figure label="Oldest message">{queue.oldest ? <Ago since={queue.oldest} /> : "–"}</Figure>
      <Figure label="Size">{bytes(queue.bytes)}</Figure>
      {retains(queue) && (
        <Figure label="Retained" hint={bytes(queue.retained_bytes)}>
          <Count of={queue.retained} />
        </Figure>
      )}
    </dl>
  );
}

/** The numbers of messages that left the queue without an ack, by cause. */
function Removed({ from }: { from: Queue }): JSX.Element | null {
  const causes = Object.entries(from.left).filter(([, messages]) => messages > 0);
  if (causes.length === 0) return null;
  return (
    <Card title="Removed without an ack" side={<a href={link(["dead-letters"])}>Dead letters</a>}>
      <dl class="pairs">
        {causes.map(([name, messages]) => (
          <div key={name}><dt>{sentence(cause(name))}</dt><dd>{exact(messages)}</dd></div>
        ))}
      </dl>
    </Card>
  );
}
