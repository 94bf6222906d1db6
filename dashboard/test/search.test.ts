/** Finding a message, reading its timeline, and acting on it. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Browser } from "playwright-core";
import type { Confirmed, Message, Page, QueuedMessage } from "../src/types.ts";
import { startBroker, type Broker } from "./broker.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let browser: Browser;

before(async () => {
  broker = await startBroker();
  browser = await openBrowser();
});

after(async () => {
  await browser.close();
  await broker.stop();
});

async function call<T>(method: string, path: string, body?: object): Promise<T> {
  const response =
    await fetch(`${broker.url}/v1/${path}`, { method, body: body ? JSON.stringify(body) : null });
  const text = await response.text();
  assert(response.ok, text);
  return JSON.parse(text || "null") as T;
}

/** Returns the ID of the first message. */
async function publish(to: string, payloads: string[], properties = {}): Promise<string> {
  const messages = payloads.map((payload) => ({ to, payload, properties }));
  const { outcomes } = await call<{ outcomes: [Confirmed] }>("POST", "publish", { messages });
  return outcomes[0].id;
}

async function list(queue: string): Promise<string[]> {
  const path = `queues/${encodeURIComponent(queue)}/messages`;
  const { items } = await call<Page<QueuedMessage>>("GET", path);
  return items.map(({ state, message }) => `${state} ${message.payload ?? ""}`);
}

async function awaitDeadLetters(queue: string, count: number): Promise<void> {
  // The broker creates the dead-letter queue in the background, so it may not exist yet.
  for (let tries = 0; (await list(`${queue}/dead`).catch(() => [])).length < count; tries++) {
    assert(tries < 1000, `${queue} has fewer than ${count} dead letters`);
    await setTimeout(20);
  }
}

/** Acks the next message, or nacks it if there is a reason. */
async function work(queue: string, reason?: string): Promise<void> {
  const { messages } =
    await call<{ messages: [Message] }>("POST", `queues/${queue}/claim?timeout=10s`);
  const ids = [messages[0].id];
  await call("POST", `queues/${queue}/settle`, reason ? { nack: ids, reason } : { ack: ids });
}

async function find(reader: Reader, text: string): Promise<void> {
  await reader.page.getByLabel("Find a message").fill(text);
  await reader.page.keyboard.press("Enter");
}

test("an order is found, its failure is read, and it is retried", async () => {
  await call("PUT", "queues/orders", { max_attempts: 2 });
  const id = await publish("queue:orders", ['{"order":1234}']);
  await work("orders", "gateway timeout");
  await work("orders", "card declined");
  await awaitDeadLetters("orders", 1);
  const reader = await Reader.open(browser, broker.url);
  await find(reader, "1234");
  await reader.click(reader.link('{"order":1234}'));
  await reader.reads(`Message ${id}`);
  await reader.reads("Last failure: maximum attempts reached: card declined");
  await reader.reads("gateway timeout");
  await reader.reads(/remembers outcomes back to .*\d:\d\d/);
  await reader.isUsable();
  await reader.shoot("timeline");
  await reader.click(reader.button("Retry now"));
  await reader.reads("The message is ready for delivery in queue orders.");
  assert.deepEqual(await list("orders"), ['ready {"order":1234}']);

  await call("PUT", "queues/orders%2Fresults", {});
  await work("orders");
  await find(reader, id);
  await reader.click(reader.link("View its timeline"));
  await reader.reads("Acknowledged in orders");
  await publish("queue:orders/results", ["paid in full"], { correlation_id: id });
  await reader.click(reader.button("Refresh"));
  await reader.reads("paid in full");
  await find(reader, "1234");
  await reader.click(reader.link("Look up 1234 as a message ID"));
  await reader.reads("The broker has no record of this ID.");
  await reader.leave();
});

