/** Names that browsers and proxies treat as paths, and the dashboard under a base path. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { startBroker, type Broker } from "./broker.ts";
import { Client, escaped } from "./client.ts";
import { startProxy, type Proxy } from "./proxy.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let proxy: Proxy;
let browser: Browser;
let client: Client;

before(async () => {
  broker = await startBroker();
  proxy = await startProxy({ "/mq/": broker.url });
  browser = await openBrowser();
  client = await Client.open(broker.native, { client_id: "tester" });
});

after(async () => {
  await browser.close();
  client.close();
  proxy.stop();
  await broker.stop();
});

/** Opens a queue, rewinds it (a POST with the name in its path), browses it and deletes it. */
async function useQueue(url: string, name: string): Promise<void> {
  const queue = `queue:${escaped(name)}`;
  await client.send(`DECLARE ${queue} retain:3600000`);
  await client.send(`PUB ${queue}`, "the body");
  await client.send(`GET ${queue} count:1 ack:auto`);
  const reader = await Reader.open(browser, `${url}#/queues/${encodeURIComponent(name)}`);
  const { page } = reader;
  await page.getByRole("heading", { name, exact: true }).waitFor();
  await page.locator(".figure", { hasText: "Retained" })
    .getByText("1", { exact: true }).waitFor();
  await reader.click(reader.button("Rewind"));
  await reader.click(reader.button("Replay messages"));
  await reader.reads("Requeued 1 message.");
  await reader.click(reader.link("Messages"));
  await reader.reads("the body");
  await page.reload();
  await reader.reads("the body");
  await reader.click(reader.button("Delete"));
  await reader.click(reader.button("Delete the queue"));
  await reader.reads(`Deleted queue ${name}.`);
  await assert.rejects(client.send(`PUB ${queue}`, "too late"));
  // A refresh that was due during the deletion may have found the queue missing.
  reader.errors = reader.errors.filter((error) => !error.startsWith(`404 ${url}v1/`));
  await reader.leave();
}

for (const name of [".", ".."]) {
  test(`a queue named ${name} can be used`, () => useQueue(`${broker.url}/`, name));
}

for (const name of ["orders", "..", "a/../50% b", "a\\b"]) {
  test(`a queue named ${name} can be used behind a proxy`, () =>
    useQueue(`${proxy.url}/mq/`, name));
}

test("the API page works behind a proxy", async () => {
  const reader = await Reader.open(browser, `${proxy.url}/mq/docs`);
  await reader.reads("/v1/publish");
  const link = await reader.link("openapi.json").evaluate((a: HTMLAnchorElement) => a.href);
  assert.equal(link, `${proxy.url}/mq/openapi.json`);
  await reader.leave();
});
