/** Push subscriptions, with an endpoint on loopback. */
import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingHttpHeaders } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import type { Push } from "../src/types.ts";
import { startBroker, type Broker } from "./broker.ts";
import { Client } from "./client.ts";
import { openBrowser, Reader } from "./reader.ts";

const MARKUP = '<img src="x" alt="oops"> no such invoice';

let broker: Broker;
let browser: Browser;
let client: Client;
let url: string;
let latest = { headers: {} as IncomingHttpHeaders, body: "" };

const endpoint = createServer((request, response) => {
  void text(request).then((body) => {
    latest = { headers: request.headers, body };
    if (body === "bad") response.writeHead(500).end(MARKUP);
    else response.end();
  });
});

before(async () => {
  await once(endpoint.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(endpoint.address() as AddressInfo).port}`;
  url = `http://${address}/hook`;
  broker = await startBroker(`push.allow = ["${address}"]`);
  browser = await openBrowser();
  client = await Client.open(broker.native, { client_id: "tester" });
  await client.send("DECLARE queue:invoices max_attempts:1");
});

after(async () => {
  await browser.close();
  client.close();
  await broker.stop();
  endpoint.close();
});

async function stored(): Promise<Push> {
  return (await (await fetch(`${broker.url}/v1/pushes/billing`)).json()) as Push;
}

/** Reads the secret from its dialog, and closes that. */
async function takeSecret(reader: Reader): Promise<string> {
  const shown = reader.page.getByText(/^whsec_/);
  const secret = await shown.innerText();
  await reader.click(reader.button("Done"));
  await shown.waitFor({ state: "detached" });
  return secret;
}

async function sendTest(reader: Reader, secret: string): Promise<void> {
  const responded = reader.page.waitForResponse(/\/test$/);
  await reader.click(reader.button("Send a test"));
  await responded;
  await reader.reads(/Test result: delivered \(200\)/);
  const { headers, body } = latest;
  const content = [headers["webhook-id"], headers["webhook-timestamp"], body].join(".");
  const mac = createHmac("sha256", Buffer.from(secret.slice(6), "base64")).update(content);
  assert(headers["webhook-signature"]?.includes(`v1,${mac.digest("base64")}`));
  assert.equal(headers.authorization, "Bearer 1");
}

test("a push subscription is created from its queue, tested, edited and rotated", async () => {
  const reader = await Reader.open(browser, `${broker.url}/#/queues/invoices`);
  const { page } = reader;
  await reader.click(reader.link("Push to a URL"));
  await page.getByLabel("Name", { exact: true }).fill("billing");
  await page.getByLabel(/^URL/).fill(url);
  await page.getByLabel(/^Headers/).fill("Bearer 1");
  await reader.click(reader.button("Create the subscription"));
  await reader.reads("Headers: line 1 is not valid.");
  await page.getByLabel(/^Headers/).fill("Authorization: Bearer 1");
  await reader.isUsable();
  await reader.shoot("push-dialog");
  await reader.click(reader.button("Create the subscription"));
  const first = await takeSecret(reader);
  await reader.click(reader.link("billing"));
  await sendTest(reader, first);

  // Editing keeps the headers.
  await reader.click(reader.button("Edit"));
  await page.getByLabel(/^Rate limit/).fill("50");
  await page.getByLabel("Timeout").fill("5 s");
  await reader.click(reader.button("Save"));
  await reader.reads("50 per second");
  assert.equal((await stored()).timeout_ms, 5000);

  await reader.click(reader.button("Rotate secret"));
  await reader.click(reader.button("Create a new secret"));
  await reader.reads("Copy this secret now");
  await reader.shoot("push-secret");
  const second = await takeSecret(reader);
  assert.notEqual(second, first);
  await sendTest(reader, second);
  await reader.leave();
});

test("a response is shown as text, and the subscription is paused and deleted", async () => {
  await client.send("PUB queue:invoices", "bad");
  const look = { isDark: true, isNarrow: true };
  const reader = await Reader.open(browser, `${broker.url}/#/pushes/billing`, look);
  await reader.reads(MARKUP);
  assert.equal(await reader.page.locator("main img").count(), 0);
  await reader.isUsable();
  await reader.shoot("push-dark-narrow");
  await reader.page.setViewportSize({ width: 1280, height: 800 });
  await reader.shoot("push-dark-wide");

  await reader.click(reader.link("invoices"));
  await reader.reads("failed (500)");
  await reader.click(reader.button("Pause billing"));
  await reader.reads("Paused push subscription billing.");
  assert.equal((await stored()).paused, true);
  await reader.click(reader.link("Push"));
  await reader.button("New push subscription").waitFor();
  await reader.button("Resume billing").waitFor();
  await reader.isUsable();
  await reader.shoot("pushes-dark-wide");
  await reader.click(reader.button("Resume billing"));
  await reader.reads("Resumed push subscription billing.");
  assert.equal((await stored()).paused, false);

  await reader.click(reader.link("billing"));
  await reader.click(reader.button("Delete"));
  await reader.reads("Messages stay in the queue invoices.");
  await reader.click(reader.button("Delete the subscription"));
  await reader.reads("There are no push subscriptions yet.");
  // The subscription's page may have polled between the deletion and its response.
  reader.tolerate(/^404 .*\/v1\/pushes\//);

  // Dial-back has no queue and no secret.
  await reader.click(reader.button("New push subscription"));
  await reader.page.getByLabel("Name", { exact: true }).fill("worker");
  await reader.page.getByLabel(/^URL/).fill(`tcp://${new URL(url).host}`);
  await reader.click(reader.button("Create the subscription"));
  await reader.click(reader.link("worker"));
  await reader.reads("Latest connection attempts");
  const actions = await reader.page.locator("main button").allTextContents();
  assert.deepEqual(actions, ["Edit", "Pause", "Delete"]);
  await reader.leave();
});
