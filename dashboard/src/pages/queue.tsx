/** One queue: why it does or does not move, its messages, and its settings. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Consumer, Finding, History, Page as PageOf, Queue } from "../answers.ts";
import { ask, at, change, withQuery } from "../api.ts";
import { attempt, Dialog, tell } from "../dialog.tsx";
import { useLive } from "../live.ts";
import { useMay } from "../me.ts";
import { Ago, Card, Count, Empty, Figure, Findings, Page, Pending, Speed, Tag } from "../parts.tsx";
import { Plot } from "../plot.tsx";
import { link, type Route } from "../route.ts";
import { inEffect } from "../settings.ts";
import { bytes, cause, count, exact, plural, rate, typed } from "../words.ts";
import { Consumers } from "./consumers.tsx";
import { Messages } from "./messages.tsx";
import { BACKLOG, RATES } from "./overview.tsx";
import { Publish } from "./publish.tsx";
import { keeps, Rewind } from "./rewind.tsx";
import { QueueSettings } from "./settings.tsx";

export function QueuePage({ route }: { route: Route }): JSX.Element {
  const [, name = "", part = ""] = route.path;
  // Links from earlier versions call the settings tab "policies".
  const tab = part === "policies" ? "settings" : part;
  const { data: queue, problem } = useLive<Queue>(at`queues/${name}`);
  const may = useMay(queue);
  if (!queue) return <Page title={name}><Pending problem={problem} /></Page>;
  const tabs = [
    { path: "", name: "Now" },
    ...(may("consume") ? [{ path: "messages", name: "Messages" }] : []),
    { path: "settings", name: "Settings" },
  ];
  const isPaused = inEffect(queue).paused === true;
  return (
    <Page title={name} about={isPaused && <Tag isBad>paused</Tag>}>
      {problem && <Pending problem={problem} />}
      <Actions queue={queue} />
      <nav class="tabs" aria-label={`Parts of ${name}`}>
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
      {tab === "" && <Now queue={queue} />}
      {tab === "messages" && <Messages queue={name} />}
      {tab === "settings" && <QueueSettings queue={queue} />}
    </Page>
  );
}

type Question = "" | "publish" | "rewind" | "purge" | "delete";

function Actions({ queue }: { queue: Queue }): JSX.Element {
  const [question, setQuestion] = useState<Question>("");
  const may = useMay(queue);
  const { name } = queue;
  const isPaused = inEffect(queue).paused === true;
  const close = () => { setQuestion(""); };
  const pause = () => attempt(async () => {
    const source = queue.applied?.sources.paused;
    if (source === "operator_policy" || (source && isPaused)) {
      const policy = `${source.replace("_", " ")} "${queue.applied?.[source] ?? ""}"`;
      throw new Error(`Cannot ${isPaused ? "resume" : "pause"} queue "${name}": ` +
        `${policy} controls this setting. Change it on the Policies page.`);
    }
    await change("PATCH", at`queues/${name}`, { paused: !isPaused });
    return isPaused ? "Messages are delivered again." : "Paused. Messages still come in.";
  });
  return (
    <div class="tools">
      {may("publish") && (
        <button onClick={() => { setQuestion("publish"); }}>Publish</button>
      )}
      {may("configure") && <button onClick={pause}>{isPaused ? "Resume" : "Pause"}</button>}
      {may("consume") && (
        <button disabled={queue.ready === 0} onClick={() => { setQuestion("purge"); }}>
          Purge
        </button>
      )}
      {may("consume") && <button onClick={() => { setQuestion("rewind"); }}>Rewind</button>}
      {may("configure") && <button onClick={() => { setQuestion("delete"); }}>Delete</button>}
      {question === "publish" && <Publish queue={name} close={close} />}
      {question === "rewind" && <Rewind queue={queue} close={close} />}
      {question === "purge" && <Purge queue={queue} close={close} />}
      {question === "delete" && <Delete queue={queue} close={close} />}
    </div>
  );
}

interface QuestionProps {
  queue: Queue;
  close: () => void;
}

function Purge({ queue, close }: QuestionProps): JSX.Element {
  const act = async () => {
    const done = await change<{ messages: number }>("DELETE", at`queues/${queue.name}/messages`);
    tell(`${plural(done.messages, "message")} deleted.`);
  };
  return (
    <Dialog title={`Purge ${queue.name}?`} verb="Delete the messages" isDangerous act={act}
      close={close}>
      <p>
        {plural(queue.ready, "message that waits is", "messages that wait are")} deleted for good.
        What a consumer has now stays.
      </p>
    </Dialog>
  );
}

function Delete({ queue, close }: QuestionProps): JSX.Element {
  const held = queue.ready + queue.open + queue.delayed;
  const act = async () => {
    await ask("DELETE", at`queues/${queue.name}`);
    tell(`Queue ${queue.name} is deleted.`);
    location.hash = link(["queues"]);
  };
  return (
    <Dialog title={`Delete ${queue.name}?`} verb="Delete the queue" isDangerous act={act}
      close={close}>
      <p>
        The queue goes for good, with {plural(held, "message")} in it
        and {plural(queue.subscriptions, "consumer")} subscribed to it.
      </p>
    </Dialog>
  );
}

const PLOTS = [
  { title: "Messages a second", lines: RATES, say: rate },
  { title: "Messages that wait", lines: BACKLOG, say: count },
];

interface PlotsProps {
  history: History;
  pick: ((time: number) => void) | undefined;
}

function Plots({ history, pick }: PlotsProps): JSX.Element {
  return (
    <div>
      <div class="columns">
        {PLOTS.map((plot) => (
          <Card key={plot.title}><Plot {...plot} history={history} pick={pick} /></Card>
        ))}
      </div>
      {pick && <p class="hint">Click on a plot to deliver again what was published since then.</p>}
    </div>
  );
}

function Now({ queue }: { queue: Queue }): JSX.Element {
  const { name } = queue;
  const explained = useLive<{ findings: Finding[] }>(at`queues/${name}/explain`, 10_000);
  const history = useLive<History>(at`queues/${name}/history`, 30_000);
  const of = withQuery("subscriptions", { of: `queue:${name}`, count: 100 });
  const consumers = useLive<PageOf<Consumer>>(of, 3000);
  const [since, setSince] = useState<number | null>(null);
  const pick = useMay(queue)("consume") ? setSince : undefined;
  return (
    <>
      <Card title="What it waits for">
        {explained.data
          ? <Findings of={explained.data.findings} />
          : <Pending problem={explained.problem} />}
      </Card>
      <Figures queue={queue} />
      {history.data && <Plots history={history.data} pick={pick} />}
      {since !== null && (
        <Rewind queue={queue} since={since} close={() => { setSince(null); }} />
      )}
      <Card title="Consumers">
        {consumers.data?.items.length === 0 && (
          <Empty command={`courant ls messages ${typed("queue", name)}`}>
            This queue has no subscriptions. To list its messages without consuming them, run:
          </Empty>
        )}
        {consumers.data
          ? consumers.data.items.length > 0 && <Consumers of={consumers.data.items} isOfOne />
          : <Pending problem={consumers.problem} />}
      </Card>
      <Left of={queue} />
    </>
  );
}

function Figures({ queue }: { queue: Queue }): JSX.Element {
  const { rates } = queue;
  const later = queue.delayed > 0 ? `${count(queue.delayed)} more for their time` : undefined;
  return (
    <dl class="figures">
      <Figure label="In" hint="a second"><Speed of={rates?.published} /></Figure>
      <Figure label="Out" hint="a second"><Speed of={rates?.delivered} /></Figure>
      <Figure label="Waiting" hint={later}><Count of={queue.ready} /></Figure>
      <Figure label="Being handled"><Count of={queue.open} /></Figure>
      <Figure label="Oldest waits">{queue.oldest ? <Ago since={queue.oldest} /> : "–"}</Figure>
      <Figure label="Size">{bytes(queue.bytes)}</Figure>
      {keeps(queue) && (
        <Figure label="Handled and kept" hint={bytes(queue.retained_bytes)}>
          <Count of={queue.retained} />
        </Figure>
      )}
    </dl>
  );
}

/** What became of messages that no consumer handled. */
function Left({ of }: { of: Queue }): JSX.Element | null {
  const causes = Object.entries(of.left).filter(([, messages]) => messages > 0);
  if (causes.length === 0) return null;
  return (
    <Card
      title="Left without being handled"
      side={<a href={link(["dead-letters"])}>Dead letters</a>}
    >
      <dl class="pairs">
        {causes.map(([name, messages]) => (
          <div key={name}><dt>{cause(name)}</dt><dd>{exact(messages)}</dd></div>
        ))}
      </dl>
    </Card>
  );
}
