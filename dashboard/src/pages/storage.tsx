/** Disk and memory usage, a forecast for the disk, and the broker's counters. */
import type { JSX } from "preact";
import { useContext } from "preact/hooks";
import type { ClusterNode, Disk, History, Overview } from "../types.ts";
import { useLive } from "../live.ts";
import { Card, Empty, Figure, Meter, Page, Pending, Problem, Table, Tag } from "../components.tsx";
import { Chart } from "../chart.tsx";
import { bytes, exact, moment, sentence, span } from "../format.ts";
import { isMemoryPart, memoryByUse, type MemoryUse } from "../memory.ts";
import { CurrentCluster } from "../outage.tsx";
import { Workers } from "./workers.tsx";

/** Labels for the counters whose names are not self-explanatory. */
const LABELS: Record<string, string> = {
  alarm_refused: "Rejected during an alarm",
  attempts_spent: "Reached maximum attempts",
  batches_committed: "WAL batches committed",
  corrupt: "Corrupt messages",
  cpu_us: "CPU time",
  damaged: "Corrupt WAL ranges",
  dead_lettered: "Dead-lettered",
  dedup_keys_forgotten: "Deduplication keys evicted",
  denied: "Permission denials",
  disk_alarm_since: "Disk alarm since",
  disk_full: "Rejected on a full disk",
  live_delivered: "Delivered to live subscribers",
  live_dropped_closed: "Live drops: connection closing",
  live_dropped_crowded: "Live drops: all buffers full",
  live_dropped_slow: "Live drops: slow subscriber",
  memory_alarm_since: "Memory alarm since",
  memory_closed: "Connections over memory limit",
  noops: "WAL records without effect",
  pages_loaded: "Index pages loaded",
  queue_deleted: "Deleted with their queue",
  rejected: "Rejected by consumers",
  settled: "Acked, nacked or rejected",
  silent_closed: "Idle connections closed",
  slow_closed: "Slow connections closed",
  spans_dropped: "Trace spans dropped",
  transient_alarm_since: "Transient queues full since",
};

/**
 * Other figures on the page replace these. With several shards, `memory_bytes` is a sum of nodes.
 * `chunk_bytes` equals the queue index in "Memory by use".
 */
const OMITTED = new Set(["memory_bytes", "disk_free_bytes", "chunk_bytes"]);

export function StoragePage(): JSX.Element {
  const { data, problem } = useLive<Overview>("overview");
  const history = useLive<History>(data?.disk ? "history" : null, 10_000);
  const stats = useLive<Record<string, number>>("stats", 10_000);
  const nodes = useContext(CurrentCluster)?.nodes;
  if (!data) return <Page title="Storage"><Pending problem={problem} /></Page>;
  const { disk, memory } = data;
  if (!disk || !memory) {
    return (
      <Page title="Storage">
        <Empty>This page requires the inspect permission for the whole namespace.</Empty>
      </Page>
    );
  }
  return (
    <Page title="Storage">
      {data.problems.map((text) => <Problem key={text} text={sentence(text)} />)}
      <p class={`callout ${isTight(disk) ? "bad" : data.problems.length > 0 ? "" : "good"}`}>
        {forecast(disk, history.data)}
      </p>
      <Source />
      <dl class="figures">
        <Figure label="Free disk space" hint={`of ${bytes(disk.capacity)}`}>
          {bytes(disk.free)}
        </Figure>
        <Figure label="Write-ahead log" hint="on disk">{bytes(disk.log)}</Figure>
        <Figure label="Queued messages">{bytes(data.bytes)}</Figure>
        {nodes ? (
          <Figure label="Memory limit" hint="blocks publishers">{bytes(memory.limit)}</Figure>
        ) : (
          <Figure label="Memory" hint={`publishers are blocked at ${bytes(memory.limit)}`}>
            {bytes(memory.used)}
          </Figure>
        )}
      </dl>
      <Meter part={1 - disk.free / disk.capacity} label="Disk usage" />
      {nodes && <Nodes nodes={nodes} />}
      {stats.data && <Memory uses={memoryByUse(stats.data, nodes ? undefined : memory.used)} />}
      <Workers />
      {history.data && (
        <Card>
          <Chart
            title="Size of queued messages"
            history={history.data}
            lines={[{ label: "Total", of: "bytes", color: 1 }]}
            format={bytes}
          />
        </Card>
      )}
      {stats.data && (
        <Card title="Counters since startup">
          <dl class="pairs counters">
            {Object.entries(stats.data).map(([name, value]) => value > 0 && isListed(name) && (
              <Counter key={name} name={name} value={value} />
            ))}
          </dl>
        </Card>
      )}
    </Page>
  );
}

