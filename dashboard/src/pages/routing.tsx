/** A diagram of exchanges, bindings and queues that highlights the route of a message. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Binding, Exchange, Page as PageOf, Route as Way } from "../types.ts";
import { request, reason, withQuery } from "../api.ts";
import { draw, edges, reachable, WIDTH, type Edge, type Line, type Picture } from "../graph.ts";
import { readHeaders } from "../headers.ts";
import { useList, useLive } from "../live.ts";
import { Card, Empty, Field, NoneVisible, Page, Pending, Problem } from "../components.tsx";
import { link, setQuery, type Route } from "../route.ts";
import { exact, nameOf, plural } from "../format.ts";
import { useMayAll } from "../user.ts";
import { BUILT_IN } from "./bindings.tsx";
import { NewExchangeButton } from "./exchanges.tsx";

/** The most edges in a diagram. Beyond that, only the selected exchange's part is shown. */
const EDGES_MAX = 120;
/** The most queues that the result names. */
const NAMED_MAX = 20;

export function RoutingPage({ route }: { route: Route }): JSX.Element {
  const exchanges = useList<Exchange>("exchanges", 15_000);
  const bindings = useLive<PageOf<Binding>>("bindings?count=1000", 15_000);
  const problem = exchanges.problem ?? bindings.problem;
  if (!exchanges.data || !bindings.data) {
    return <Page title="Routing"><Pending problem={problem} /></Page>;
  }
  const known = exchanges.data.items;
  if (known.length === 0) {
    return (
      <Page title="Routing">
        <Empty action={<NewExchangeButton />}>
          <NoneVisible what="exchanges">
            There are no exchanges yet, so messages can only be published directly to queues.
          </NoneVisible>
        </Empty>
      </Page>
    );
  }
  const busiest = known.toSorted((a, b) => b.bindings - a.bindings).find((one) => !one.internal);
  const from = route.query.get("from") ?? busiest?.name ?? known[0]?.name ?? "";
  return (
    <Page title="Routing">
      <Tester
        exchanges={known}
        all={edges(bindings.data.items, known)}
        isComplete={!bindings.data.next}
        from={from}
        messageKey={route.query.get("key") ?? ""}
      />
    </Page>
  );
}

interface TesterProps {
  exchanges: Exchange[];
  all: Edge[];
  isComplete: boolean;
  from: string;
  messageKey: string;
}

function Tester({ exchanges, all, isComplete, from, messageKey }: TesterProps): JSX.Element {
  const [headers, setHeaders] = useState("");
  const exchange = exchanges.find(({ name }) => name === from);
  // The broker lists a built-in exchange only after its first use on the shard that owns it.
  const types = new Map(useMayAll("inspect") ? Object.entries(BUILT_IN) : []);
  for (const { name, kind } of exchanges) types.set(name, kind);
  const names = [...types.keys()].sort();
  const type = types.get(from);
  // amq.topic routes to topics even before it is listed.
  const isUnused = !exchange && type !== undefined && from !== "amq.topic";
  const { way, problem } = useWay(isUnused ? null : from, messageKey, headers);
  const steps = way ? edges(way.steps, []) : [];
  const kinds = new Map([...types].map(([name, kind]) => [`exchange:${name}`, kind]));
  const input = type === "headers" ? "headers" : "a routing key";
  const needsInput = type !== "fanout" && way?.isBlank && way.queues.length + way.live === 0;
  return (
    <>
      <div class="tools question">
        <Field label="Exchange">
          <select
            value={from}
            onChange={(event) => { setQuery({ from: event.currentTarget.value }); }}
          >
            {names.map((name) => <option key={name} value={name}>{name}</option>)}
          </select>
        </Field>
        <Field label="Routing key">
          <input
            value={messageKey}
            placeholder="For example, eu.paid"
            onInput={(event) => { setQuery({ key: event.currentTarget.value }); }}
          />
        </Field>
        {type === "headers" && (
          <Field label="Headers">
            <textarea
              rows={2}
              placeholder="type: video"
              value={headers}
              onInput={(event) => { setHeaders(event.currentTarget.value); }}
            />
          </Field>
        )}
      </div>
      {problem && <Problem text={problem} />}
      {isUnused && (
        <p class="callout" role="status">
          This built-in exchange has not been used yet, so it has no bindings.
        </p>
      )}
      {needsInput
        ? <p class="callout" role="status">Enter {input} to see where a message is routed.</p>
        : way && <Result way={way} />}
      {steps.length <= EDGES_MAX && <Steps of={steps} />}
      {exchange && (
        <Card class="drawn">
          <Diagram key={from} exchange={exchange} all={isComplete ? all : null} kinds={kinds}
            steps={steps} isLit={way !== null && !needsInput} />
        </Card>
      )}
    </>
  );
}

interface DiagramProps extends Omit<DrawingProps, "picture" | "from"> {
  exchange: Exchange;
  /** The edges of the namespace, or null if there are too many to load. */
  all: Edge[] | null;
}

