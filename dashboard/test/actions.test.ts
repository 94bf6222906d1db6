/** Everything that can be done on the pages; the broker is asked what became of it. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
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

async function counts(queue: string): Promise<string> {
  const said = await door.say(`DECLARE queue:${queue} passive:yes`);
  return said.replace(/ bytes:\d+/, "");
}

async function fill(queue: string, ...bodies: string[]): Promise<void> {
  await door.say(`DECLARE queue:${queue} passive:yes`).catch(() =>
    door.say(`DECLARE queue:${queue}`));
  for (const body of bodies) await door.say(`PUB queue:${queue} h:source=test`, body);
}

/** Makes dead letters of all that a queue holds. */
async function bury(queue: string, reason: string): Promise<void> {
  await door.say(`DECLARE queue:${queue} change:yes max_attempts:1`);
  const worker = await Door.open(broker.native, { client_id: "burier" });
  let left = Number(/ready:(\d+)/.exec(await counts(queue))?.[1]);
  await new Promise<void>((done, failed) => {
    void worker.subscribe(`SUB queue:${queue}`, ({ handle }) => {
      worker.say(`NACK msg_id:${handle} confirm:synced reason:${reason}`).then(() => {
        left -= 1;
        if (left === 0) done();
      }, failed);
    });
  });
  worker.close();
}

test("a message is published, read and deleted", async () => {
  await fill("publish");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/publish`);
  await reader.click(reader.button("Publish"));
  await reader.page.getByLabel("Body").fill('{"price":[1,2]}');
  await reader.page.getByLabel("Headers").fill("source: page\nshop: 7");
  await reader.isUsable();
  await reader.click(reader.page.getByRole("dialog").getByRole("button", { name: "Publish" }));
  await reader.reads("Published, and on disk.");
  assert.equal(await counts("publish"), "OK ready:1 open:0 subscriptions:0");
  await reader.click(reader.link("Messages"));
  await reader.click(reader.button(/price/));
  await reader.reads('{\n  "price": [\n    1,\n    2\n  ]\n}');
  await reader.reads("application/json");
  await reader.isUsable();
  await reader.click(reader.page.locator(".details").getByRole("button", { name: "Delete" }));
  await reader.click(reader.button("Delete the message"));
  await reader.reads("The message is deleted.");
  assert.equal(await counts("publish"), "OK ready:0 open:0 subscriptions:0");
  await reader.leave();
});

test("a queue is paused and goes on", async () => {
  await fill("pause", "x");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/pause`);
  await reader.click(reader.button("Pause"));
  await reader.reads("Nothing is delivered: the queue is paused.");
  await assert.rejects(door.say("GET queue:pause"), /402/);
  await reader.click(reader.button("Resume"));
  await reader.reads("Messages are delivered again.");
  assert.equal(await door.say("GET queue:pause ack:auto"), "OK count:1");
  await reader.leave();
});

test("settings are changed in place, and mistakes are explained", async () => {
  await fill("policies");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/policies/policies`);
  const { page } = reader;
  await page.getByLabel("Message TTL").fill("soon");
  await reader.click(reader.button("Save the change"));
  await reader.reads(/Message TTL: “soon” is not understood/);
  await page.getByLabel("Message TTL").fill("90 min");
  await page.getByLabel("Maximum attempts").first().fill("4");
  await page.getByLabel("Overflow behavior").selectOption("drop-oldest");
  await page.getByLabel("Retention time").fill("2 d");
  await page.getByLabel("Retention size").fill("1.5 GiB");
  await page.getByLabel("Share turns between keys").selectOption("yes");
  await page.getByLabel("Key weights").fill("gold=5,silver=2");
  await reader.click(reader.button("Save 7 changes"));
  await reader.reads("The settings were saved.");
  const answer = await fetch(`${broker.url}/v1/queues/policies`);
  const { policies } = (await answer.json()) as { policies: Record<string, unknown> };
  const expected = { message_ttl: 5_400_000, max_attempts: 4, overflow: "drop-oldest",
    retain: 172_800_000, retain_bytes: 1_610_612_736, fair_share: true,
    key_weights: "gold=5,silver=2" };
  assert.deepEqual({ ...policies, ...expected }, policies);
  await reader.leave();
});

test("every queue setting of the broker is on the page", async () => {
  await fill("complete");
  const answer = await fetch(`${broker.url}/openapi.json`);
  const { components } = (await answer.json()) as {
    components: { schemas: { Policies: { properties: Record<string, unknown> } } };
  };
  const reader = await Reader.open(browser, `${broker.url}/#/queues/complete/settings`);
  await reader.reads("Limits");
  const ids = await reader.page.locator("[id^=setting-]").evaluateAll((all) =>
    all.map((one) => one.id.replace("setting-", "")));
  assert.deepEqual(ids.sort(), Object.keys(components.schemas.Policies.properties).sort());
  await reader.leave();
});

