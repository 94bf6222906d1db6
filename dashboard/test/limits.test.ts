/** Pages tell the truth when permissions, a cut-off list or JavaScript's numbers limit them. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { startBroker, type Broker } from "./broker.ts";
import { Client } from "./client.ts";
import { openBrowser, Reader } from "./reader.ts";

const BIG = "9007199254740993";

let broker: Broker;
let browser: Browser;
let client: Client;

/** Sends a request as the administrator. Bodies are text, so that their numbers stay exact. */
async function call(method: string, path: string, body?: string): Promise<string> {
  const headers = { Authorization: `Basic ${btoa("admin:secret")}` };
  const response = await fetch(`${broker.url}/v1/${path}`, { method, headers, body: body ?? null });
  const text = await response.text();
  assert(response.ok, text);
  return text;
}

before(async () => {
  const program = process.env.COURANT_BIN ?? "";
  const hash = execFileSync(program, ["user", "hash"], { input: "secret" }).toString().trim();
  const users = ["admin", "monitor", "shop", "team"].map((name) =>
    `[[users]]\nname = "${name}"\npassword_hash = "${hash}"\nroles = ["${name}"]\n`);
  const roles = [["shop", "/", "shop.#"], ["team", "team", "#"]].map(([name, namespace, names]) =>
    `[[roles]]\nname = "${name}"\nnamespace = "${namespace}"\ninspect = ["${names}"]\n`);
  broker = await startBroker([...users, ...roles].join("\n"));
  browser = await openBrowser();
  client = await Client.open(broker.native,
    { user: "admin", password: "secret", client_id: "worker" });
  await call("PUT", "namespaces/team");
  await call("PUT", "queues/plans?namespace=team", "{}");
  for (let n = 0; n < 12; n++) {
    await call("PUT", `queues/idle${n}`, "{}");
    // The same ten queues are the first to be stuck and the longest, in every sample.
    const messages = Array(n < 10 ? 2 : 1).fill({ to: `queue:idle${n}`, payload: "x" });
    await call("POST", "publish", JSON.stringify({ messages }));
  }
  await call("PUT", "queues/work", '{"max_attempts": 1}');
  const properties = `{"priority": 3, "headers": {"big": ${BIG}, "float": 1.0}}`;
  await call("POST", "publish",
    `{"messages": [{"to": "queue:work", "payload": "job", "properties": ${properties}}]}`);
  const id = /"id":\s*("[^"]+")/.exec(await call("POST", "queues/work/claim"))?.[1] ?? "";
  await call("POST", "queues/work/settle", `{"reject": [${id}]}`);
});

after(async () => {
  client.close();
  await browser.close();
  await broker.stop();
});

async function logIn(user: string, hash = ""): Promise<Reader> {
  const reader = await Reader.open(browser, `${broker.url}/${hash}`);
  await reader.page.getByLabel("User").fill(user);
  await reader.page.getByLabel("Password").fill("secret");
  await reader.click(reader.button("Log in"));
  await reader.button("Log out").waitFor();
  reader.forgive(/^401 /);
  return reader;
}

test("a user who may not list connections is not told that there are none", async () => {
  const reader = await logIn("shop", "#/connections");
  await reader.reads("Listing connections requires the inspect permission");
  await reader.click(reader.link("Queues"));
  await reader.reads("There are no queues that you have permission to inspect.");
  await reader.leave();
});

test("header bindings show their exact values and types, and can be removed", async () => {
  await call("PUT", "exchanges/sorter", '{"type": "headers"}');
  const values = [BIG, "1", "1.5", '"1"'];
  for (const value of values) {
    const rule = `{"headers": {"a": ${value}}}`;
    await call("POST", "bind", `{"from": "exchange:sorter", "to": "queue:work", "rule": ${rule}}`);
  }
  const reader = await logIn("admin", "#/exchanges/sorter");
  for (const value of values) {
    const unbind = reader.button(`Unbind work (a=${value})`);
    await reader.click(unbind);
    await reader.click(reader.button("Unbind"));
    await unbind.waitFor({ state: "detached" });
  }
  assert.doesNotMatch(await call("GET", "bindings"), /sorter/);
  await reader.leave();
});

test("a user who may not read dead letters is told how many there are", async () => {
  const reader = await logIn("monitor", "#/dead-letters");
  await reader.reads(/queues hold 1 message\. Listing dead letters requires the consume/);
  assert.equal(await reader.page.getByText("There are no dead letters").count(), 0);
  assert.equal(await reader.page.getByLabel("Find a message").count(), 0);
  await reader.shoot("dead-letters-unreadable");
  await reader.leave();
});

test("an edited dead letter keeps its exact numbers and its priority", async () => {
  const reader = await logIn("admin", "#/dead-letters");
  await reader.click(reader.link("Rejected by a consumer"));
  await reader.click(reader.button("job"));
  await reader.reads(BIG);
  await reader.shoot("dead-letter-exact");
  await reader.click(reader.button("Edit and redrive"));
  await reader.click(reader.page.getByRole("dialog").getByRole("button", { name: "Redrive" }));
  await reader.reads("No dead letters are left in this group.");
  await reader.button("Redrive all").waitFor({ state: "detached" });
  const queued = await call("GET", "queues/work/messages");
  for (const part of [`"big":${BIG}`, '"float":1.0', '"priority":3']) {
    assert(queued.includes(part), queued);
  }
  await reader.leave();
});

