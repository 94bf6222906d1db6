/** Every page on a busy broker, wide and narrow, light and dark. */
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { startBroker, type Broker } from "./broker.ts";
import { play, type Demo } from "./demo.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let demo: Demo;
let browser: Browser;

before(async () => {
  broker = await startBroker();
  demo = await play(broker.native);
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
  // Samples come every ten seconds: two make a rate.
  const reader = await Reader.open(browser, broker.url);
  await reader.page.getByText("do not move").waitFor({ timeout: 40_000 });
  await reader.leave();
});

after(async () => {
  await browser.close();
  demo.stop();
  await broker.stop();
});

const dead = new URLSearchParams({ queue: "emails/dead", error: "550 no such address" });
const nextWeek = new Date(Date.now() + 7 * 86_400_000).toISOString().slice(0, 10);
const PAGES: Record<string, { hash: string; reads: string | RegExp }> = {
  overview: { hash: "#/", reads: "Fullest queues" },
  queues: { hash: "#/queues", reads: "thumbnails" },
  queue: { hash: "#/queues/reports", reads: "What it waits for" },
  messages: { hash: "#/queues/thumbnails/messages", reads: /products\/1\.jpg/ },
  settings: { hash: "#/queues/payments/settings", reads: "operator policy cap" },
  policies: { hash: "#/policies", reads: "^payments$" },
  "dead-letters": { hash: "#/dead-letters", reads: "550 no such address" },
  "dead-letter": { hash: `#/dead-letters?${dead}`, reads: "Send all of these back" },
  routing: { hash: "#/routing?from=orders&key=eu.paid", reads: /It reaches 3 queues/ },
  schedules: { hash: "#/schedules", reads: "turnover" },
  "schedules-week": { hash: `#/schedules?view=week&day=${nextWeek}`, reads: "96 ×" },
  consumers: { hash: "#/connections", reads: "report-builder" },
  connections: { hash: "#/connections?show=connections", reads: "stock-keeper" },
  users: { hash: "#/users", reads: /There are no users/ },
  storage: { hash: "#/storage", reads: /The disk has room/ },
  nowhere: { hash: "#/nowhere", reads: /There is no such page/ },
};

for (const isDark of [false, true]) {
  for (const isNarrow of [false, true]) {
    const look = `${isDark ? "dark" : "light"}-${isNarrow ? "narrow" : "wide"}`;
    test(`all pages, ${look}`, async () => {
      const reader = await Reader.open(browser, broker.url, { isDark, isNarrow });
      for (const [name, { hash, reads }] of Object.entries(PAGES)) {
        await reader.go(hash);
        await reader.reads(reads);
        await reader.isUsable();
        await reader.shoot(`${name}-${look}`);
      }
      await reader.leave();
    });
  }
}
