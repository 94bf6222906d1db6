/** The overview: warnings first, then rates, queue lengths and resource usage. */
import type { JSX } from "preact";
import type { History, Overview, Page as PageOf, Queue } from "../types.ts";
import { admin } from "../api.ts";
import { useLive, usePolled } from "../live.ts";
import { contentsOf } from "../queue-role.ts";
import {
  Ago, Card, Count, Empty, Figure, Meter, NoneVisible, Page, Pending, Rate,
} from "../components.tsx";
import { Chart, type Line } from "../chart.tsx";
import { link } from "../route.ts";
import { useMayAll } from "../user.ts";
import { bytes, count, exact, rate, sentence, span } from "../format.ts";
import { NewQueueButton } from "./new-queue.tsx";
import { NoQueues } from "./no-queues.tsx";
import { StuckQueues } from "./stuck.tsx";

/** A queue counts as stuck once two samples have seen it. */
const DETECTION_MS = 20_000;

const TRAFFIC: Line[] = [
  { label: "Publish", of: "published", color: 1 },
  { label: "Deliver", of: "delivered", color: 2 },
];

// The broker's total counts nacks, but that of a queue does not.
const RATES: Line[] = [...TRAFFIC, { label: "Ack, nack or reject", of: "settled", color: 3 }];
export const QUEUE_RATES: Line[] =
  [...TRAFFIC, { label: "Ack or reject", of: "settled", color: 3 }];

export const BACKLOG: Line[] = [{ label: "Ready", of: "waiting", color: 1 }];

export function OverviewPage(): JSX.Element {
  const { data, problem } = useLive<Overview>("overview");
  // The history needs the same permission as the disk figures.
  const history = useLive<History>(data?.disk ? "history" : null, 10_000);
  if (!data) return <Page title="Overview"><Pending problem={problem} /></Page>;
  const about = (
    <span class="hint">
      Version {data.version}, up for {span(data.now - data.started)}
    </span>
  );
  return (
    <Page title="Overview" about={about}>
      <Alarms overview={data} />
      <Figures overview={data} />
      {history.data && (
        <div class="columns">
          <Card>
            <Chart
              title="Messages per second in all namespaces"
              history={history.data}
              lines={RATES}
              format={rate}
            />
          </Card>
          <Card>
            <Chart
              title="Queued messages in all namespaces"
              history={history.data}
              lines={BACKLOG}
              format={count}
            />
          </Card>
        </div>
      )}
      <div class="columns">
        <Longest />
        <Resources overview={data} />
      </div>
    </Page>
  );
}

function Alarms({ overview }: { overview: Overview }): JSX.Element {
  const { problems, stuck } = overview;
  const seesAll = useMayAll("inspect");
  if (problems.length === 0 && stuck.length === 0) {
    const isEarly = overview.now - overview.started < DETECTION_MS;
    return (
      <p class="callout good">
        No alarms, and no queues are stuck.
        {!seesAll && " This covers only the queues that you have permission to inspect."}
        {isEarly && " The broker has just started, so the figures may be incomplete."}
      </p>
    );
  }
  return (
    <>
      {problems.map((text) => (
        <p key={text} class="callout bad" role="alert">
          {sentence(text)}. {overview.disk && <a href={link(["storage"])}>View storage</a>}
        </p>
      ))}
      <StuckQueues all={stuck} />
    </>
  );
}

type Outcomes = Record<"acked" | "failed" | "redelivered", number>;

/** Returns the recent acks, failed attempts and redeliveries per minute. */
function outcomes(signal: AbortSignal): Promise<{ counters: Outcomes }> {
  return admin({ op: "outcomes" }, signal);
}

