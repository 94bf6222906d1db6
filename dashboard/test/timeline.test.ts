/** A job's page: failure details, the publish time, keys and MessagePack bodies. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { Browser, Locator } from "playwright-core";
import type { Confirmed, Message, MessageStatus } from "../src/types.ts";
import { startBroker, type Broker } from "./broker.ts";
import { openBrowser, Reader, type Look } from "./reader.ts";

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

const TRACE = `Traceback (most recent call last):
  File "/srv/shop/billing/gateway.py", line 88, in post
    return self.session.post(url, json=body, timeout=self.timeout).raise_for_status()
requests.exceptions.HTTPError: 402 Client Error: Payment Required

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/srv/shop/billing/jobs.py", line 31, in charge
    gateway.charge(order.card, order.total)
billing.CardDeclined: card declined`;

/** `{"order": 1234, "items": ["tea", "cup"]}` */
const ORDER = "82a56f72646572cd04d2a56974656d7392a3746561a3637570";

async function call<T>(method: string, path: string, body?: object): Promise<T> {
  const response =
    await fetch(`${broker.url}/v1/${path}`, { method, body: body ? JSON.stringify(body) : null });
  const text = await response.text();
  assert(response.ok, text);
  return JSON.parse(text || "null") as T;
}

/** Publishes a MessagePack body that is given in hexadecimal, and returns its ID. */
async function publish(queue: string, hex: string, more = {}): Promise<string> {
  const payload_base64 = Buffer.from(hex, "hex").toString("base64");
  const properties = { content_type: "application/msgpack", ...more };
  const messages = [{ to: `queue:${queue}`, payload_base64, properties }];
  const { outcomes } = await call<{ outcomes: [Confirmed] }>("POST", "publish", { messages });
  return outcomes[0].id;
}

/** Acks the next message, or nacks it if there is a reason. */
async function work(queue: string, text?: string, details?: object): Promise<void> {
  const { messages } =
    await call<{ messages: [Message] }>("POST", `queues/${queue}/claim?timeout=10s`);
  const ids = [messages[0].id];
  const reason = details ? `${text ?? ""}\u001e${JSON.stringify(details)}` : text;
  await call("POST", `queues/${queue}/settle`, reason ? { nack: ids, reason } : { ack: ids });
}

async function open(id: string, look?: Look): Promise<Reader> {
  const reader = await Reader.open(browser, broker.url, look);
  await reader.go(`#/messages/${encodeURIComponent(id)}`);
  return reader;
}

function card({ page }: Reader, name: string): Locator {
  return page.locator(".card", { has: page.getByRole("heading", { name, exact: true }) });
}

test("a failed job shows its last stack trace, and earlier ones on request", async () => {
  await call("PUT", "queues/charges", { max_attempts: 3 });
  const id = await publish("charges", ORDER);
  const stack = "TimeoutError: gateway timeout\n    at charge (/srv/shop/jobs.js:31:9)";
  await work("charges", "gateway timeout", { stack, host: "worker-1", duration_ms: 30_020 });
  await work("charges", "no details");
  await work("charges", "card declined", { stack: TRACE, host: "worker-2", duration_ms: 12 });
  for (const layout of ["light-wide", "light-narrow", "dark-wide", "dark-narrow"]) {
    const look = { isDark: layout.startsWith("dark"), isNarrow: layout.endsWith("narrow") };
    const reader = await open(id, look);
    await reader.reads("is a dead letter");
    const last = card(reader, "Last failed attempt");
    assert.equal(await last.locator("pre").innerText(), TRACE);
    assert.match(await last.locator("dl").innerText(), /Host\s+worker-2\s+Duration\s+12 ms/);
    const rows = reader.page.locator(".timeline li");
    assert.match(await rows.first().innerText(), /^\d+:\d\d:\d\d\s+Published$/);
    assert.match(await rows.nth(1).innerText(), /gateway timeout\s+Ran for 30.02 s on worker-1/);
    const earlier = rows.locator("pre");
    assert.equal(await earlier.isVisible(), false);
    await reader.click(rows.getByText("Stack trace"));
    assert.equal(await earlier.innerText(), stack);
    await reader.reads("A restart forgets failed attempts");
    await reader.isUsable();
    await reader.shoot(`failed-job-${layout}`);
    await reader.leave();
  }
});

test("HTML and scripts in a failure are shown as text", async () => {
  await call("PUT", "queues/markup", {});
  const id = await publish("markup", ORDER);
  const html = '</pre><script>window.ran = 1</script><img src="x" onerror="window.ran = 1">';
  const details = { stack: `${html}\n\u202Eat main`, host: html };
  await work("markup", html, { ...details, duration_ms: 0 });
  await work("markup", html, details);
  const reader = await open(id, { isNarrow: true });
  await reader.click(reader.page.getByText("Stack trace"));
  const traces = await reader.page.locator(".stack").allInnerTexts();
  assert.deepEqual(traces, Array(2).fill(`${html}\n\\u202Eat main`));
  await reader.reads(`Ran for 0 ms on ${html}`);
  assert.equal(await reader.page.locator("main script, main img").count(), 0);
  assert.equal(await reader.page.evaluate(() => "ran" in window), false);
  await reader.shoot("failed-job-markup");
  await reader.leave();
});

