/** Policies are managed on their page, and a queue's page shows their effect. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import type { Page, Policy } from "../src/types.ts";
import { startBroker, type Broker } from "./broker.ts";
import { Client } from "./client.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let browser: Browser;

before(async () => {
  broker = await startBroker();
  browser = await openBrowser();
  const client = await Client.open(broker.native, {});
  await client.send("DECLARE queue:orders.eu max_attempts:3");
  await client.send("DECLARE queue:mail");
  client.close();
});

after(async () => {
  await browser.close();
  await broker.stop();
});

async function stored(name: string): Promise<Policy[]> {
  const { items } = (await (await fetch(`${broker.url}/v1/policies`)).json()) as Page<Policy>;
  return items.filter((one) => one.name === name);
}

/** Opens the dialog for a new policy and fills it in. */
async function draft(reader: Reader, name: string, pattern: string): Promise<void> {
  await reader.go("#/policies");
  await reader.click(reader.button("New policy"));
  await reader.page.getByLabel("Name", { exact: true }).fill(name);
  await reader.page.getByLabel(/^Pattern/).fill(pattern);
}

async function addSetting(reader: Reader, name: string, text?: string): Promise<void> {
  await reader.page.getByLabel("Add a queue setting").selectOption(name);
  if (text !== undefined) await reader.page.locator(`#setting-${name}`).fill(text);
}

async function save(reader: Reader, outcome: string | RegExp): Promise<void> {
  await reader.click(reader.button("Save the policy"));
  await reader.reads(outcome);
}

/** Returns the value and the source of a setting, as a queue's page shows them. */
async function effect(reader: Reader, queue: string, setting: string): Promise<string[]> {
  await reader.go(`#/queues/${queue}/settings`);
  const row = reader.page.locator("tr", { has: reader.page.getByText(setting, { exact: true }) });
  await row.waitFor();
  return row.locator("td").allTextContents();
}

test("policies are created, edited and deleted, and a queue shows each source", async () => {
  const reader = await Reader.open(browser, broker.url);
  const { page } = reader;
  await draft(reader, "orders", "^orders\\.");
  await page.getByLabel(/^Priority/).fill("5");
  await addSetting(reader, "max_length", "1000");
  await addSetting(reader, "message_ttl", "2 h");
  await reader.isUsable();
  await reader.shoot("policy");
  await save(reader, "Saved policy orders.");
  await draft(reader, "orders", "^orders");
  await save(reader, "Cannot create policy orders: it exists.");
  await page.getByLabel(/^Type/).selectOption("operator");
  await addSetting(reader, "max_length", "10");
  await save(reader, "Saved operator policy orders.");
  assert.deepEqual(await effect(reader, "orders.eu", "max_attempts"), ["3", "declared"]);
  assert.deepEqual(await effect(reader, "orders.eu", "message_ttl"), ["2 h", "policy orders"]);
  assert.deepEqual(await effect(reader, "orders.eu", "max_length"),
    ["10", "operator policy orders"]);

  await reader.click(reader.link("policy orders"));
  await reader.click(reader.button("Edit policy orders"));
  await reader.click(reader.button("Remove message_ttl"));
  await page.getByLabel("Alternate exchange").fill("unrouted");
  await save(reader, "Alternate exchange: unrouted");
  await reader.click(reader.button("Delete operator policy orders"));
  await reader.click(reader.button("Cancel"));
  assert.equal((await stored("orders")).length, 2);
  await reader.click(reader.button("Delete operator policy orders"));
  await reader.click(reader.button("Delete the policy"));
  await reader.reads("There are no operator policies.");
  assert.deepEqual(await stored("orders"), [{
    name: "orders", operator: false, pattern: "^orders\\.", apply_to: "all", priority: 5,
    settings: { max_length: 1000 }, alternate: "unrouted",
  }]);
  assert.deepEqual(await effect(reader, "orders.eu", "max_length"), ["1000", "policy orders"]);
  await reader.leave();
});

test("mistakes are explained, and markup in a policy stays text", async () => {
  const markup = "<img src=x onerror=alert(1)>/?#";
  const reader = await Reader.open(browser, broker.url);
  const { page } = reader;
  await draft(reader, markup, "(");
  await addSetting(reader, "paused");
  await addSetting(reader, "expires");
  await save(reader, "Queue expiry: enter a value, or remove the setting.");
  await reader.click(reader.button("Remove expires"));
  await save(reader, /the pattern is not a valid regular expression/);
  reader.forgive(/^4\d\d .*policies/);
  await page.getByLabel(/^Pattern/).fill(`^mail$|${markup}`);
  await save(reader, `^mail$|${markup}`);
  assert.equal((await stored(markup)).length, 1);
  assert.equal(await page.locator("main img").count(), 0);
  assert.deepEqual(await effect(reader, "mail", "paused"), ["yes", `policy ${markup}`]);
  await reader.click(reader.button("Resume"));
  await reader.reads(`Cannot resume queue "mail": policy "${markup}" controls this setting.`);
  await reader.leave();
});
