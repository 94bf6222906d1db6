/** Every page on a busy broker, in two layouts, or in all four if SOAK_SEED is set. */
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { openAmqp, type AmqpClient } from "./amqp.ts";
import { startBroker, type Broker } from "./broker.ts";
import { play, type Demo } from "./demo.ts";
import { openBrowser, Reader, type Look } from "./reader.ts";

let broker: Broker;
let demo: Demo;
let amqp: AmqpClient;
let browser: Browser;

before(async () => {
  broker = await startBroker();
  demo = await play(broker.native);
  amqp = await openAmqp(broker.amqp, "billing", "reports");
  const policies = {
    expiry: { pattern: "^payments$", settings: { message_ttl: 86_400_000, expires: 604_800_000 } },
    "cap?operator=true": { pattern: ".*", apply_to: "queues", settings: { max_length: 1_000_000 } },
  };
  for (const [path, policy] of Object.entries(policies)) {
    const headers = { "Content-Type": "application/json" };
    const body = JSON.stringify(policy);
    await fetch(`${broker.url}/v1/policies/${path}`, { method: "PUT", headers, body });
  }
  browser = await openBrowser();
  // The broker takes a sample every ten seconds, and a rate needs two.
  const reader = await Reader.open(browser, broker.url);
  await reader.page.getByText(/\d queues are stuck/).waitFor({ timeout: 40_000 });
  await reader.leave();
});

after(async () => {
  await browser.close();
  amqp.close();
  demo.stop();
  await broker.stop();
});

const dead = new URLSearchParams({ queue: "emails/dead", error: "550 no such address" });
const nextWeek = new Date(Date.now() + 7 * 86_400_000).toISOString().slice(0, 10);
const PAGES: Record<string, { hash: string; reads: string | RegExp; open?: string | RegExp }> = {
  overview: { hash: "#/", reads: "Longest queues" },
  queues: { hash: "#/queues", reads: "thumbnails" },
  queue: { hash: "#/queues/payments", reads: "payments-1" },
  messages: { hash: "#/queues/thumbnails/messages", reads: "Body", open: /products\/2\.jpg/ },
  search: { hash: "#/messages?text=products%2F2", reads: "Search complete." },
  settings: { hash: "#/queues/payments/settings", reads: "operator policy cap" },
  policies: { hash: "#/policies", reads: "^payments$" },
  "dead-letters": { hash: "#/dead-letters", reads: "550 no such address" },
  "dead-letter": { hash: `#/dead-letters?${dead}`, reads: "550 no such address" },
  exchanges: { hash: "#/exchanges", reads: "unrouted" },
  exchange: { hash: "#/exchanges/orders", reads: "orders-eu" },
  routing: { hash: "#/routing?from=orders&key=eu.paid", reads: /routed to 3 queues/ },
  schedules: { hash: "#/schedules", reads: "turnover" },
  "schedules-week": { hash: `#/schedules?view=week&day=${nextWeek}`, reads: "96 ×" },
  consumers: { hash: "#/connections?show=consumers", reads: "report-builder" },
  connections: { hash: "#/connections", reads: "stock-keeper", open: "2 channels" },
  users: { hash: "#/users", reads: /There are no users/ },
  roles: { hash: "#/users?show=roles", reads: "monitor" },
  storage: { hash: "#/storage", reads: /The disk has enough space/ },
  "cluster-standalone": { hash: "#/cluster", reads: /This broker is standalone/ },
  "not-found": { hash: "#/nowhere", reads: /This page does not exist/ },
};

const LOOKS: Record<string, Look> = {
  "light-wide": {},
  "dark-narrow": { isDark: true, isNarrow: true },
  ...(process.env.SOAK_SEED !== undefined && {
    "light-narrow": { isNarrow: true },
    "dark-wide": { isDark: true },
  }),
};

for (const [layout, look] of Object.entries(LOOKS)) {
  test(`all pages, ${layout}`, async () => {
    const reader = await Reader.open(browser, broker.url, look);
    for (const [name, { hash, reads, open }] of Object.entries(PAGES)) {
      await reader.go(hash);
      await reader.reads(reads);
      if (open) await reader.click(reader.button(open));
      await reader.page.locator(".pending").first().waitFor({ state: "detached" });
      await reader.isUsable();
      await reader.shoot(`${name}-${layout}`);
    }
    await reader.leave();
  });
}