/** States which nodes of a cluster the figures describe. */
function Source(): JSX.Element | null {
  const cluster = useContext(CurrentCluster);
  if (!cluster) return null;
  const leaders = [...new Set((cluster.shards ?? [cluster]).flatMap((one) => one.leader ?? []))];
  if (leaders.length === 0) return null;
  const names = leaders.sort().join(", ");
  return (
    <p class="hint breakable">
      {leaders.length === 1
        ? `These figures are from node ${names}, the leader.`
        : "Free disk space and the memory limit are from the node with the least left, among " +
          `${names}. The other figures are totals of all shards, without their replicas.`}
    </p>
  );
}

/** The disk and memory of each node of a cluster, including the followers. */
function Nodes({ nodes }: { nodes: ClusterNode[] }): JSX.Element {
  const head = <><th>Node</th><th>Free disk space</th><th class="number">Resident memory</th></>;
  return (
    <Table label="Storage by node" head={head}>
      {nodes.map((node) => {
        const { address, online, disk_capacity_bytes: capacity, memory_bytes: memory } = node;
        const free = node.disk_free_bytes ?? 0;
        return (
          <tr key={address}>
            <th scope="row">
              {address}
              {online ? node.disk_low && <Tag isBad>disk low</Tag> : <Tag isBad>offline</Tag>}
            </th>
            <td>
              {online && capacity ? (
                <>
                  {bytes(free)} <span class="hint">of {bytes(capacity)}</span>
                  <Meter part={1 - free / capacity} label={`Disk usage of ${address}`} />
                </>
              ) : "–"}
            </td>
            <td class="number">{online && memory ? bytes(memory) : "–"}</td>
          </tr>
        );
      })}
    </Table>
  );
}

/** The estimated size of each part of the memory. */
function Memory({ uses }: { uses: MemoryUse[] }): JSX.Element | null {
  const cluster = useContext(CurrentCluster);
  if (uses.length === 0) return null;
  const head = <><th>Use</th><th>Share</th><th class="number">Size</th></>;
  return (
    <Card title="Memory by use">
      <p class="hint">
        These sizes are estimates.
        {(cluster?.shards?.length ?? 1) > 1 && " They are totals of the leaders of all shards."}
      </p>
      <Table label="Memory by use" head={head}>
        {uses.map(({ label, size, share }) => (
          <tr key={label}>
            <th scope="row">{label}</th>
            <td class="share">
              <Meter part={share} label={`${label}: share of memory`} isShare />
            </td>
            <td class="number">{bytes(size)}</td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}

function isListed(counter: string): boolean {
  return !OMITTED.has(counter) && !isMemoryPart(counter);
}

function Counter({ name, value }: { name: string; value: number }): JSX.Element {
  const words = name.replace(/_(bytes|us|since)$/, "").replaceAll("_", " ");
  const shown = name.endsWith("_bytes") ? bytes(value)
    : name.endsWith("_us") ? span(value / 1000)
    : name.endsWith("_since") ? moment(value)
    : exact(value);
  return <div><dt>{LABELS[name] ?? sentence(words)}</dt><dd>{shown}</dd></div>;
}

function isTight(disk: Disk): boolean {
  return disk.capacity > 0 && disk.free / disk.capacity < 0.1;
}

/** Describes the free space, and estimates when the disk will be full at the current growth. */
export function forecast(disk: Disk, history: History | undefined): string {
  const state = isTight(disk) ? "The disk is nearly full" : "The disk has enough space";
  const space = `${state}: ${bytes(disk.free)} of ${bytes(disk.capacity)} free.`;
  const known = (history?.bytes ?? []).flatMap((size, at) => (size === null ? [] : [{ size, at }]));
  const [first, last] = [known[0], known.at(-1)];
  const ms = first && last && history ? (last.at - first.at) * history.step : 0;
  // Less than five minutes of samples is too little for a forecast.
  if (!first || !last || ms < 300_000) return space;
  const perMs = (last.size - first.size) / ms;
  const left = perMs > 0 ? disk.free / perMs : Infinity;
  if (left > 30 * 86_400_000) return `${space} At the current rate, it lasts more than 30 days.`;
  return `${space} At the current rate, it will be full in ${span(left)}.`;
}
