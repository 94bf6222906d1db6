/** Who is connected, and who consumes what; the slow ones first. */
import type { JSX } from "preact";
import type { Consumer, Page as PageOf, Session } from "../answers.ts";
import { useLive } from "../live.ts";
import { Ago, Count, Empty, Page, Pending, Speed, Table, Tag } from "../parts.tsx";
import { link, type Route } from "../route.ts";
import { useSpeeds } from "../speeds.ts";
import { bytes, protocol } from "../words.ts";
import { Consumers } from "./consumers.tsx";

const COUNT = 1000;
/** Speeds are made of two answers. */
const EVERY_MS = 3000;

export function ConnectionsPage({ route }: { route: Route }): JSX.Element {
  const isOfSessions = route.query.get("show") === "connections";
  const tabs = [
    { name: "Consumers", show: "", isHere: !isOfSessions },
    { name: "Connections", show: "connections", isHere: isOfSessions },
  ];
  return (
    <Page title="Connections">
      <nav class="tabs" aria-label="Connections and consumers">
        {tabs.map(({ name, show, isHere }) => (
          <a
            key={name}
            href={link(["connections"], { show })}
            aria-current={isHere ? "page" : undefined}
          >
            {name}
          </a>
        ))}
      </nav>
      {isOfSessions ? <Sessions /> : <AllConsumers />}
    </Page>
  );
}

function AllConsumers(): JSX.Element {
  const { data, problem } = useLive<PageOf<Consumer>>(`subscriptions?count=${COUNT}`, EVERY_MS);
  if (!data) return <Pending problem={problem} />;
  if (data.items.length === 0) return <Empty>There are no consumers.</Empty>;
  return <><Consumers of={data.items} /><More than={data} /></>;
}

function Sessions(): JSX.Element {
  const { data, problem } = useLive<PageOf<Session>>(`sessions?count=${COUNT}`, EVERY_MS);
  if (!data) return <Pending problem={problem} />;
  if (data.items.length === 0) return <Empty>No clients are connected.</Empty>;
  return <><SessionTable of={data.items} /><More than={data} /></>;
}

const bySession = (one: Session) => one.session;
const published = (one: Session) => one.published;
const settled = (one: Session) => one.settled;

function SessionTable({ of }: { of: Session[] }): JSX.Element {
  const publishes = useSpeeds(of, bySession, published);
  const handles = useSpeeds(of, bySession, settled);
  const head = (
    <>
      <th>Client</th>
      <th class="wide">User</th>
      <th class="wide">Protocol</th>
      <th class="wide">From</th>
      <th class="number wide">Connected for</th>
      <th class="number">Publishes /s</th>
      <th class="number">Handles /s</th>
      <th class="number wide">Has now</th>
      <th class="number wide">On its way</th>
    </>
  );
  return (
    <Table label="Connections" head={head}>
      {of.map((one) => (
        <tr key={one.session}>
          <th scope="row">
            {one.client_id || (one.door === "http" ? "a request" : `session ${one.session}`)}
            {one.stalled && <Tag isBad>does not read</Tag>}
          </th>
          <td class="wide">{one.user || "–"}</td>
          <td class="wide">{protocol(one.door)}</td>
          <td class="wide">{one.source ?? "–"}</td>
          <td class="number wide"><Ago since={one.since} /></td>
          <td class="number"><Speed of={publishes.get(one.session)} /></td>
          <td class="number"><Speed of={handles.get(one.session)} /></td>
          <td class="number wide"><Count of={one.open} /></td>
          <td class="number wide">{bytes(one.held_bytes)}</td>
        </tr>
      ))}
    </Table>
  );
}

function More({ than }: { than: PageOf<unknown> }): JSX.Element | null {
  if (!than.next) return null;
  return <p class="hint">These are the first {than.items.length}; there are more.</p>;
}
