/** Starts a cluster of real nodes on loopback, each with its own ports and data directory. */
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const PASSWORD = "a password for tests";

export class Node {
  private process: ChildProcess | undefined;

  constructor(
    /** The cluster address. */
    readonly address: string,
    /** The URL of the dashboard. */
    readonly url: string,
    private readonly flags: string[],
  ) {}

  start(): void {
    const env = { ...process.env, COURANT_ADMIN_USER: "admin", COURANT_ADMIN_PASSWORD: PASSWORD };
    this.process = spawn(program(), ["serve", ...this.flags], { env, stdio: "ignore" });
  }

  async kill(): Promise<void> {
    const running = this.process;
    this.process = undefined;
    if (running?.kill("SIGKILL")) await once(running, "exit");
  }

  /** Waits until the node has caught up and reaches the leader. */
  ready(): Promise<void> {
    return this.waitForStatus(200);
  }

  /** Waits until the node has noticed that it has no leader. */
  unready(): Promise<void> {
    return this.waitForStatus(503);
  }

  private async waitForStatus(wanted: number): Promise<void> {
    const deadline = Date.now() + 30_000;
    const url = `${this.url}/readyz/cluster`;
    while (await fetch(url).then(({ status }) => status, () => 0) !== wanted) {
      if (Date.now() > deadline) throw new Error(`${url} did not return ${wanted}`);
      await sleep(100);
    }
  }
}

export interface Cluster {
  nodes: [Node, Node, Node];
  stop: () => Promise<void>;
}

function program(): string {
  const path = process.env.COURANT_BIN;
  if (!path) throw new Error("set COURANT_BIN to the path of the courant binary");
  return path;
}

/** Returns addresses whose ports were free a moment ago. */
async function freeAddresses(count: number): Promise<string[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}

/** Starts three nodes with the user `admin`. It does not wait until they are ready. */
export async function startCluster(flags: string[] = []): Promise<Cluster> {
  const directory = await mkdtemp(join(tmpdir(), "courant-cluster-"));
  const secret = join(directory, "secret");
  await writeFile(secret, execFileSync(program(), ["cluster", "secret"]), { mode: 0o600 });
  const addresses = await freeAddresses(6);
  const peers = addresses.slice(0, 3).join(",");
  const node = (index: number) => {
    const [address = "", http = ""] = [addresses[index], addresses[index + 3]];
    return new Node(address, `http://${http}`, [
      "--data", join(directory, `node-${index}`), "--http", http, "--native", "127.0.0.1:0",
      "--amqp", "off", "--mqtt", "off", "--cluster-address", address, "--cluster-peers", peers,
      "--cluster-secret-file", secret, ...flags,
    ]);
  };
  const nodes: Cluster["nodes"] = [node(0), node(1), node(2)];
  for (const one of nodes) one.start();
  return {
    nodes,
    stop: async () => {
      await Promise.all(nodes.map((one) => one.kill()));
      await rm(directory, { recursive: true });
    },
  };
}
