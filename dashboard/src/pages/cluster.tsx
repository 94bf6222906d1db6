/** The nodes of a cluster. This page needs only the local node, so it works without a leader. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Cluster, ClusterNode, ClusterState, Shard } from "../types.ts";
import { change } from "../api.ts";
import { useLive } from "../live.ts";
import {
  Card, Command, Count, Empty, Figure, Page, Pending, Problem, Table, Tag,
} from "../components.tsx";
import { Dialog, notify } from "../dialog.tsx";
import { exact, span } from "../format.ts";
import { useMayAll } from "../user.ts";

const SUMMARIES: Record<Exclude<ClusterState, "standalone">, string> = {
  healthy: "The cluster is healthy. All nodes are online and up to date.",
  degraded: "The cluster accepts clients, but a node is offline or catching up.",
  forming: "This node has not joined a cluster yet. A new cluster starts once all peers run.",
  "no-leader": "The cluster has no leader and does not accept clients until one is elected.",
  "no-majority":
    "This node cannot reach a majority and does not accept clients. Start the offline nodes, or " +
    "restore the network.",
};

const ROLES: Record<ClusterNode["role"], string> = {
  leader: "Leader",
  follower: "Follower",
  joining: "Joining",
  peer: "Not a member",
};

/** With several shards, the state is the worst one of any shard. */
const SHARDED_SUMMARIES: Partial<typeof SUMMARIES> = {
  "no-leader": "A shard has no leader. Its queues are unavailable until one is elected.",
  "no-majority":
    "A shard cannot reach a majority, so its queues are unavailable. Start the offline nodes, or " +
    "restore the network.",
};

const STATES: Record<Shard["state"], string> = {
  healthy: "Healthy",
  degraded: "Degraded",
  forming: "Forming",
  "no-leader": "No leader",
  "no-majority": "No majority",
};

export function ClusterPage(): JSX.Element {
  const { data, problem } = useLive<Cluster>("cluster", 2000);
  if (!data) return <Page title="Cluster"><Pending problem={problem} /></Page>;
  if (data.state === "standalone") {
    return (
      <Page title="Cluster">
        <Empty action={<Command text="courant cluster secret" />}>
          This broker is standalone, so its messages are not replicated. To form a cluster, set the
          options in the [cluster] section on three nodes. This command creates their shared secret:
        </Empty>
      </Page>
    );
  }
  const online = data.nodes.filter((node) => node.online).length;
  const isServing = data.state === "healthy" || data.state === "degraded";
  const isWell = data.state === "healthy" && data.problems.length === 0;
  return (
    <Page title="Cluster" about={<span class="hint">as seen from {data.node}</span>}>
      {problem && <Problem text={problem} />}
      <p class={`callout ${isWell ? "good" : isServing ? "" : "bad"}`} role="status">
        {data.state === "healthy" && !isWell
          ? "All nodes are online and up to date, but there are problems."
          : (data.shards && SHARDED_SUMMARIES[data.state]) ?? SUMMARIES[data.state]}
      </p>
      {data.problems.length > 0 && (
        <Card title="Problems" class="alarm">
          <ul class="bullets breakable">
            {data.problems.map((text) => <li key={text}>{text}</li>)}
          </ul>
        </Card>
      )}
      <dl class="figures">
        <Figure
          label="Nodes online"
          hint={`of ${exact(data.nodes.length)}`}
          tone={online < data.nodes.length ? "warn" : ""}
        >
          {online}
        </Figure>
        {data.shards
          ? <Served shards={data.shards} />
          : <Figure label="Term" hint="increases with each election">{exact(data.term)}</Figure>}
        <Figure label="Leader changes" hint="since this node started">
          {exact(data.leader_changes)}
        </Figure>
        <Figure label="Repairs" hint="since this node started">{exact(data.repairs)}</Figure>
      </dl>
      <Nodes cluster={data} />
      {data.placement?.moving && <p class="hint">Rebalancing: {data.placement.moving}</p>}
      {data.shards && <Shards shards={data.shards} />}
    </Page>
  );
}

function Served({ shards }: { shards: Shard[] }): JSX.Element {
  const led = shards.filter((shard) => shard.leader !== null).length;
  const tone = led < shards.length ? "warn" : "";
  return (
    <Figure label="Shards with a leader" hint={`of ${shards.length}`} tone={tone}>{led}</Figure>
  );
}