function Figures({ overview }: { overview: Overview }): JSX.Element {
  const { rates, ready, delayed, open, oldest, dead_letters: dead } = overview;
  const { data, problem } = usePolled("outcomes", outcomes, 5000);
  const perMinute = problem ? undefined : data?.counters;
  const failed = perMinute?.failed;
  // A user who receives the disk figures also receives the publish rate of the whole broker.
  const scope = overview.disk
    ? "Publish rate in all namespaces, other rates in this namespace"
    : "Rates in this namespace";
  return (
    <>
      <p class="hint">{scope}</p>
      <dl class="figures">
        <Figure label="Publish rate"><Rate of={rates.published} /></Figure>
        <Figure label="Ack rate"><Rate of={perMinute && perMinute.acked / 60} /></Figure>
        <Figure
          label="Failure rate"
          tone={failed ? "warn" : ""}
          hint={failed ? `${count(failed)}/min` : ""}
        >
          <Rate of={failed && failed / 60} />
        </Figure>
        <Figure label="Redelivery rate">
          <Rate of={perMinute && perMinute.redelivered / 60} />
        </Figure>
      </dl>
      <p class="hint">Messages in this namespace</p>
      <dl class="figures">
        <Figure label="Ready"><Count of={ready} /></Figure>
        <Figure label="Unacked"><Count of={open} /></Figure>
        <Figure label="Delayed"><Count of={delayed} /></Figure>
        <Figure
          label="Oldest message"
          hint={oldest && <a href={link(["queues", oldest.queue])}>{oldest.queue}</a>}
        >
          {oldest ? <Ago since={oldest.since} /> : "–"}
        </Figure>
        <Figure
          label="Dead letters"
          tone={dead > 0 ? "warn" : ""}
          hint={dead > 0 && <a href={link(["dead-letters"])}>View</a>}
        >
          <Count of={dead} />
        </Figure>
      </dl>
    </>
  );
}

function Longest(): JSX.Element {
  const { data, problem } = useLive<PageOf<Queue>>("queues?sort=ready&descending=true&count=50");
  if (!data) return <Card title="Longest queues"><Pending problem={problem} /></Card>;
  const full = data.items.filter((it) => it.ready > 0 && contentsOf(it) !== "results").slice(0, 6);
  const most = full[0]?.ready ?? 1;
  return (
    <Card title="Longest queues" side={<a href={link(["queues"])}>All queues</a>}>
      {data.items.length === 0 && <NoQueues action={<NewQueueButton />} />}
      {data.items.length > 0 && full.length === 0 && (
        <Empty><NoneVisible what="ready messages">No queue has ready messages.</NoneVisible></Empty>
      )}
      <ul class="longest">
        {full.map((queue) => (
          <li key={queue.name}>
            <a href={link(["queues", queue.name])}>{queue.name}</a>
            <span><Count of={queue.ready} /></span>
            <div style={{ width: `${(queue.ready / most) * 100}%` }} />
          </li>
        ))}
      </ul>
    </Card>
  );
}

function Resources({ overview }: { overview: Overview }): JSX.Element {
  const { disk, memory, connections } = overview;
  return (
    <Card title="Broker" side={disk && <a href={link(["storage"])}>Storage</a>}>
      {disk && (
        <>
          <p class="usage">
            Disk: <b>{bytes(disk.free)}</b> free of {bytes(disk.capacity)}. The write-ahead log
            uses {bytes(disk.log)}.
          </p>
          <Meter part={1 - disk.free / disk.capacity} label="Disk usage" />
        </>
      )}
      {memory && (
        <>
          <p class="usage">
            Memory: <b>{bytes(memory.used)}</b> used. Publishers will be blocked if usage
            reaches {bytes(memory.limit)}.
          </p>
          <Meter part={memory.used / memory.limit} label="Memory usage" />
        </>
      )}
      <dl class="pairs">
        <div><dt>Queues</dt><dd>{exact(overview.queues)}</dd></div>
        {connections !== null && (
          <div><dt>Connections</dt><dd>{exact(connections)}</dd></div>
        )}
        <div><dt>Consumers</dt><dd>{exact(overview.consumers)}</dd></div>
      </dl>
    </Card>
  );
}