test("a queue is purged and deleted, after a question", async () => {
  await fill("purge", "1", "2", "3");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/purge`);
  await reader.click(reader.button("Purge"));
  await reader.click(reader.button("Cancel"));
  await reader.page.locator(":focus", { hasText: "Purge" }).waitFor();
  assert.equal(await counts("purge"), "OK ready:3 open:0 subscriptions:0");
  await reader.click(reader.button("Purge"));
  await reader.isUsable();
  await reader.click(reader.button("Delete the messages"));
  await reader.reads("3 messages deleted.");
  assert.equal(await counts("purge"), "OK ready:0 open:0 subscriptions:0");
  await reader.click(reader.button("Delete"));
  await reader.click(reader.button("Delete the queue"));
  await reader.reads("Queue purge is deleted.");
  await assert.rejects(counts("purge"), /201/);
  await reader.leave();
});

test("queues are searched, sorted and paged by the broker", async () => {
  for (let n = 0; n < 120; n++) await door.say(`DECLARE queue:many-${n}`);
  await fill("many-77", "x");
  const reader = await Reader.open(browser, `${broker.url}/#/queues`);
  const names = reader.page.locator("tbody th a");
  await reader.page.getByLabel("Search queues").fill("many-");
  await reader.reads("120 queues");
  await reader.click(reader.button("Waiting"));
  await names.first().getByText("many-77").waitFor();
  await reader.click(reader.button("Next"));
  await reader.reads("51 to 100");
  await reader.click(reader.button("Next"));
  await reader.reads("101 to 120");
  assert.equal(await names.count(), 20);
  await reader.click(reader.button("Previous"));
  await reader.reads("51 to 100");
  await reader.page.getByLabel("Search queues").fill("many-119");
  await reader.reads("1 queue");
  await reader.leave();
});

test("dead letters are sent back: one, one that was mended, and all", async () => {
  await fill("mend", '{"sum":"1O"}', "second", "third", "fourth");
  await bury("mend", "no%20number");
  await fill("mend", "fifth");
  await bury("mend", "timeout");
  const reader = await Reader.open(browser, `${broker.url}/#/dead-letters`);
  await reader.click(reader.link("no number"));
  await reader.click(reader.button(/second/));
  await reader.reads("failed too often: no number");
  await reader.click(reader.button("Send back"));
  await reader.reads("The message is back in its queue.");
  await reader.click(reader.button(/1O/));
  await reader.click(reader.button("Edit and send back"));
  await reader.page.getByLabel("Body").fill('{"sum":10}');
  await reader.isUsable();
  await reader.click(reader.page.getByRole("dialog").getByRole("button", { name: "Send back" }));
  await reader.reads("The message is in mend, as you changed it.");
  assert.equal(await counts("mend"), "OK ready:2 open:0 subscriptions:0");
  await reader.click(reader.button("Send all of these back"));
  await reader.reads("2 messages to mend");
  await reader.isUsable();
  await reader.page.getByLabel("Messages a second").fill("50");
  await reader.click(reader.button("Send 2 messages back"));
  await reader.reads("2 messages on the way back.");
  await reader.reads("None of them is left.");
  assert.equal(await counts("mend"), "OK ready:4 open:0 subscriptions:0");
  assert.equal(await counts("mend/dead"), "OK ready:1 open:0 subscriptions:0");
  await reader.leave();
});

test("each namespace has its own queues, also behind a link", async () => {
  await fill("aisle");
  await door.say("DECLARE namespace:shop");
  const other = await Door.open(broker.native, { namespace: "shop" });
  await other.say("DECLARE queue:till");
  other.close();
  const reader = await Reader.open(browser, broker.url);
  await reader.page.getByLabel("Namespace").selectOption("shop");
  await reader.click(reader.link("Queues"));
  await reader.click(reader.link("till"));
  await reader.reads("What it waits for");
  await reader.page.reload();
  await reader.reads("What it waits for");
  await reader.click(reader.link("Queues"));
  await reader.reads("1 queue");
  await reader.page.getByLabel("Namespace").selectOption("/");
  await reader.click(reader.link("Queues"));
  await reader.reads("aisle");
  await reader.leave();
});

test("an alarm is the first thing to be seen", async (t) => {
  const other = await startBroker('[limits]\ndisk_free_min_bytes = "1000 TiB"');
  t.after(other.stop);
  const reader = await Reader.open(browser, other.url);
  const alarm = reader.page.getByRole("alert");
  await alarm.getByText(/disk/).waitFor();
  await reader.shoot("alarm");
  await reader.click(reader.link("Log and disk"));
  await alarm.getByText(/disk/).waitFor();
  await reader.isUsable();
  await reader.leave();
});

test("a broker that is gone is said to be gone, and nothing else is lost", async (t) => {
  const other = await startBroker();
  const reader = await Reader.open(browser, other.url);
  t.after(() => reader.page.close());
  await reader.reads("Everything moves.");
  await other.stop();
  await reader.reads(/The broker does not answer/);
  await reader.reads("Everything moves.");
  await reader.leave();
});

test("a command is copied", async () => {
  await fill("copy");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/copy`);
  await reader.page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await reader.click(reader.button("Copy courant ls messages queue:copy"));
  await reader.reads("Copied");
  const copied = await reader.page.evaluate(() => navigator.clipboard.readText());
  assert.equal(copied, "courant ls messages queue:copy");
  await reader.leave();
});
