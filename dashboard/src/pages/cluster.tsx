/** The nodes of a cluster. This page needs only the local node, so it works without a leader. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Cluster, ClusterNode, ClusterState } from "../types.ts";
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
          : SUMMARIES[data.state]}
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
        <Figure label="Term" hint="increases with each election">{exact(data.term)}</Figure>
        <Figure label="Leader changes" hint="since this node started">
          {exact(data.leader_changes)}
        </Figure>
        <Figure label="Repairs" hint="since this node started">{exact(data.repairs)}</Figure>
      </dl>
      <Nodes cluster={data} />
    </Page>
  );
}

function Nodes({ cluster }: { cluster: Cluster }): JSX.Element {
  const mayLead = useMayAll("configure") && cluster.leader !== null;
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
            <td>{ROLES[node.role]}</td>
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
