/** Common on-call tasks. Each must take at most five clicks from the overview. */
import assert from "node:assert/strict";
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
  browser = await openBrowser();
});

after(async () => {
  await browser.close();
  demo.stop();
  await broker.stop();
});

function task(name: string, act: (reader: Reader) => Promise<void>): void {
  test(name, async () => {
    const reader = await Reader.open(browser, broker.url);
    await act(reader);
    assert(reader.clicks <= 5, `it took ${reader.clicks} clicks`);
    await reader.leave();
  });
}

task("why is this queue stuck?", async (reader) => {
  await reader.click(reader.link("Queues"));
  await reader.click(reader.link("thumbnails"));
  await reader.reads("No messages are delivered because the queue is paused.");
});

task("which consumer is slow?", async (reader) => {
  await reader.click(reader.link("Connections"));
  await reader.click(reader.link("Consumers"));
  const first = reader.page.locator("tbody tr").first();
  await first.getByText("report-builder").waitFor();
  await first.getByText("slow").waitFor();
});

task("redrive the messages that failed with “timeout”", async (reader) => {
  await reader.click(reader.link("Dead letters"));
  await reader.click(reader.button("Redrive: timeout"));
  await reader.reads(/messages? to orders-eu/);
  await reader.click(reader.button(/^Redrive \d+ messages?$/));
  await reader.reads(/^Redriving/);
});

task("where does a message with the key eu.paid go?", async (reader) => {
  await reader.click(reader.link("Routing"));
  await reader.page.getByLabel("Routing key").fill("eu.paid");
  await reader.reads(/routed to 3 queues/);
  const lit = reader.page.locator("svg a.is-lit");
  assert.deepEqual((await lit.locator("title").allTextContents()).sort(), [
    "exchange:audit", "exchange:orders", "queue:audit-log", "queue:invoices", "queue:orders-eu",
  ]);
});

task("how often do jobs fail?", async (reader) => {
  await reader.page.locator(".figure", { hasText: /Failure rate.*\d\/min/ }).waitFor();
});

task("is the disk getting full?", async (reader) => {
  await reader.click(reader.link("Storage"));
  await reader.reads(/The disk has enough space: .* free/);
});

task("who published this?", async (reader) => {
  await reader.click(reader.link("Queues"));
  await reader.click(reader.link("thumbnails"));
  await reader.click(reader.link("Messages"));
  await reader.click(reader.button(/products\/7\.jpg/));
  const published = reader.page.locator("dl div", { hasText: "Published by" });
  assert.match((await published.first().textContent()) ?? "", /shop-frontend/);
});