/** Draws the first of these that fits: the namespace, the exchange's part, the message's route. */
function Diagram({ exchange, all, ...drawing }: DiagramProps): JSX.Element {
  const { steps } = drawing;
  const from = `exchange:${exchange.name}`;
  const needsOwn = !all && exchange.bindings <= EDGES_MAX;
  const path = needsOwn ? withQuery("bindings", { of: from }) : null;
  const { data, problem } = useList<Binding>(path, 15_000);
  if (path && !data) return <Pending problem={problem} />;
  const own = edges(data?.items ?? [], [exchange]);
  const beyond = steps.filter((step) => step.from !== from && step.to !== from);
  const near = all ? reachable(all, from) : !data || data.next ? null : [...own, ...beyond];
  const shown = [all, near, steps].find((some) => some && some.length <= EDGES_MAX);
  if (shown?.length) return <Drawing picture={draw(shown)} from={from} {...drawing} />;
  return (
    <Empty action={<a class="button" href={link(["exchanges", exchange.name])}>View exchange</a>}>
      {near?.length === 0
        ? <NoneVisible what="bindings here">This exchange has no bindings.</NoneVisible>
        : shown
          ? "There are too many bindings to draw, so only the route of a matching message is shown."
          : `The route has ${exact(steps.length)} bindings, which is too many to draw.`}
    </Empty>
  );
}

interface Tested {
  /** `isBlank` is true if the tested message had no routing key and no headers. */
  way: (Way & { isBlank: boolean }) | null;
  problem: string;
}

/** Asks the broker how a message would be routed, once the user pauses typing. */
function useWay(from: string | null, key: string, headers: string): Tested {
  const [tested, setTested] = useState<Tested & { from: string }>();
  useEffect(() => {
    if (from === null) return;
    const end = new AbortController();
    const read = async () => {
      const message = { to: `exchange:${from}`, key, headers: readHeaders(headers) };
      const way = await request<Way>("POST", "route", message, end.signal);
      setTested({ from, way: { ...way, isBlank: !key && !headers.trim() }, problem: "" });
    };
    const timer = setTimeout(() => {
      read().catch((problem: unknown) => {
        if (end.signal.aborted) return;
        setTested({ from, way: null, problem: reason(problem) });
      });
    }, 150);
    return () => {
      clearTimeout(timer);
      end.abort();
    };
  }, [from, key, headers]);
  return tested?.from === from ? tested : { way: null, problem: "" };
}

function Result({ way }: { way: Way }): JSX.Element {
  const live = way.live > 0 ? ` It also reaches ${plural(way.live, "live subscriber")}.` : "";
  if (way.queues.length === 0) {
    return (
      <p class="callout" role="status">
        {way.live > 0
          ? `The message reaches ${plural(way.live, "live subscriber")}, but no queue.`
          : "The message is unroutable. It is dropped, or returned if it is marked as mandatory."}
      </p>
    );
  }
  return (
    <p class="callout" role="status">
      The message is routed to {plural(way.queues.length, "queue")}:{" "}
      {way.queues.slice(0, NAMED_MAX).map((name, at) => (
        <>{at > 0 && ", "}<a href={link(["queues", name])}>{name}</a></>
      ))}
      {way.queues.length > NAMED_MAX && ` and ${exact(way.queues.length - NAMED_MAX)} more`}
      .{live}
    </p>
  );
}

/** The route as a list, for windows that are too narrow for the diagram. */
function Steps({ of }: { of: Edge[] }): JSX.Element {
  return (
    <ul class="card steps">
      {of.map(({ from, to, rule }) => (
        <li key={`${from} ${to} ${rule}`}>
          {nameOf(from)} → <b>{nameOf(to)}</b> <span class="hint">{rule}</span>
        </li>
      ))}
    </ul>
  );
}

interface DrawingProps {
  picture: Picture;
  kinds: Map<string, string>;
  steps: Edge[];
  from: string;
  isLit: boolean;
}

function Drawing({ picture, kinds, steps, from, isLit }: DrawingProps): JSX.Element {
  const { boxes, lines, width, height } = picture;
  const isOnWay = (line: Edge) => steps.some((step) => step.from === line.from
    && step.to === line.to && (step.rule === line.rule || line.isAlternate));
  const lit = new Set([from, ...steps.flatMap((step) => [step.from, step.to])]);
  const tone = (is: boolean) => (is ? "is-lit" : isLit ? "is-dim" : "");
  return (
    <div class="picture" role="region" aria-label="Exchanges and queues" tabIndex={0}>
      <svg
        viewBox={`0 0 ${width} ${height}`}
        style={{ maxWidth: `${width}px`, minWidth: `${0.6 * width}px` }}
      >
        {/* The highlighted route is drawn last, on top of the other lines. */}
        {[false, true].map((is) => (
          <g key={is} class={tone(is)}>
            {lines.filter((line) => isOnWay(line) === is).map((line) => (
              <Arrow key={`${line.from} ${line.to} ${line.rule}`} line={line} />
            ))}
          </g>
        ))}
        {boxes.map(({ id, x, y, height }) => (
          <a
            key={id}
            class={`${id.split(":", 1)[0] ?? ""} ${tone(lit.has(id))}`}
            href={id.startsWith("queue:")
              ? link(["queues", nameOf(id)])
              : link(["routing"], { from: nameOf(id) })}
          >
            <title>{id}</title>
            <rect x={x} y={y} width={WIDTH} height={height} rx={id.startsWith("queue:") ? 5 : 18} />
            <text x={x + 14} y={y + height / 2 + 4}>
              {short(nameOf(id), kinds.has(id) ? 15 : 22)}
            </text>
            <text class="kind" x={x + WIDTH - 14} y={y + height / 2 + 4} text-anchor="end">
              {kinds.get(id)}
            </text>
          </a>
        ))}
      </svg>
    </div>
  );
}

function Arrow({ line }: { line: Line }): JSX.Element {
  const { path, rule, label, isAlternate } = line;
  return (
    <>
      <path d={path} class={isAlternate ? "alternate" : ""} />
      <text class="rule" x={label.x} y={label.y} text-anchor="end">{short(rule, 18)}</text>
    </>
  );
}

function short(text: string, most: number): string {
  return text.length > most ? `${text.slice(0, most - 1)}…` : text;
}
