/** The cluster's status for all pages, and the banner about offline nodes and missing leaders. */
import { createContext, type JSX } from "preact";
import { useContext, useRef } from "preact/hooks";
import { useLive } from "./live.ts";
import { link } from "./route.ts";
import type { Cluster } from "./types.ts";
import { useMayAll } from "./user.ts";

/** The most nodes or shards that the banner names. */
const NAMED_MAX = 5;

/** It is undefined on a standalone broker, and if the user may not inspect the cluster. */
export const CurrentCluster = createContext<Cluster | undefined>(undefined);

/** Polls the value of `CurrentCluster`. A standalone broker gets only one request. */
export function useClusterStatus(): Cluster | undefined {
  const isStandalone = useRef(false);
  const isPolled = useMayAll("inspect") && !isStandalone.current;
  const { data } = useLive<Cluster>(isPolled ? "cluster" : null, interval);
  isStandalone.current ||= data?.state === "standalone";
  return isStandalone.current ? undefined : data;
}

function interval({ state }: Cluster): number {
  return state === "standalone" ? 0 : 5000;
}

function named(names: (string | number)[]): string {
  const more = names.length - NAMED_MAX;
  return names.slice(0, NAMED_MAX).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

export function Outage(): JSX.Element | null {
  const cluster = useContext(CurrentCluster);
  if (!cluster) return null;
  const nodes = cluster.nodes.filter((node) => !node.online).map((node) => node.address);
  const shards = cluster.shards?.filter((one) => one.leader === null).map((one) => one.shard) ?? [];
  const sentences = [
    nodes.length === 1 && `Node ${named(nodes)} is offline.`,
    nodes.length > 1 && `Nodes ${named(nodes)} are offline.`,
    shards.length === 1 && `Shard ${named(shards)} has no leader, so its queues are unavailable.`,
    shards.length > 1 && `Shards ${named(shards)} have no leader, so their queues are unavailable.`,
    !cluster.shards && !cluster.leader && "The cluster has no leader and does not accept clients.",
  ].filter(Boolean);
  if (sentences.length === 0) return null;
  return (
    <p class="callout bad breakable" role="alert">
      {sentences.join(" ")} <a href={link(["cluster"])}>Check the cluster</a>.
    </p>
  );
}