test("an exclusive queue leads to its connection instead of offering Delete", async () => {
  await client.send("DECLARE queue:mine exclusive:yes durable:no");
  const reader = await logIn("admin", "#/queues/mine");
  await reader.reads("To delete the queue, close that connection.");
  assert.equal(await reader.button("Delete").count(), 0);
  await reader.shoot("queue-exclusive");
  await reader.click(reader.link(/^connection /));
  await reader.button("Close worker").waitFor();
  await reader.shoot("connections-owner");
  await reader.page.goto(`${broker.url}/#/queues/nope`);
  await reader.reads(/^Queue .*nope.* does not exist\. Check the name, or create the queue/);
  reader.forgive(/^404 .*nope/);
  await reader.leave();
});

test("a closed WebSocket is told that an administrator closed it", async (t) => {
  const open = await startBroker();
  t.after(open.stop);
  const reader = await Reader.open(browser, `${open.url}/#/connections?search=WebSocket`);
  const other = await browser.newPage();
  t.after(() => other.close());
  await other.goto(`${open.url}/docs`);
  const closed = other.evaluate((url) => new Promise<string>((done) => {
    new WebSocket(url).onclose = ({ code, reason }) => { done(`${code} ${reason}`); };
  }), `${open.url.replace("http", "ws")}/v1/ws`);
  await reader.click(reader.button(/^Close connection/));
  await reader.click(reader.button("Close the connection"));
  assert.equal(await closed, "1001 an administrator closed the connection");
  await reader.leave();
});

test("more bindings than one response holds are routed, paged and searched", async () => {
  await client.send("DECLARE queue:sink");
  await client.send("DECLARE exchange:many kind:direct");
  await client.send("DECLARE exchange:small kind:direct");
  await client.send("BIND exchange:small queue:sink key:only");
  await Promise.all(Array.from({ length: 1010 }, (_, index) =>
    client.send(`BIND exchange:many queue:sink key:k${index}`)));
  const reader = await logIn("admin", "#/routing");
  const { page } = reader;
  const exchange = page.getByRole("combobox", { name: "Exchange" });
  await reader.reads("Enter a routing key");
  await reader.reads("too many bindings to draw");
  assert.doesNotMatch(await page.locator("main").innerText(), /unroutable|no bindings/);
  await reader.shoot("routing-many");
  await page.getByLabel("Routing key").fill("k999");
  await reader.reads("routed to 1 queue");
  await exchange.selectOption("small");
  await reader.reads("The message is unroutable.");
  await page.locator("svg").getByText("only").waitFor();

  await page.goto(`${broker.url}/#/exchanges/many`);
  await reader.click(reader.button("Next"));
  await reader.reads("51–100 of 1,010");
  assert.equal(await page.getByRole("rowheader").count(), 50);
  await page.getByLabel("Search outgoing bindings").fill("K99");
  await reader.reads("1–11 of 11");
  await reader.button("Unbind sink (k999)").waitFor();
  await reader.shoot("exchange-many");
  await reader.leave();
});

// The remaining tests need the broker's first samples, which it takes while the others run.
test("a user without access to the default namespace lands in their own", async () => {
  const reader = await logIn("team");
  await reader.click(reader.link("Queues"));
  await reader.link("plans").waitFor();
  assert.match(reader.page.url(), /namespace=team/);
  await reader.leave();

  // A link to another namespace is an error, with a way out.
  const lost = await logIn("team", "#/queues?namespace=%2F");
  await lost.reads(/has no permission/);
  await lost.click(lost.link("Go to the overview"));
  await lost.reads("Longest queues");
  lost.forgive(/^403 .*me/);
  await lost.leave();
});

test("the overview groups and mutes stuck queues, and says that the list is cut off", async () => {
  const reader = await logIn("admin");
  await reader.page.getByText("At least 10 queues are stuck").waitFor({ timeout: 40_000 });
  await reader.click(reader.page.getByText(/^10 queues: .* has no consumers/));
  await reader.click(reader.button(/^Mute idle/));
  await reader.reads("At least 9 queues are stuck");
  await reader.isUsable();
  await reader.shoot("overview-many-stuck");
  await reader.click(reader.button("Mute 9 queues"));
  await reader.page.reload();
  await reader.reads("10 stuck queues are muted in this browser.");
  await reader.reads("so others may be stuck too");
  // A muted queue returns if it is stuck for another reason.
  await call("PATCH", "queues/idle0", '{"paused": true}');
  await reader.page.reload();
  await reader.button("Mute idle0").waitFor();
  await reader.click(reader.button("Unmute all"));
  await reader.reads("At least 10 queues are stuck");
  await reader.shoot("overview-grouped");
  await reader.click(reader.link("All queues by length"));
  await reader.click(reader.link("idle9"));
  await reader.click(reader.button("Publish"));
  await reader.shoot("publish-properties");
  await reader.leave();
});
