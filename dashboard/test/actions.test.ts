/** Actions on queues and messages. Each test checks the result with the broker. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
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
});

after(async () => {
  await browser.close();
  client.close();
  await broker.stop();
});

async function counts(queue: string): Promise<string> {
  const fields = await client.send(`DECLARE queue:${queue} passive:yes`);
  return fields.replace(/ bytes:\d+/, "");
}

async function fill(queue: string, ...bodies: string[]): Promise<void> {
  await client.send(`DECLARE queue:${queue} passive:yes`).catch(() =>
    client.send(`DECLARE queue:${queue}`));
  for (const body of bodies) await client.send(`PUB queue:${queue} h:source=test`, body);
}

/** Dead-letters all messages of a queue. */
async function deadLetter(queue: string, reason: string): Promise<void> {
  await client.send(`DECLARE queue:${queue} change:yes max_attempts:1`);
  const worker = await Client.open(broker.native, { client_id: "worker" });
  let left = Number(/ready:(\d+)/.exec(await counts(queue))?.[1]);
  await new Promise<void>((done, failed) => {
    void worker.subscribe(`SUB queue:${queue}`, ({ handle }) => {
      worker.send(`NACK msg_id:${handle} confirm:synced reason:${reason}`).then(() => {
        left -= 1;
        if (left === 0) done();
      }, failed);
    });
  });
  worker.close();
}

test("a message is published, read and canceled", async () => {
  await fill("publish");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/publish`);
  await reader.click(reader.button("Publish"));
  await reader.page.getByLabel("Body").fill('{"price":[1,2]}');
  await reader.page.getByLabel("Headers").fill("source: page\nshop: 7");
  await reader.isUsable();
  await reader.click(reader.page.getByRole("dialog").getByRole("button", { name: "Publish" }));
  await reader.reads("Published the message.");
  assert.equal(await counts("publish"), "OK ready:1 open:0 subscriptions:0");
  await reader.click(reader.link("Messages"));
  await reader.click(reader.button(/price/));
  await reader.reads('{\n  "price": [\n    1,\n    2\n  ]\n}');
  await reader.reads("application/json");
  await reader.isUsable();
  await reader.click(reader.page.locator(".details").getByRole("button", { name: "Cancel" }));
  await reader.click(reader.button("Cancel the message"));
  await reader.reads("Canceled the message.");
  assert.equal(await counts("publish"), "OK ready:0 open:0 subscriptions:0");
  await reader.leave();
});

test("a queue is paused and resumed", async () => {
  await fill("pause", "x");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/pause`);
  await reader.click(reader.button("Pause"));
  await reader.reads("No messages are delivered because the queue is paused.");
  await assert.rejects(client.send("GET queue:pause"), /402/);
  await reader.click(reader.button("Resume"));
  await reader.reads("Resumed queue pause.");
  assert.equal(await client.send("GET queue:pause ack:auto"), "OK count:1");
  await reader.leave();
});

test("settings are changed in place, and mistakes are explained", async () => {
  await fill("policies");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/policies/policies`);
  const { page } = reader;
  await page.getByLabel("Message TTL").fill("soon");
  await reader.click(reader.button("Save the change"));
  await reader.reads(/Message TTL: “soon” is not valid/);
  await page.getByLabel("Message TTL").fill("90 min");
  await page.getByLabel("Maximum attempts").first().fill("4");
  await page.getByLabel("Overflow behavior").selectOption("drop-oldest");
  await page.getByLabel("Retention time").fill("2 d");
  await page.getByLabel("Retention size").fill("1.5 GiB");
  await page.getByLabel("Share turns between keys").selectOption("yes");
  await page.getByLabel("Key weights").fill("gold=5,silver=2");
  await reader.click(reader.button("Save 7 changes"));
  await reader.reads("Saved the settings.");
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

test("a queue is purged and deleted, after a confirmation", async () => {
  await fill("purge", "1", "2", "3");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/purge`);
  await reader.click(reader.button("Purge"));
  await reader.click(reader.button("Cancel"));
  await reader.page.locator(":focus", { hasText: "Purge" }).waitFor();
  assert.equal(await counts("purge"), "OK ready:3 open:0 subscriptions:0");
  await reader.click(reader.button("Purge"));
  await reader.isUsable();
  await reader.click(reader.button("Delete the messages"));
  await reader.reads("Purged 3 messages.");
  assert.equal(await counts("purge"), "OK ready:0 open:0 subscriptions:0");
  await reader.click(reader.button("Delete"));
  await reader.click(reader.button("Delete the queue"));
  await reader.reads("Deleted queue purge.");
  await assert.rejects(counts("purge"), /201/);
  // The queue's page may have polled between the deletion and its response.
  reader.tolerate(/^404 .*purge/);
  await reader.leave();
});