test("a selection is retried, moved and canceled, without its other copies", async () => {
  await call("PUT", "exchanges/both", { type: "fanout" });
  for (const name of ["left", "right"]) {
    await call("PUT", `queues/${name}`, {});
    await call("POST", "bind", { from: "exchange:both", to: `queue:${name}` });
  }
  await publish("exchange:both", ["parcel a"]);
  await publish("queue:left", ["parcel b"], { delay: "1h" });
  const reader = await Reader.open(browser, broker.url, { isDark: true, isNarrow: true });
  const { page } = reader;
  await reader.go("#/messages?text=parcel&queue=left");
  await reader.reads("Search complete. 2 matches");
  await page.getByLabel("Select all").check();
  await reader.click(reader.button("Retry now"));
  await reader.reads("Retried 1 of 2 messages. Only delayed");
  await reader.click(reader.button("Cancel…"));
  await reader.click(reader.button("Cancel the message"));
  await reader.reads("Canceled the message.");
  assert.deepEqual(await list("left"), ["ready parcel b"]);

  await publish("queue:left", ["parcel c", "parcel d"]);
  await reader.go("#/queues/left/messages");
  await reader.reads("parcel d");
  await page.getByLabel("Select all").check();
  await reader.click(reader.button("Move…"));
  await page.getByLabel("Destination queue").fill("right");
  // A consumer takes one of the selected messages first.
  await work("left");
  await reader.click(reader.button("Move 3 messages"));
  await reader.reads("This queue has no messages.");
  await reader.reads("Moved 2 of 3 messages to right.");
  assert.deepEqual(await list("right"), ["ready parcel a", "ready parcel c", "ready parcel d"]);
  await reader.leave();
});

test("a filter stays within its group, and a long match is redriven whole", async () => {
  await call("PUT", "queues/long", { max_attempts: 1 });
  const body = `x${"é".repeat(2000)} needle`;
  await publish("queue:long", ["needle", body]);
  await work("long", "other");
  await work("long", "big");
  await awaitDeadLetters("long", 2);
  const group = "queue=long/dead&error=big&from=queue:long&cause=max-attempts";
  const reader = await Reader.open(browser, `${broker.url}/#/dead-letters?${group}`);
  await reader.page.getByLabel("Filter messages").fill("needle");
  await reader.reads("1 match in 2 messages");
  // The broker's preview ends within a character.
  await reader.click(reader.button(/xé/));
  await reader.reads("é needle");
  await reader.click(reader.button("Edit and redrive"));
  await reader.click(reader.button("Redrive"));
  await reader.reads("Published the edited message");
  assert.deepEqual(await list("long"), [`ready ${body}`]);
  await reader.leave();
});

test("a message that expired into an ordinary queue can be redriven", async () => {
  await call("PUT", "queues/parked", {});
  await call("PUT", "queues/brief", { dead_letter: "queue:parked" });
  const id = await publish("queue:brief", ["late"], { ttl: 1 });
  while ((await list("parked")).length === 0) await setTimeout(20);
  const reader = await Reader.open(browser, `${broker.url}/#/queues/parked/messages`);
  // The list has the current ID, which leads to the first one.
  await reader.click(reader.page.locator("tbody a"));
  await reader.reads(`Message ${id}`);
  await reader.click(reader.button("Redrive"));
  await reader.reads("The message is ready for delivery in queue brief.");
  await reader.leave();
});

test("a search shows its progress, and is canceled and continued", async () => {
  await call("PUT", "queues/hay", {});
  await publish("queue:hay", Array<string>(150).fill("some hay"));
  const reader = await Reader.open(browser, broker.url);
  const { page } = reader;
  await find(reader, "some hay");
  await reader.reads("Search paused.");
  await reader.click(reader.button("Continue search"));
  await reader.reads("Search complete. 150 matches");

  // These pages stand in for a long scan. The second request gets no response.
  const pages = [{ scanned: 5000, next: "a" }, null, { scanned: 1, next: null }];
  const cursors: unknown[] = [];
  await page.route("**/v1/admin", async (route) => {
    const json = pages.shift();
    cursors.push((route.request().postDataJSON() as { after?: string }).after);
    if (json) await route.fulfill({ json: { ...json, items: [] } });
  });
  await find(reader, "a needle");
  await reader.reads("Searching… 0 matches in 5,000 messages so far.");
  while (cursors.length < 2) await setTimeout(20);
  await Promise.all([page.waitForEvent("requestfailed"), reader.button("Cancel search").click()]);
  await reader.reads("Search canceled.");
  await reader.click(reader.button("Continue search"));
  await reader.reads("Search complete. 0 matches in 5,001 messages.");
  assert.deepEqual(cursors, [undefined, "a", "a"]);
  await reader.leave();
});
