/** The lists of connections and of consumers. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { at, change, refresh } from "../api.ts";
import {
  Ago, Count, Empty, NoneVisible, Page, Pending, Rate, Search, Table, Tag, Truncated,
} from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { bytes, contains, nameOf, plural, protocol } from "../format.ts";
import { useList } from "../live.ts";
import { useRates } from "../rates.ts";
import { link, type Route } from "../route.ts";
import type { Channel, Consumer, Session } from "../types.ts";
import { useMayAll } from "../user.ts";
import { clientName, Consumers } from "./consumers.tsx";

/** A rate needs two responses, so these lists are polled more often than others. */
const EVERY_MS = 3000;

export function ConnectionsPage({ route }: { route: Route }): JSX.Element {
  const showsConsumers = route.query.get("show") === "consumers";
  const search = route.query.get("search") ?? "";
  const seesAll = useMayAll("inspect");
  const tabs = [
    { name: "Connections", show: "", isHere: !showsConsumers },
    { name: "Consumers", show: "consumers", isHere: showsConsumers },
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
      {(showsConsumers || seesAll) && (
        <div class="tools">
          <Search label={`Search ${showsConsumers ? "consumers" : "connections"}`} value={search} />
        </div>
      )}
      {showsConsumers && <AllConsumers search={search} />}
      {!showsConsumers && (seesAll ? <AllConnections search={search} /> : (
        <Empty>Listing connections requires the inspect permission for the whole namespace.</Empty>
      ))}
    </Page>
  );
}

function AllConsumers({ search }: { search: string }): JSX.Element {
  const { data, problem } = useList<Consumer>("subscriptions", EVERY_MS);
  if (!data) return <Pending problem={problem} />;
  const isShown = (one: Consumer) =>
    contains(search, clientName(one), nameOf(one.to), protocol(one.door));
  const none = search
    ? `No consumer matches “${search}”.`
    : <NoneVisible what="consumers">There are no consumers.</NoneVisible>;
  return (
    <>
      {data.items.some(isShown)
        ? <Consumers of={data.items} isShown={isShown} />
        : <Empty>{none}</Empty>}
      <Truncated list={data} />
    </>
  );
}

function AllConnections({ search }: { search: string }): JSX.Element {
  const { data, problem } = useList<Session>("sessions", EVERY_MS);
  const [closing, setClosing] = useState<Session | null>(null);
  const mayClose = useMayAll("configure");
  const published = useRates(data?.items, (one) => one.session, (one) => one.published);
  const settled = useRates(data?.items, (one) => one.session, (one) => one.settled);
  if (!data) return <Pending problem={problem} />;
  const found = data.items.filter((one) =>
    contains(search, one.client_id, `connection ${one.session}`, one.user, one.source,
      protocol(one.door)));
  const none = search ? `No connection matches “${search}”.` : "No clients are connected.";
  return (
    <>
      {found.length === 0 ? <Empty>{none}</Empty> : (
        <Table label="Connections" head={<Head mayClose={mayClose} />}>
          {found.map((one) => (
            <Row
              key={one.session}
              one={one}
              rates={[published.get(one.session), settled.get(one.session)]}
              close={mayClose ? () => { setClosing(one); } : null}
            />
          ))}
        </Table>
      )}
      <Truncated list={data} />
      {closing && <Close connection={closing} close={() => { setClosing(null); }} />}
    </>
  );
}

function Head({ mayClose }: { mayClose: boolean }): JSX.Element {
  return (
    <>
      <th>Client</th>
      <th class="wide">Protocol</th>
      <th class="number wide">Connected</th>
      <th class="number wide">Consumers</th>
      <th class="number">Unacked</th>
      <th class="number wide">Publish rate</th>
      <th class="number wide">Ack rate</th>
      <th class="number wide">Send buffer</th>
      {mayClose && <th><span class="unseen">Actions</span></th>}
    </>
  );
}

interface RowProps {
  one: Session;
  rates: [published: number | undefined, settled: number | undefined];
  /** Null if the user may not close connections. */
  close: (() => void) | null;
}

function Row({ one, rates: [published, settled], close }: RowProps): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  const { channels } = one;
  const origin = [one.user, one.source].filter(Boolean).join(" from ");
  // Many clients share a name, which is often that of their library.
  const id = one.client_id && `connection ${one.session}`;
  return (
    <>
      <tr>
        <th scope="row">
          {clientName(one)}
          {one.stalled && <Tag isBad>not reading</Tag>}
          <span class="hint under">{[origin, id].filter(Boolean).join(", ")}</span>
          {channels.length > 0 && (
            <button class="quiet small disclosure" aria-expanded={isOpen}
              onClick={() => { setOpen(!isOpen); }}>
              {plural(channels.length, "channel")}
            </button>
          )}
        </th>
        <td class="wide short">{protocol(one.door)}</td>
        <td class="number wide"><Ago since={one.since} ago /></td>
        <td class="number wide"><Count of={one.subscriptions} /></td>
        <td class="number"><Count of={one.open} /></td>
        <td class="number wide"><Rate of={published} /></td>
        <td class="number wide"><Rate of={settled} /></td>
        <td class="number wide">{bytes(one.held_bytes)}</td>
        {close && (
          <td class="number">
            <button class="quiet small" aria-label={`Close ${clientName(one)}`} onClick={close}>
              Close
            </button>
          </td>
        )}
      </tr>
      {isOpen && channels.length > 0 && (
        <tr class="expanded">
          <td colSpan={close ? 9 : 8}>
            <Channels of={channels} label={`Channels of ${one.session}`} />
          </td>
        </tr>
      )}
    </>
  );
}

function Channels({ of, label }: { of: Channel[]; label: string }): JSX.Element {
  const head = (
    <>
      <th>Channel</th>
      <th class="number">Consumers</th>
      <th class="number">Unacked</th>
      <th class="number wide">Published</th>
      <th class="number wide">Acked, nacked or rejected</th>
    </>
  );
  return (
    <Table label={label} head={head}>
      {of.map((channel) => (
        <tr key={channel.number}>
          <td>{channel.number}</td>
          <td class="number"><Count of={channel.consumers} /></td>
          <td class="number"><Count of={channel.unacked} /></td>
          <td class="number wide"><Count of={channel.published} /></td>
          <td class="number wide"><Count of={channel.settled} /></td>
        </tr>
      ))}
    </Table>
  );
}

function Close({ connection, close }: { connection: Session; close: () => void }): JSX.Element {
  const name = clientName(connection);
  const act = async () => {
    await change("DELETE", at`sessions/${connection.session}`);
    notify(`Closed ${name}.`);
    // The connection ends shortly after the response.
    setTimeout(refresh, 500);
  };
  return (
    <Dialog title={`Close ${name}?`} verb="Close the connection" isDangerous act={act}
      close={close}>
      <ul class="bullets">
        {connection.open > 0 && (
          <li>{plural(connection.open, "unacked message")} will be requeued.</li>
        )}
        <li>Any exclusive queues of this connection will be deleted with their messages.</li>
        <li>The client may reconnect. To lock it out, remove its user or change the password.</li>
      </ul>
    </Dialog>
  );
}
