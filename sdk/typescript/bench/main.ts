/**
 * Measures durable 256-byte messages that are published, confirmed, handled and acked, with this
 * package and with amqplib. Each run has a new broker and a new client process.
 */

import { execFile } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { parseArgs, promisify } from "node:util";
import { startBroker } from "../src/testing.js";
import type { Result } from "./run.js";

const { values } = parseArgs({
  options: {
    messages: { type: "string", default: "100000" },
    rounds: { type: "string", default: "3" },
  },
});

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

async function measure(client: string): Promise<Result> {
  const amqp = `127.0.0.1:${await freePort()}`;
  const broker = await startBroker({ args: ["--amqp", amqp] });
  try {
    const script = `${import.meta.dirname}/run.js`;
    const url = client === "amqplib" ? `amqp://${amqp}` : broker.url;
    const args = [script, client, url, values.messages];
    return JSON.parse((await promisify(execFile)(process.execPath, args)).stdout);
  } finally {
    await broker.stop();
  }
}

function median(results: Result[], field: keyof Result): number {
  const sorted = results.map((result) => result[field]).sort((a, b) => a - b);
  return sorted[sorted.length >> 1] ?? Number.NaN;
}

const results: Record<string, Result[]> = { publisher: [], publish: [], amqplib: [] };
for (let round = 0; round < Number(values.rounds); round++) {
  for (const [client, list] of Object.entries(results)) list.push(await measure(client));
}

const baseline = median(results.amqplib ?? [], "perSecond");
const rows = Object.entries(results).map(([client, list]) => [
  client,
  {
    "messages/s": Math.round(median(list, "perSecond")),
    "x amqplib": Number((median(list, "perSecond") / baseline).toFixed(1)),
    "client CPU, µs/message": Number(median(list, "cpuMicros").toFixed(1)),
  },
]);
console.table(Object.fromEntries(rows));
