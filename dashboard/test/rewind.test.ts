/** Going back in time on a queue's page, by the real broker. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Browser } from "playwright-core";
import type { History, Queue } from "../src/answers.ts";
import { startBroker, type Broker } from "./broker.ts";
import { Door } from "./door.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let browser: Browser;
let door: Door;

before(async () => {
  broker = await startBroker();
  browser = await openBrowser();
  door = await Door.open(broker.native, { client_id: "tester" });
});

after(async () => {
  await browser.close();
  door.close();
  await broker.stop();
});

async function queue(name: string): Promise<Queue> {
  return (await (await fetch(`${broker.url}/v1/queues/${name}`)).json()) as Queue;
}

/** Makes a queue that keeps three messages that were handled. */
async function handled(name: string): Promise<void> {
  await door.say(`DECLARE queue:${name} retain:3600000`);
  for (const body of ["1", "2", "3"]) await door.say(`PUB queue:${name}`, body);
  await door.say(`GET queue:${name} count:3 ack:auto`);
  assert.equal((await queue(name)).ready, 0);
}

/** Waits for the first sample of a queue, which makes its plot. */
async function sampled(name: string): Promise<void> {
  for (;;) {
    const answer = await fetch(`${broker.url}/v1/queues/${name}/history`);
    const { waiting } = (await answer.json()) as History;
    if (waiting.some((value) => value !== null)) return;
    await setTimeout(500);
  }
}

test("a queue is rewound to a moment that was picked on its plot", async () => {
  await handled("orders");
  await sampled("orders");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/orders`);
  const { page } = reader;
  const kept = page.locator(".figure", { hasText: "Handled and kept" });
  await kept.getByText("3", { exact: true }).waitFor();
  const plot = page.locator(".u-over").first();
  const { width = 0 } = (await plot.boundingBox()) ?? {};
  // At the left end is what was five minutes ago.
  await reader.click(plot, { position: { x: width / 2, y: 40 } });
  const typed = await page.getByLabel("Since").inputValue();
  const minutes = (Date.now() - new Date(typed).getTime()) / 60_000;
  assert(minutes > 1 && minutes < 5, `${typed} is ${minutes} minutes ago`);
  await reader.reads(`Deliver again what was published since ${typed.slice(11)}.`);
  await reader.reads(/^3 messages that were handled are kept/);
  await reader.isUsable();
  await reader.shoot("rewind");
  await reader.click(reader.button("Deliver again"));
  await reader.reads("3 messages are delivered again.");
  assert.equal((await queue("orders")).ready, 3);
  await reader.leave();
});

test("only what was published since a typed time goes into a new queue", async () => {
  await handled("jobs");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/jobs`);
  const { page } = reader;
  await reader.click(reader.button("Rewind"));
  await page.getByLabel("Since").fill("2999-01-01T00:00:00");
  await reader.click(reader.button("Deliver again"));
  await reader.reads("0 messages are delivered again.");
  await reader.click(reader.button("Rewind"));
  await page.getByLabel("Where").selectOption("in a new queue");
  await page.getByLabel("Name of the new queue").fill("jobs-checked");
  await reader.reads(/in jobs-checked\. jobs stays as it is\.$/);
  await reader.click(reader.button("Make the queue"));
  await reader.reads("Queue jobs-checked is made, with 3 messages.");
  await page.getByRole("heading", { name: "jobs-checked" }).waitFor();
  assert.equal((await queue("jobs-checked")).ready, 3);
  assert.equal((await queue("jobs")).ready, 0);
  await reader.leave();
});

test("a queue that keeps nothing says so, and is made to keep messages", async () => {
  await door.say("DECLARE queue:plain");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/plain`);
  await reader.click(reader.button("Rewind"));
  await reader.reads(/This queue keeps nothing that was handled/);
  await reader.page.getByLabel("Keep them for").fill("2 h");
  await reader.isUsable();
  await reader.click(reader.button("Keep messages"));
  await reader.reads("Handled messages are kept for 2 h from now on.");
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
    await door.say(`DECLARE queue:risk${number} retain:3600000 ${settings}`);
    await reader.go(`#/queues/risk${number}`);
    await reader.page.getByRole("heading", { name: `risk${number}` }).waitFor();
    await reader.click(reader.button("Rewind"));
    await reader.page.getByLabel("Since").waitFor();
    const shown = await reader.page.getByRole("dialog").getByRole("alert").allTextContents();
    assert.match(shown.join(), warning ?? /^$/, settings);
    if (number === 0) await reader.isUsable();
    await reader.click(reader.button("Cancel"));
  }
  await reader.leave();
});
