/** Names and messages from clients are always rendered as plain text. */
import assert from "node:assert/strict";
import { after, before, describe, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { startBroker } from "./broker.ts";
import { Client, escaped } from "./client.ts";
import { openBrowser, Reader } from "./reader.ts";

const EVIL = "<img src=x onerror=alert(1)>";

let browser: Browser;

async function checkMarkup(t: TestContext): Promise<void> {
  const broker = await startBroker();
  t.after(broker.stop);
  const client = await Client.open(broker.native, { client_id: EVIL });
  t.after(() => { client.close(); });
  const name = escaped(EVIL);
  await client.send(`DECLARE queue:${name} max_attempts:1`);
  await client.send(`DECLARE exchange:${name} kind:topic`);
  await client.send(`BIND exchange:${name} queue:${name} key:${name}`);
  const header = `h:${name.replaceAll("=", "%3D")}=${name}`;
  const publish = `PUB queue:${name} ${header} content_type:${name}`;
  const id = /id:(\w+)/.exec(await client.send(publish, EVIL))?.[1] ?? "";
  await client.subscribe(`SUB queue:${name} credit:1`, ({ handle }) => {
    void client.send(`REJECT msg_id:${handle} reason:${name}`);
  });
  // Wait for the dead letter, because the message list does not refresh by itself.
  const letters = `${broker.url}/v1/queues/${encodeURIComponent(`${EVIL}/dead`)}/messages`;
  while (!(await (await fetch(letters)).text()).includes("onerror")) await setTimeout(20);
  const reader = await Reader.open(browser, broker.url);
  reader.page.on("dialog", (dialog) => {
    reader.errors.push(`the markup was run: ${dialog.message()}`);
    void dialog.dismiss();
  });
  const queue = encodeURIComponent(EVIL);
  const dead = encodeURIComponent(`${EVIL}/dead`);
  await reader.go(`#/queues/${dead}/messages`);
  await reader.click(reader.button(/onerror/));
  const shown = reader.page.getByText(EVIL, { exact: true });
  // The preview, client, key, content type, header name, header value and body are all unchanged.
  await shown.nth(6).waitFor();
  for (const hash of ["#/", "#/queues", `#/queues/${queue}`, "#/dead-letters", "#/connections",
    "#/connections?show=consumers", "#/exchanges", `#/exchanges/${queue}`,
    `#/routing?from=${queue}&key=${queue}`, `#/messages?text=${queue}`, `#/messages/${id}`]) {
    await reader.go(hash);
    await reader.reads(/<img src=x/);
    assert.equal(await reader.page.locator("img:not([src='icon.svg'])").count(), 0, hash);
  }
  await reader.leave();
}

async function checkControls(t: TestContext): Promise<void> {
  const broker = await startBroker();
  t.after(broker.stop);
  const name = "a\u202Eb";
  const client = await Client.open(broker.native, { client_id: name });
  t.after(() => { client.close(); });
  await client.send(`DECLARE queue:${name}`);
  await client.send(`DECLARE exchange:${name} kind:topic`);
  await client.send(`BIND exchange:${name} queue:${name} key:${name}`);
  await client.send(`PUB queue:${name}`, "body");
  await client.subscribe(`SUB queue:${name} credit:1`, () => undefined);
  const reader = await Reader.open(browser, broker.url);
  const { page } = reader;
  const queue = `#/queues/${encodeURIComponent(name)}`;
  const pages = ["#/queues", queue, "#/connections?show=consumers", "#/exchanges", "#/routing"];
  for (const hash of pages) {
    await reader.go(hash);
    await page.locator("main :is(a, h1)", { hasText: "a\\u202Eb" }).first().waitFor();
    // This includes the page title and all attributes. Only the value of an option stays exact.
    const html = (await page.content()).replaceAll(`value="${name}"`, "");
    assert(!html.includes("\u202E"), hash);
  }
  const exchanges = page.getByRole("combobox", { name: "Exchange" });
  assert.deepEqual(await exchanges.selectOption({ label: "a\\u202Eb" }), [name]);
  await reader.leave();
}

// Each test waits ten seconds for its broker's first sample, so they run at the same time.
void describe("text from clients", { concurrency: true }, () => {
  before(async () => { browser = await openBrowser(); });
  after(() => browser.close());
  test("markup in names, headers and bodies stays text", checkMarkup);
  test("bidirectional controls in names are shown as escapes", checkControls);
});