test("a stack trace of 100 KB is limited by the broker, and otherwise by the page", async () => {
  await call("PUT", "queues/deep", {});
  const id = await publish("deep", ORDER);
  const stack = `RangeError: ${"x".repeat(500)}\n${"    at recurse (a.js:1)\n".repeat(4200)}`;
  await work("deep", "too deep", { stack, host: "worker-1" });
  const reader = await open(id, { isNarrow: true });
  // The broker keeps only the reason if the details exceed 16 KiB.
  await reader.reads("Last failure: too deep");
  await work("deep", "too deep", { stack: stack.slice(0, 10_000), host: "worker-1" });
  await reader.refresh();
  await reader.page.locator(".timeline li").nth(2).waitFor();
  const trace = card(reader, "Last failed attempt").locator("pre");
  assert.equal(await trace.textContent(), `${stack.slice(0, 4093)}…`);

  await reader.page.route("**/v1/admin", async (route) => {
    const status = await (await route.fetch()).json() as MessageStatus;
    const failures = status.failures?.map((one) => ({ ...one, stack }));
    await route.fulfill({ json: { ...status, failures } });
  });
  await reader.refresh();
  await reader.reads("Only the first 4,096 characters are shown.");
  assert.equal(await trace.textContent(), stack.slice(0, 4096));
  assert(((await trace.boundingBox())?.height ?? Infinity) <= 420);
  await reader.isUsable();
  await reader.shoot("failed-job-long");
  await reader.page.unrouteAll({ behavior: "wait" });
  await reader.leave();
});

test("an old stack trace is not presented as the latest, or after a success", async () => {
  await call("PUT", "queues/flaky", {});
  const id = await publish("flaky", ORDER);
  await work("flaky", "card declined", { stack: TRACE });
  await work("flaky", "no details");
  const reader = await open(id);
  await card(reader, "Last failed attempt with details").getByText("CardDeclined").waitFor();
  await work("flaky");
  await reader.refresh();
  await reader.reads("The message was acknowledged.");
  assert.equal(await reader.page.locator(".stack").isVisible(), false);
  await reader.click(reader.page.getByText("Stack trace"));
  await reader.reads("CardDeclined");
  await reader.leave();
});

test("MessagePack bodies and results are decoded, within limits", async () => {
  for (const name of ["packed", "packed%2Fresults"]) await call("PUT", `queues/${name}`, {});
  const done = await publish("packed", ORDER);
  await work("packed");
  // The number 42 is also the valid text "*".
  await publish("packed/results", "2a", { correlation_id: done });
  const reader = await open(done);
  assert.equal(await card(reader, "Result").locator("pre").innerText(), "42");

  const show = async (hex: string, note: string) => {
    const id = await publish("packed", hex);
    await reader.go(`#/messages/${id}`);
    await reader.reads(`Message ${id}`);
    await reader.reads(note);
    return reader.page.locator("pre").innerText();
  };
  assert.deepEqual(JSON.parse(await show(ORDER, "Decoded from MessagePack")),
    { order: 1234, items: ["tea", "cup"] });
  assert.match(await show(ORDER.slice(0, -2), "not valid MessagePack"), /^82 a5 6f/);
  assert.match(await show(`${"91".repeat(50_000)}00`, "too deeply nested"), /^[[\s]+…$/);
  const long = `81a46e6f7465db00030d40${"c3a9".repeat(100_000)}`;
  assert.equal((await show(long, "too large")).length, 100_001);

  // Without the whole body, the page has only the broker's preview, which ends within a character.
  await reader.page.route("**/messages?*", (route) => route.fulfill({ json: { items: [] } }));
  assert.match(await show(long, "Only the first 1 KiB"), /^\{\n {2}"note": "é+…$/);
  await reader.shoot("messagepack-preview");
  await reader.page.unrouteAll({ behavior: "wait" });
  await reader.go("#/queues/packed/messages");
  await reader.reads('{ "order": 1234, "items": [ "tea", "cup" ] }');
  await reader.reads("(binary)");
  await reader.shoot("messagepack-list");
  await reader.leave();
});

test("a deduplication key leads to its job, also after the ack", async () => {
  await call("PUT", "queues/keyed", {});
  const id = await publish("keyed", ORDER, { dedup_key: "Order/7?a" });
  const reader = await open("key:Order/7?a");
  await reader.reads(`Message ${id}`);
  await work("keyed");
  await reader.page.getByLabel("Find a message").fill("key:Order/7?a");
  await reader.page.keyboard.press("Enter");
  await reader.reads("Order/7?a is a deduplication key. The message was acknowledged.");
  await reader.click(reader.link("View its timeline"));
  await reader.reads("Acknowledged in keyed");
  await reader.go(`#/messages/${encodeURIComponent("key:Order/7?b")}`);
  await reader.reads("The broker has no record of this key.");

  for (const queue of ["first", "second"]) {
    await call("PUT", `queues/${queue}`, {});
    await publish(queue, ORDER, { dedup_key: "shared" });
  }
  await reader.go("#/messages/key:shared");
  await reader.reads(/^Several destinations .* select one of the results\.$/);
  await reader.click(reader.link("Search for this key"));
  await reader.reads("Search complete. 2 matches");
  reader.forgive(/^409 /);
  await reader.leave();
});
