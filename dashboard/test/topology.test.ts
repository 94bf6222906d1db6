/** Creating and deleting queues, exchanges and bindings, and closing connections. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import type { Binding, Exchange, Page, Queue } from "../src/types.ts";
import { openAmqp } from "./amqp.ts";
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

async function get<T>(path: string): Promise<T> {
  return (await (await fetch(`${broker.url}/v1/${path}`)).json()) as T;
}

async function bindings(of: string): Promise<Binding[]> {
  return (await get<Page<Binding>>(`bindings?of=${of}`)).items;
}

/** Submits the open dialog and waits for the notification. */
async function submit(reader: Reader, verb: string, outcome: string): Promise<void> {
  const dialog = reader.page.getByRole("dialog");
  await reader.click(dialog.getByRole("button", { name: verb, exact: true }));
  await reader.reads(outcome);
  await dialog.waitFor({ state: "detached" });
}

test("a queue is created with its settings, and a conflict is explained", async () => {
  const reader = await Reader.open(browser, `${broker.url}/#/queues`);
  const { page } = reader;
  await reader.click(reader.button("New queue"));
  await page.getByLabel("Name", { exact: true }).fill("jobs/eu");
  await page.getByLabel("Durability").selectOption("false");
  await page.getByLabel("Add a queue setting").selectOption("max_attempts");
  await page.locator("#setting-max_attempts").fill("3");
  await reader.isUsable();
  await reader.shoot("new-queue");
  await submit(reader, "Create the queue", 'Created queue "jobs/eu".');
  await page.getByRole("heading", { name: "jobs/eu" }).waitFor();
  await reader.reads("transient");
  const { policies } = await get<Queue>("queues/jobs%2Feu");
  assert.deepEqual([policies.durable, policies.max_attempts], [false, 3]);

  await reader.click(reader.link("Queues"));
  await reader.click(reader.button("New queue"));
  await page.getByLabel("Name", { exact: true }).fill("jobs/eu");
  await reader.click(reader.button("Create the queue"));
  await page.getByRole("dialog").getByRole("alert").getByText(/it already exists/).waitFor();
  reader.forgive(/^404 .*queues/);
  await reader.leave();
});

test("an exchange is created, bound, published to, unbound and deleted", async () => {
  await client.send("DECLARE queue:paid");
  const reader = await Reader.open(browser, `${broker.url}/#/exchanges`);
  const { page } = reader;
  await reader.click(reader.button("New exchange"));
  await page.getByLabel("Name", { exact: true }).fill("orders");
  await page.getByLabel(/^Type/).selectOption("topic");
  await reader.isUsable();
  await reader.shoot("new-exchange");
  await submit(reader, "Create the exchange", 'Created exchange "orders".');
  reader.forgive(/^404 .*exchanges/);
  assert.equal((await get<Exchange>("exchanges/orders")).kind, "topic");

  for (const key of ["*.paid", "*.refunded"]) {
    await reader.click(reader.button("Add binding"));
    await page.getByLabel("Destination name").fill("paid");
    await page.getByLabel("Routing key").fill(key);
    await reader.isUsable();
    await reader.shoot("add-binding");
    await submit(reader, "Bind", "Bound paid to orders.");
    await reader.reads(key);
  }
  for (const [key, outcome] of [["eu.paid", "to 1 queue."], ["eu.new", "not routed"]] as const) {
    await reader.click(reader.button("Publish"));
    await page.getByLabel("Routing key").fill(key);
    await submit(reader, "Publish", outcome);
  }

  await reader.click(reader.link("paid"));
  await reader.click(reader.button("Unbind orders (*.paid)"));
  await reader.shoot("unbind");
  await submit(reader, "Unbind", "Removed the binding from orders to paid.");
  assert.deepEqual((await bindings("queue:paid")).map(({ rule }) => rule.key), ["*.refunded"]);
  await reader.click(reader.button("Delete"));
  await reader.reads("1 message will be lost: 1 ready, 0 unacked and 0 delayed.");
  await reader.reads("1 binding will be removed.");
  await reader.shoot("delete-queue");
  await reader.click(reader.button("Cancel"));

  await reader.click(reader.link("orders"));
  await reader.reads("Outgoing bindings");
  await reader.click(reader.button("Delete"));
  await reader.reads("1 binding will be removed.");
  await submit(reader, "Delete the exchange", "Deleted exchange orders.");
  assert.deepEqual(await bindings("queue:paid"), []);
  assert.equal((await get<Queue>("queues/paid")).ready, 1);
  // A refresh that was due during the deletion may have found the exchange missing.
  reader.errors = reader.errors.filter((error) => !error.startsWith("404 "));
  await reader.leave();
});

test("a queue is bound to and unbound from every type of exchange", async () => {
  await client.send("DECLARE queue:all");
  const cases = [
    ["direct", "Routing key", "", {}],
    ["fanout", null, "", {}],
    ["headers", /^Headers/, "type: video\nsize: 7",
      { headers: { size: 7, type: "video" }, match: "all" }],
    ["hash", "Weight", "3", { weight: 3 }],
  ] as const;
  for (const [type] of cases) await client.send(`DECLARE exchange:${type} kind:${type}`);
  const reader = await Reader.open(browser, `${broker.url}/#/queues/all`);
  for (const [type, label, text, rule] of cases) {
    await reader.click(reader.button("Add binding"));
    await reader.page.getByLabel("Source exchange").fill(type);
    if (label) await reader.page.getByLabel(label).fill(text);
    await submit(reader, "Bind", `Bound all to ${type}.`);
    assert.deepEqual(await bindings("queue:all"), [{ from: type, to: "queue:all", rule }]);
    await reader.click(reader.button(new RegExp(`^Unbind ${type}`)));
    await submit(reader, "Unbind", `Removed the binding from ${type} to all.`);
    await reader.reads("This queue has no bindings");
  }
  await reader.leave();
});

test("a connection is listed once with its channels, and can be closed", async (t) => {
  await client.send("DECLARE queue:held");
  await client.send("PUB queue:held", "unacked");
  const amqp = await openAmqp(broker.amqp, "billing", "held");
  t.after(amqp.close);
  const reader = await Reader.open(browser, `${broker.url}/#/connections`);
  const { page } = reader;
  await reader.click(reader.button("2 channels"));
  assert.equal(await page.locator("tbody th", { hasText: "billing" }).count(), 1);
  const rows = await page.locator(".expanded tbody tr").all();
  const channels = await Promise.all(rows.map((row) => row.locator("td").allTextContents()));
  assert.deepEqual(channels, [["1", "0", "0", "0", "0"], ["2", "0", "1", "0", "0"]]);
  await page.getByLabel("Search connections").fill("amqp");
  await page.getByText("tester").waitFor({ state: "detached" });

  await reader.click(reader.button("Close billing"));
  await reader.reads("1 unacked message will be requeued.");
  await reader.isUsable();
  await reader.shoot("close-connection");
  await submit(reader, "Close the connection", "Closed billing.");
  assert.equal(await amqp.closed, 320);
  await reader.reads("No connection matches “amqp”.");
  assert.equal((await get<Queue>("queues/held")).ready, 1);
  await reader.leave();
});