test("queues are searched, sorted and paged by the broker", async () => {
  for (let n = 0; n < 120; n++) await client.send(`DECLARE queue:many-${n}`);
  await fill("many-77", "x");
  const reader = await Reader.open(browser, `${broker.url}/#/queues`);
  const names = reader.page.locator("tbody th a");
  await reader.page.getByLabel("Search queues").fill("many-");
  await reader.reads("120 queues");
  await reader.click(reader.button("Ready"));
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

test("dead letters are redriven: one, an edited one, and all", async () => {
  await fill("sums", '{"sum":"1O"}', "second", "third", "fourth");
  await deadLetter("sums", "no%20number");
  await fill("sums", "fifth");
  await deadLetter("sums", "timeout");
  const reader = await Reader.open(browser, `${broker.url}/#/dead-letters`);
  await reader.click(reader.link("no number"));
  await reader.click(reader.button(/second/));
  await reader.reads("maximum attempts reached: no number");
  await reader.click(reader.page.locator(".details").getByRole("button", { name: "Retry now" }));
  await reader.reads("Retried the message.");
  await reader.click(reader.button(/1O/));
  await reader.click(reader.button("Edit and redrive"));
  await reader.page.getByLabel("Body").fill('{"sum":10}');
  await reader.isUsable();
  await reader.click(reader.page.getByRole("dialog").getByRole("button", { name: "Redrive" }));
  await reader.reads("Published the edited message to sums.");
  assert.equal(await counts("sums"), "OK ready:2 open:0 subscriptions:0");
  await reader.click(reader.button("Redrive all"));
  await reader.reads("2 messages to sums");
  await reader.isUsable();
  await reader.page.getByLabel("Messages per second").fill("50");
  await reader.click(reader.button("Redrive 2 messages"));
  await reader.reads("Redriving 2 messages.");
  await reader.reads("No dead letters are left in this group.");
  assert.equal(await counts("sums"), "OK ready:4 open:0 subscriptions:0");
  assert.equal(await counts("sums/dead"), "OK ready:1 open:0 subscriptions:0");
  await reader.leave();
});

test("each namespace has its own queues, and links keep the namespace", async () => {
  await fill("aisle");
  await client.send("DECLARE namespace:shop");
  const other = await Client.open(broker.native, { namespace: "shop" });
  await other.send("DECLARE queue:till");
  other.close();
  const reader = await Reader.open(browser, broker.url);
  await reader.page.getByLabel("Namespace").selectOption("shop");
  await reader.click(reader.link("Queues"));
  await reader.click(reader.link("till"));
  await reader.reads("This queue has no consumers.");
  await reader.page.reload();
  await reader.reads("This queue has no consumers.");
  await reader.click(reader.link("Queues"));
  await reader.reads("1 queue");
  await reader.page.getByLabel("Namespace").selectOption("/");
  await reader.click(reader.link("Queues"));
  await reader.reads("aisle");
  await reader.leave();
});

test("an alarm is shown on the overview and the storage page", async (t) => {
  const other = await startBroker('[limits]\ndisk_free_min_bytes = "1000 TiB"');
  t.after(other.stop);
  const reader = await Reader.open(browser, other.url);
  const alarm = reader.page.getByRole("alert");
  await alarm.getByText(/disk/).waitFor();
  await reader.shoot("alarm");
  await reader.click(reader.link("Storage"));
  await alarm.getByText(/disk/).waitFor();
  await reader.isUsable();
  await reader.leave();
});

test("an unreachable broker is reported, and the last data stays visible", async (t) => {
  const other = await startBroker();
  const reader = await Reader.open(browser, other.url);
  t.after(() => reader.page.close());
  await reader.reads("No alarms, and no queues are stuck.");
  await other.stop();
  await reader.reads(/Cannot reach the broker/);
  await reader.reads("No alarms, and no queues are stuck.");
  await reader.leave();
});

test("a command is copied", async () => {
  const reader = await Reader.open(browser, `${broker.url}/#/users`);
  await reader.page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  assert.equal(await reader.copy("Copy courant user hash"), "courant user hash");
  await reader.leave();
});

test("warnings offer links and buttons, not commands", async () => {
  await fill("warned", "waiting");
  await client.send("DECLARE queue:warned change:yes paused:yes");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/warned`);
  await reader.click(reader.button("Resume delivery"));
  await reader.reads("Resumed queue warned.");
  await reader.link("View messages").waitFor();
  assert.doesNotMatch(await reader.page.locator("main").innerText(), /courant /);
  await reader.click(reader.link("View messages"));
  await reader.button("waiting").waitFor();
  await reader.leave();
});

test("messages have a time, an ID, a size and attempts, and can be filtered", async () => {
  await fill("filter");
  const bodies = Array.from({ length: 250 }, (_, n) => `order ${n}`);
  await Promise.all(bodies.map((body) => client.send("PUB queue:filter", body)));
  await client.send("PUB queue:filter h:region=Oslo delay:3600000", "später");
  await client.send("GET queue:filter");
  const reader = await Reader.open(browser, `${broker.url}/#/queues/filter/messages`);
  const { page } = reader;
  const cells = (body: string) => page.locator("tr", { has: page.getByText(body, { exact: true }) })
    .locator("td:not(.select)").allInnerTexts();
  await reader.reads("order 0");
  const [time = "", id = "", ...rest] = await cells("order 0");
  assert.match(time, /\d:\d\d:\d\d/);
  assert.deepEqual(rest, ["7 B", "1", "Unacked", "order 0"]);

  // The last message is beyond the first page.
  const filter = page.getByLabel("Filter messages");
  await filter.fill("region=Oslo");
  await reader.reads("1 match in 251 messages");
  assert.deepEqual((await cells("später")).slice(2), ["7 B", "0", "Delayed", "später"]);
  await filter.fill("no such text");
  await reader.reads("No messages match the filter.");
  await filter.fill(id);
  await reader.reads("order 0");
  await filter.fill("");
  await page.getByLabel("State").selectOption("Delayed");
  await reader.reads("später");
  assert.equal(await page.locator("tbody tr").count(), 1);
  await reader.leave();
});

test("a navigation right after the first render is not missed", async () => {
  const reader = await Reader.open(browser, broker.url);
  await reader.page.addInitScript(() => {
    const observer = new MutationObserver(() => {
      if (!document.querySelector("h1")) return;
      observer.disconnect();
      location.hash = "#/users";
    });
    observer.observe(document, { childList: true, subtree: true });
    // Stands in for a busy machine, where the next paint is late.
    window.requestAnimationFrame = (then) => window.setTimeout(then, 100);
  });
  await reader.page.reload();
  await reader.reads(/There are no users/);
  await reader.leave();
});