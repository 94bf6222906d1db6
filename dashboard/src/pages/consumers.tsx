/** A table of consumers, with the slow ones first. */
import type { JSX } from "preact";
import type { Consumer } from "../types.ts";
import { Ago, Count, Rate, ResourceLink, Table, Tag } from "../components.tsx";
import { useRates } from "../rates.ts";
import { exact, plural, protocol } from "../format.ts";

/** A consumer is slow if it leaves a message unacked for longer than this. */
const SLOW_MS = 10_000;

/** Returns the client ID, or the connection's ID if the client did not send one. */
export function clientName(one: Pick<Consumer, "client_id" | "session">): string {
  return one.client_id || `connection ${one.session}`;
}

/** Returns the reason why a consumer is slow, or an empty string. */
export function slowness(consumer: Consumer): string {
  const { oldest, stalled, dropped } = consumer;
  if (stalled) return "not reading";
  if (oldest && Date.now() - oldest > SLOW_MS) return "slow to ack";
  if (dropped > 0) return `missed ${plural(dropped, "live message")}`;
  return "";
}

/** Sorts slow consumers first, by their oldest unacked message, and the others by client ID. */
export function bySlowness(a: Consumer, b: Consumer): number {
  const [slowA, slowB] = [slowness(a), slowness(b)].map(Boolean);
  if (slowA !== slowB) return slowA ? -1 : 1;
  const byAge = slowA ? (a.oldest ?? Infinity) - (b.oldest ?? Infinity) : 0;
  return byAge || a.client_id.localeCompare(b.client_id);
}

interface ConsumersProps {
  of: Consumer[];
  /** Filters the rows. Rates are calculated from the whole list, so that they survive a search. */
  isShown?: (one: Consumer) => boolean;
  /** Set on a queue's page, which needs no column for the source. */
  isOfOne?: boolean;
}

export function Consumers({ of, isShown = () => true, isOfOne }: ConsumersProps): JSX.Element {
  const head = (
    <>
      <th>Consumer</th>
      {!isOfOne && <th>Source</th>}
      <th class="wide">Protocol</th>
      <th class="number">Ack rate</th>
      <th class="number wide">Unacked</th>
      <th class="number wide">Prefetch</th>
      <th class="number wide">Oldest unacked</th>
    </>
  );
  const rates = useRates(of, nameOfOne, (one) => one.settled);
  return (
    <Table label="Consumers" head={head}>
      {of.filter(isShown).sort(bySlowness).map((one, at) => (
        <Row
          key={`${nameOfOne(one)} ${at}`}
          one={one}
          rate={rates.get(nameOfOne(one))}
          isOfOne={isOfOne ?? false}
        />
      ))}
    </Table>
  );
}

function nameOfOne(one: Consumer): string {
  return `${one.session} ${one.to}`;
}

interface RowProps {
  one: Consumer;
  rate: number | undefined;
  isOfOne: boolean;
}

function Row({ one, rate, isOfOne }: RowProps): JSX.Element {
  const why = slowness(one);
  // Larger limits stand for "unlimited".
  const prefetch = one.credit && one.credit < 2 ** 31 ? one.credit : null;
  return (
    <tr>
      <th scope="row">
        {clientName(one)}
        {why && <Tag isBad>{why}</Tag>}
      </th>
      {!isOfOne && (
        <td class="breakable">
          <ResourceLink to={one.to} />{one.credit == null && <Tag>live</Tag>}
        </td>
      )}
      <td class="wide short">{protocol(one.door)}</td>
      <td class="number"><Rate of={rate} /></td>
      <td class="number wide"><Count of={one.open} /></td>
      <td class="number wide">{prefetch ? exact(prefetch) : "–"}</td>
      <td class="number wide">{one.oldest ? <Ago since={one.oldest} /> : "–"}</td>
    </tr>
  );
}
