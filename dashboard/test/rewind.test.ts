/** Rewinding and forking a queue from its page. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Browser } from "playwright-core";
import type { History, Queue } from "../src/types.ts";
import { startBroker, type Broker } from "./broker.ts";
import { Client } from "./client.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let browser: Browser;
let client: Client;

before(async () => {
  broker = await startBroker();
  browser = await openBrowser();
  client = await Client.open(broker.native, { client_id: "tester" });
  // The last test needs a sample of this queue, which the broker takes while the others run.
  await handled("orders");
});

after(async () => {
  await browser.close();
  client.close();
  await broker.stop();
});

async function queue(name: string): Promise<Queue> {
  return (await (await fetch(`${broker.url}/v1/queues/${name}`)).json()) as Queue;
}

/** Creates a queue that retains three acknowledged messages. */
async function handled(name: string): Promise<void> {
  await client.send(`DECLARE queue:${name} retain:3600000`);
  for (const body of ["1", "2", "3"]) await client.send(`PUB queue:${name}`, body);
  await client.send(`GET queue:${name} count:3 ack:auto`);
  assert.equal((await queue(name)).ready, 0);
}

/** Waits for a queue's first sample, which its charts need. */
async function sampled(name: string): Promise<void> {
  for (;;) {
    const answer = await fetch(`${broker.url}/v1/queues/${name}/history`);
    const { waiting } = (await answer.json()) as History;
    if (waiting.some((value) => value !== null)) return;
    await setTimeout(500);
  }
}

test("a rewind starts at the given time, and can create a new queue", async () => {
  await handled("jobs");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/jobs`);
  const { page } = reader;
  await reader.click(reader.button("Rewind"));
  await page.getByLabel("Published since").fill("2999-01-01T00:00:00");
  await reader.click(reader.button("Replay messages"));
  await reader.reads("Requeued 0 messages.");
  await reader.click(reader.button("Rewind"));
  await page.getByLabel("Replay into").selectOption("A new queue");
  await page.getByLabel("Name of the new queue").fill("jobs-checked");
  await reader.reads(/to jobs-checked\. Queue jobs will not change\.$/);
  await reader.click(reader.button("Create the queue"));
  await reader.reads("Created queue jobs-checked with 3 messages.");
  await page.getByRole("heading", { name: "jobs-checked" }).waitFor();
  assert.equal((await queue("jobs-checked")).ready, 3);
  assert.equal((await queue("jobs")).ready, 0);
  await reader.leave();
});

test("a queue without retention offers to turn it on", async () => {
  await client.send("DECLARE queue:plain");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/plain`);
  await reader.click(reader.button("Rewind"));
  await reader.reads(/This queue does not retain acknowledged messages/);
  await reader.page.getByLabel("Retention time").fill("2 h");
  await reader.isUsable();
  await reader.click(reader.button("Turn on retention"));
  await reader.reads("New messages are now retained for 2 h.");
  assert.equal((await queue("plain")).policies.retain, 7_200_000);
  await reader.leave();
});

test("a rewind warns if the messages may expire or be dropped", async () => {
  const cases: [string, RegExp | null][] = [
    ["message_ttl:60000", /message TTL of 1 min/],
    ["max_length:5 overflow:drop-oldest", /drops its oldest messages/],
    ["max_bytes:5000 overflow:drop-oldest", /drops its oldest messages/],
    ["max_length:5", null],
    ["overflow:drop-oldest", null],
  ];
  const reader = await Reader.open(browser, broker.url);
  for (const [number, [settings, warning]] of cases.entries()) {
    await client.send(`DECLARE queue:risk${number} retain:3600000 ${settings}`);
    await reader.go(`#/queues/risk${number}`);
    await reader.page.getByRole("heading", { name: `risk${number}` }).waitFor();
    await reader.click(reader.button("Rewind"));
    await reader.page.getByLabel("Published since").waitFor();
    const shown = await reader.page.getByRole("dialog").getByRole("alert").allTextContents();
    assert.match(shown.join(), warning ?? /^$/, settings);
    if (number === 0) await reader.isUsable();
    await reader.click(reader.button("Cancel"));
  }
  await reader.leave();
});

test("the Rewind button starts a rewind, and clicking a chart does not", async () => {
  await sampled("orders");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/orders`);
  const { page } = reader;
  const kept = page.locator(".figure", { hasText: "Retained" });
  await kept.getByText("3", { exact: true }).waitFor();
  await reader.click(page.locator(".u-over").first());
  // An open dialog would block this click.
  await reader.click(reader.button("Rewind"));
  await reader.reads(/^The queue retains 3 acknowledged messages/);
  await reader.isUsable();
  await reader.shoot("rewind");
  await reader.click(reader.button("Replay messages"));
  await reader.reads("Requeued 3 messages.");
  assert.equal((await queue("orders")).ready, 3);
  await reader.leave();
});
