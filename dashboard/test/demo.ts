/** Simulates a small shop: steady traffic, a slow consumer, a paused queue and dead letters. */
import { Client, escaped } from "./client.ts";

const TOPOLOGY = [
  "DECLARE exchange:orders kind:topic",
  "DECLARE exchange:audit kind:fanout",
  "DECLARE exchange:unrouted kind:fanout",
  "DECLARE exchange:shop kind:direct alternate:unrouted",
  "DECLARE queue:orders-eu max_attempts:2 retry_delay:200",
  "DECLARE queue:orders-us max_attempts:2 retry_delay:200",
  "DECLARE queue:payments max_attempts:2 retry_delay:100 visibility:30000",
  "DECLARE queue:emails max_attempts:1",
  "DECLARE queue:invoices max_length:50000",
  "DECLARE queue:thumbnails",
  "DECLARE queue:reports",
  "DECLARE queue:audit-log max_length:100000 overflow:drop-oldest",
  "DECLARE queue:unrouted message_ttl:86400000",
  "BIND exchange:orders queue:orders-eu key:eu.#",
  "BIND exchange:orders queue:orders-us key:us.#",
  "BIND exchange:orders queue:invoices key:*.paid",
  "BIND exchange:orders exchange:audit key:#",
  "BIND exchange:audit queue:audit-log",
  "BIND exchange:shop queue:payments key:pay",
  "BIND exchange:shop queue:emails key:mail",
  "BIND exchange:shop queue:thumbnails key:image",
  "BIND exchange:unrouted queue:unrouted",
  "DECLARE topic:stock",
  "DECLARE topic:stock name:search-index",
  `DECLARE schedule:turnover cron:${escaped("0 6 * * mon-fri")} to:queue:reports`,
  `DECLARE schedule:stock-check cron:${escaped("*/15 * * * *")} to:topic:stock`,
  `DECLARE schedule:invoice-run cron:${escaped("0 4 1 * *")} to:queue:invoices paused:yes`,
];

/** Each consumer takes `ms` per message, and fails one in `every` messages with `error`. */
const CONSUMERS = [
  { client: "eu-worker-1", queue: "orders-eu", credit: 50, ms: 5, every: 90, error: "timeout" },
  { client: "eu-worker-2", queue: "orders-eu", credit: 50, ms: 5, every: 130, error: "timeout" },
  { client: "us-worker", queue: "orders-us", credit: 50, ms: 4, every: 0, error: "" },
  {
    client: "payments-1",
    queue: "payments",
    credit: 20,
    ms: 10,
    every: 40,
    error: "card declined by the bank",
  },
  {
    client: "mailer",
    queue: "emails",
    credit: 20,
    ms: 8,
    every: 35,
    error: "550 no such address",
  },
  { client: "report-builder", queue: "reports", credit: 10, ms: 4000, every: 0, error: "" },
  { client: "audit-writer", queue: "audit-log", credit: 200, ms: 1, every: 0, error: "" },
  { client: "search", queue: "stock/search-index", credit: 100, ms: 2, every: 0, error: "" },
];

export interface Demo {
  stop: () => void;
}

/** Declares the shop and keeps it busy until it is stopped. */
export async function play(address: string, login: Record<string, string> = {}): Promise<Demo> {
  const clients: Client[] = [];
  const open = async (client_id: string) => {
    const client = await Client.open(address, { client_id, ...login });
    clients.push(client);
    return client;
  };
  const shop = await open("shop-frontend");
  for (const line of TOPOLOGY) await shop.send(line);
  for (const one of CONSUMERS) await consume(await open(one.client), one);
  await (await open("price-board")).send("SUB topic:stock mode:live");
  await backlog(shop);
  await shop.send("DECLARE queue:thumbnails change:yes paused:yes");
  const timer = setInterval(traffic(shop, await open("stock-keeper")), 100);
  return {
    stop: () => {
      clearInterval(timer);
      for (const client of clients) client.close();
    },
  };
}

async function consume(client: Client, one: (typeof CONSUMERS)[number]): Promise<void> {
  let count = 0;
  let busy = Promise.resolve();
  const settle = async (handle: string, fails: boolean) => {
    await new Promise((done) => setTimeout(done, one.ms));
    const verb = fails ? "NACK" : "ACK";
    const reason = fails ? ` reason:${escaped(one.error)}` : "";
    await client.send(`${verb} msg_id:${handle}${reason}`).catch(() => undefined);
  };
  await client.subscribe(`SUB queue:${one.queue} credit:${one.credit}`, ({ handle, attempt }) => {
    count += 1;
    const fails = one.every > 0 && (attempt > 1 || count % one.every === 0);
    busy = busy.then(() => settle(handle, fails));
  });
}

async function backlog(shop: Client): Promise<void> {
  const waits = [];
  for (let n = 1; n <= 240; n++) {
    waits.push(shop.send("PUB queue:thumbnails content_type:application/json",
      JSON.stringify({ image: `products/${n}.jpg`, width: 320, height: 240 })));
    if (n <= 60) {
      waits.push(report(shop, n));
    }
  }
  await Promise.all(waits);
}

function report(shop: Client, n: number): Promise<string> {
  const body = JSON.stringify({ report: "turnover", month: `2026-${(n % 12) + 1}` });
  return shop.send("PUB queue:reports content_type:application/json", body);
}

/** Returns one tick of traffic. The total is about 150 messages per second, and varies slowly. */
function traffic(shop: Client, stock: Client): () => void {
  let order = 10_000;
  let ticks = 0;
  const ignore = () => undefined;
  return () => {
    const [slow, quick] = [40_000, 13_000].map((ms) => Math.sin(Date.now() / ms));
    const wave = 8 + 3 * (slow ?? 0) + 1.5 * (quick ?? 0) + 2 * Math.random();
    ticks += 1;
    // Reports arrive slightly faster than their consumer handles them.
    if (ticks % 30 === 0) report(shop, ticks).catch(ignore);
    for (let n = 0; n < wave; n++) {
      order += 1;
      const region = order % 3 ? "eu" : "us";
      const event = order % 10 ? "placed" : "paid";
      const body = JSON.stringify({
        order,
        customer: `c-${(order * 7919) % 5000}`,
        total: { amount: ((order * 37) % 20_000) / 100, currency: region === "eu" ? "EUR" : "USD" },
        items: [{ sku: `SKU-${order % 97}`, count: (order % 3) + 1 }],
      });
      const fields = `h:source=web hi:shop=${order % 4} content_type:application/json`;
      shop.send(`PUB exchange:orders key:${region}.${event} ${fields}`, body).catch(ignore);
      if (order % 8 === 0) {
        shop.send(`PUB exchange:shop key:pay ${fields}`, body).catch(ignore);
        shop.send(`PUB exchange:shop key:mail ${fields}`, body).catch(ignore);
      }
      if (order % 4 === 0) stock.send("PUB topic:stock", `SKU-${order % 97} -1`).catch(ignore);
    }
  };
}
