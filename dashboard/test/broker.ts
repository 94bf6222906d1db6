/** Starts the real binary with an empty data directory and its own ports. */
import { spawn } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

export interface Broker {
  /** The URL of the dashboard. */
  url: string;
  /** The address of the native listener, as HOST:PORT. */
  native: string;
  /** The address of the AMQP listener, as HOST:PORT. */
  amqp: string;
  stop: () => Promise<void>;
}

/** Starts the program that COURANT_BIN names. `env` is added to its environment. */
export async function startBroker(config = "", env: NodeJS.ProcessEnv = {}): Promise<Broker> {
  const program = process.env.COURANT_BIN;
  if (!program) throw new Error("set COURANT_BIN to the path of the courant binary");
  const directory = await mkdtemp(join(tmpdir(), "courant-dashboard-"));
  // The audit log would otherwise fill the output of the tests.
  const audit = `audit.file = ${JSON.stringify(join(directory, "audit.log"))}`;
  await writeFile(join(directory, "courant.toml"), `${audit}\n${config}`);
  const any = "127.0.0.1:0";
  const broker = spawn(program, [
    "serve", "--config", join(directory, "courant.toml"), "--data", join(directory, "data"),
    "--log", "error", "--http", any, "--native", any, "--amqp", any, "--mqtt", "off",
  ], { stdio: ["ignore", "pipe", "inherit"], env: { ...process.env, ...env } });
  const ended = new Promise((done) => broker.once("exit", done));
  const listeners: Record<string, string> = {};
  for await (const line of createInterface(broker.stdout)) {
    const [, protocol, address] = /^(\w+) \w+ ready on ([\d.]+:\d+)/.exec(line) ?? [];
    if (protocol && address) listeners[protocol] = address;
    if (listeners.native && listeners.amqp && listeners.http) break;
  }
  const { native, amqp, http } = listeners;
  if (!native || !amqp || !http) throw new Error("the broker did not start");
  return {
    url: `http://${http}`,
    native,
    amqp,
    stop: async () => {
      broker.kill();
      await ended;
      await rm(directory, { recursive: true });
    },
  };
}
