/** The API reference at /docs: reading it, and sending requests from it. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";
import type { Browser, Locator } from "playwright-core";
import { startBroker, type Broker } from "./broker.ts";
import { startProxy } from "./proxy.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let browser: Browser;

before(async () => {
  [broker, browser] = await Promise.all([startBroker(), openBrowser()]);
});

after(async () => {
  await browser.close();
  await broker.stop();
});

function field(reader: Reader, label: string): Locator {
  return reader.page.locator(".try").getByLabel(new RegExp(`^${label}`)).first();
}

function block(reader: Reader, name: string): Locator {
  return reader.page.getByRole("group", { name, exact: true });
}

async function show(reader: Reader, id: string): Promise<void> {
  await reader.page.evaluate((id) => { location.hash = id; }, id);
  await reader.page.locator(`nav a[href="#${id}"][aria-current]`).waitFor({ state: "attached" });
  await reader.page.locator("h1:focus").waitFor();
}

async function hasStatus(reader: Reader, status: RegExp): Promise<void> {
  await reader.page.getByRole("status").filter({ hasText: status }).waitFor();
}

async function send(reader: Reader, status: number): Promise<void> {
  await reader.button(/^Send \w+ request$/).click();
  await hasStatus(reader, new RegExp(`^${status} .* ms$`));
}

test("every operation has its own page, and each example body is valid", async () => {
  const reader = await Reader.open(browser, `${broker.url}/docs`);
  await reader.reads("/v1/publish");
  const ids = await reader.page.locator(".index a").evaluateAll((links) =>
    links.map((link) => (link as HTMLAnchorElement).hash.slice(1)));
  const document = await (await fetch(`${broker.url}/openapi.json`)).text();
  assert.equal(new Set(ids).size, document.match(/"operationId"/g)?.length);
  for (const id of ids) {
    await show(reader, id);
    assert.doesNotMatch(await reader.page.locator("main").innerText(), /`|undefined|\[object/, id);
    if (await field(reader, "Body").count() === 0) continue;
    const [method = "", path = ""] = await reader.page.locator(".route > *").allInnerTexts();
    const url = broker.url + path.replaceAll(/\{\w+\}/g, "example");
    const response = await fetch(url, { method, body: await field(reader, "Body").inputValue() });
    assert.notEqual(response.status, 400, `${id}: ${await response.text()}`);
  }
  await reader.leave();
});

test("the filter and the links work with the keyboard", async () => {
  const reader = await Reader.open(browser, `${broker.url}/docs#tag/dead%20letters`);
  const { page } = reader;
  await page.getByRole("heading", { name: "Dead letters", level: 1 }).waitFor();
  await page.getByRole("searchbox").fill("no such thing");
  await reader.reads("No operations match.");
  await page.getByRole("searchbox").fill("DELETE purge");
  await page.locator('nav a[href="#purge"]').waitFor();
  for (const key of ["Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  await page.locator("h1:focus", { hasText: "Purge a queue" }).waitFor();
  await page.reload();
  await page.getByRole("heading", { name: "Purge a queue" }).waitFor();
  await reader.leave();
});

test("requests work behind a proxy, and the curl command sends the same request", async (t) => {
  const proxy = await startProxy({ "/mq/": broker.url });
  t.after(proxy.stop);
  const reader = await Reader.open(browser, `${proxy.url}/mq/docs#make_queue`);
  const name = "it's a/../<b>queue</b>";
  const payload = "@file '\"$HOME\" `id` \\ <img src=x>\n\u202Eé";
  await field(reader, "queue").fill(name);
  await send(reader, 204);
  await show(reader, "to_queue");
  await field(reader, "Headers").fill("Host: example");
  await reader.reads("Browsers do not let a page set the header Host.");
  await field(reader, "Headers").fill("Courant-Header-Note: it's $5 €");
  await field(reader, "Body").fill(payload);
  await send(reader, 200);
  const command = await block(reader, "curl command").innerText();
  assert.match(command, /\/mq\/v1\/queues\//);
  // The proxy runs in this process, so the blocking command has to go to the broker directly.
  execFileSync("bash", ["-c", `${command.replace(`${proxy.url}/mq`, broker.url)} -sf`]);
  await show(reader, "claim_some");
  await field(reader, "max").fill("5");
  await send(reader, 200);
  const { messages } = JSON.parse(await block(reader, "Response body").innerText()) as {
    messages: { payload: string; headers: unknown }[];
  };
  const expected = [payload, { note: "it's $5 €" }];
  assert.deepEqual(messages.map((it) => [it.payload, it.headers]), [expected, expected]);
  assert.equal(await reader.page.locator("main :is(img, b)").count(), 0);
  await reader.page.getByText("Response headers").click();
  assert.match(await block(reader, "Response headers").innerText(), /application\/json/);
  await reader.leave();
});

test("Enter in a field sends a GET request, but never a DELETE request", async () => {
  await fetch(`${broker.url}/v1/queues/doomed`, { method: "PUT", body: "{}" });
  const reader = await Reader.open(browser, `${broker.url}/docs#delete_queue`);
  await field(reader, "queue").fill("doomed");
  await field(reader, "queue").press("Enter");
  await show(reader, "queue");
  await field(reader, "queue").press("Enter");
  await hasStatus(reader, /^200/);
  await show(reader, "delete_queue");
  await send(reader, 204);
  assert.equal((await fetch(`${broker.url}/v1/queues/doomed`)).status, 404);
  await reader.leave();
});

test("a stream shows its events, and ends on Cancel or on leaving its page", async () => {
  await fetch(`${broker.url}/v1/topics/news`, { method: "PUT" });
  const reader = await Reader.open(browser, `${broker.url}/docs#of_topic`);
  await field(reader, "topic").fill("news");
  for (const end of [() => reader.button("Cancel").click(), () => show(reader, "queue")]) {
    await reader.button("Send GET request").click();
    await hasStatus(reader, /^200.*Receiving/);
    await fetch(`${broker.url}/v1/topics/news/messages`, { method: "POST", body: "extra" });
    await block(reader, "Response body").filter({ hasText: '"payload":"extra"' }).waitFor();
    await Promise.all([reader.page.waitForEvent("requestfailed"), end()]);
  }
  await reader.leave();
});

test("requests use a password or the dashboard's login, which curl never shows", async (t) => {
  const program = process.env.COURANT_BIN ?? "";
  const hash = execFileSync(program, ["user", "hash"], { input: "sécret" }).toString().trim();
  const locked = await startBroker(`
    users = [{ name = "ann", password_hash = "${hash}", roles = ["look"] }]
    roles = [{ name = "look", inspect = ["#"] }]`);
  t.after(locked.stop);
  const reader = await Reader.open(browser, `${locked.url}/docs#me`);
  const { page } = reader;
  await send(reader, 401);
  await field(reader, "Authentication").selectOption("password");
  await field(reader, "User").fill("ann");
  await field(reader, "Password").fill("sécret");
  await send(reader, 200);
  assert.match(await block(reader, "curl command").innerText(), /-u ann$/);
  await page.goto(locked.url);
  await page.locator("[autocomplete=username]").fill("ann");
  await page.locator("[type=password]").fill("sécret");
  await page.keyboard.press("Enter");
  await page.getByRole("navigation").first().waitFor();
  await page.goto(`${locked.url}/docs#me`);
  await send(reader, 200);
  assert.match(await block(reader, "Response body").innerText(), /"ann"/);
  reader.forgive(/^401/);
  await reader.leave();
});

const LOOKS = { light: {}, dark: { isDark: true }, narrow: { isNarrow: true } };
for (const [name, look] of Object.entries(LOOKS)) {
  test(`the ${name} layout is accessible and fits the window`, async () => {
    const reader = await Reader.open(browser, `${broker.url}/docs`, look);
    const check = async (page: string) => {
      await reader.isUsable();
      assert(await reader.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
      await reader.shoot(`docs-${page}-${name}`);
    };
    await reader.reads("/v1/publish");
    await check("index");
    await show(reader, "many");
    await send(reader, 200);
    await reader.page.getByText("Fields of messages").click();
    await check("operation");
    await reader.leave();
  });
}