function Shards({ shards }: { shards: Shard[] }): JSX.Element {
  const head = (
    <>
      <th>Shard</th>
      <th>Status</th>
      <th>Leader</th>
      <th class="wide">Other replicas</th>
      <th class="number wide">Term</th>
    </>
  );
  return (
    <Table label="Shards" head={head}>
      {shards.map(({ shard, state, leader, term, replicas }) => (
        <tr key={shard}>
          <th scope="row">{shard}</th>
          <td class={state === "healthy" ? "" : "warn-text"}>{STATES[state]}</td>
          <td>{leader ?? "–"}</td>
          <td class="wide">
            {replicas.filter((replica) => replica.address !== leader).map((replica) => (
              <div key={replica.address}>
                {replica.address}
                {!replica.online && <Tag isBad>offline</Tag>}
                {replica.role === "joining" && <Tag>joining</Tag>}
                {replica.repairing && <Tag isBad>repairing</Tag>}
                {replica.lag !== null && replica.lag > 0 && <Tag>lag {exact(replica.lag)}</Tag>}
              </div>
            ))}
          </td>
          <td class="number wide">{exact(term)}</td>
        </tr>
      ))}
    </Table>
  );
}

function Nodes({ cluster }: { cluster: Cluster }): JSX.Element {
  const { shards } = cluster;
  // With several shards, the cluster balances the leaders by itself.
  const mayLead = useMayAll("configure") && cluster.leader !== null && !shards;
  const role = (node: ClusterNode) => {
    if (!shards || node.role === "joining" || node.role === "peer") return ROLES[node.role];
    const led = shards.filter((shard) => shard.leader === node.address).length;
    return `Leads ${led} of ${shards.length} shards`;
  };
  const [chosen, setChosen] = useState<string | null>(null);
  const head = (
    <>
      <th>Node</th>
      <th>Role</th>
      <th>Status</th>
      <th class="wide">Version</th>
      <th class="number wide">Lag (entries)</th>
      <th class="number wide">Clock skew</th>
      {mayLead && <th class="wide"><span class="unseen">Actions</span></th>}
    </>
  );
  return (
    <>
      <Table label="Nodes" head={head}>
        {cluster.nodes.map((node) => (
          <tr key={`${node.address} ${node.id ?? ""}`}>
            <th scope="row">{node.address}{node.id && <small>ID {node.id}</small>}</th>
            <td>{role(node)}</td>
            <td>
              {node.online ? "Online" : <span class="warn-text">Offline</span>}
              {node.repairing && <Tag isBad>repairing</Tag>}
              {node.disk_low && <Tag isBad>disk low</Tag>}
              {node.users_differ && <Tag isBad>users differ</Tag>}
            </td>
            <td class="wide">{node.version ?? "–"}</td>
            <td class="number wide">{node.lag === null ? "–" : <Count of={node.lag} />}</td>
            <td class="number wide">{skew(node.clock_skew_ms)}</td>
            {mayLead && (
              <td class="number wide">
                {node.role === "follower" && node.online && (
                  <button
                    type="button"
                    class="small"
                    aria-label={`Make leader: ${node.address}`}
                    onClick={() => { setChosen(node.address); }}
                  >
                    Make leader
                  </button>
                )}
              </td>
            )}
          </tr>
        ))}
      </Table>
      {chosen !== null && <LeadDialog node={chosen} close={() => { setChosen(null); }} />}
    </>
  );
}

function LeadDialog({ node, close }: { node: string; close: () => void }): JSX.Element {
  const act = async () => {
    await change("POST", "cluster/lead", { node });
    notify(`${node} is the leader.`);
  };
  return (
    <Dialog title={`Make ${node} the leader?`} verb="Make leader" act={act} close={close}>
      <p>
        All clients are disconnected and have to reconnect. Unacked messages are redelivered.
        Transient and exclusive queues are deleted with their messages.
      </p>
    </Dialog>
  );
}

function skew(ms: number | null): string {
  if (ms === null) return "–";
  const size = Math.abs(ms) < 1000 ? `${Math.abs(ms)} ms` : span(Math.abs(ms));
  return ms === 0 ? size : `${size} ${ms > 0 ? "ahead" : "behind"}`;
}
