/** What users wrote is only ever text, wherever it is shown. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { startBroker } from "./broker.ts";
import { Door, escaped } from "./door.ts";
import { openBrowser, Reader } from "./reader.ts";

const EVIL = "<img src=x onerror=alert(1)>";

test("markup in names, headers and bodies stays text", async (t) => {
  const broker = await startBroker();
  t.after(broker.stop);
  const browser = await openBrowser();
  t.after(() => browser.close());
  const door = await Door.open(broker.native, { client_id: EVIL });
  t.after(() => { door.close(); });
  const name = escaped(EVIL);
  await door.say(`DECLARE queue:${name} max_attempts:1`);
  await door.say(`DECLARE exchange:${name} kind:topic`);
  await door.say(`BIND exchange:${name} queue:${name} key:${name}`);
  const publish = `PUB queue:${name} h:${name}=${name} content_type:${name}`;
  await door.say(publish, EVIL);
  await door.subscribe(`SUB queue:${name} credit:1`, ({ handle }) => {
    void door.say(`REJECT msg_id:${handle} reason:${name}`);
  });
  // The page shows what was there when it was opened.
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
  // Client, header, its value, content type and body, each as it was written.
  await shown.nth(5).waitFor();
  for (const hash of ["#/", "#/queues", `#/queues/${queue}`, "#/dead-letters", "#/connections",
    "#/connections?show=connections", `#/routing?from=${queue}&key=${queue}`]) {
    await reader.go(hash);
    await reader.reads(/<img src=x/);
    assert.equal(await reader.page.locator("img:not([src='icon.svg'])").count(), 0, hash);
  }
  await reader.leave();
});

test("bidirectional controls in names are shown as escapes", async (t) => {
  const broker = await startBroker();
  t.after(broker.stop);
  const browser = await openBrowser();
  t.after(() => browser.close());
  const name = "a\u202Eb";
  const door = await Door.open(broker.native, { client_id: name });
  t.after(() => { door.close(); });
  await door.say(`DECLARE queue:${name}`);
  await door.say(`DECLARE exchange:${name} kind:topic`);
  await door.say(`BIND exchange:${name} queue:${name} key:${name}`);
  await door.say(`PUB queue:${name}`, "body");
  await door.subscribe(`SUB queue:${name} credit:1`, () => undefined);
  const reader = await Reader.open(browser, broker.url);
  const { page } = reader;
  const queue = `#/queues/${encodeURIComponent(name)}`;
  for (const hash of ["#/queues", queue, "#/connections", "#/routing"]) {
    await reader.go(hash);
    await page.locator("main :is(a, h1)", { hasText: "a\\u202Eb" }).first().waitFor();
    // This includes the page title and all attributes. Only the value of an option stays exact.
    const html = (await page.content()).replaceAll(`value="${name}"`, "");
    assert(!html.includes("\u202E"), hash);
  }
  const exchanges = page.getByLabel("A message to");
  assert.deepEqual(await exchanges.selectOption({ label: "a\\u202Eb" }), [name]);
  await reader.leave();
});
