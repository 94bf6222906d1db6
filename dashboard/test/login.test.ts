/** Logging in, and hiding the actions that a user may not perform. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";
import type { Browser, Route } from "playwright-core";
import { startBroker, type Broker } from "./broker.ts";
import { Client, escaped } from "./client.ts";
import { startProxy } from "./proxy.ts";
import { openBrowser, Reader } from "./reader.ts";

let broker: Broker;
let browser: Browser;

before(async () => {
  const program = process.env.COURANT_BIN ?? "";
  const hash = execFileSync(program, ["user", "hash"], { input: "secret" }).toString().trim();
  const all = ["publish", "consume", "configure", "inspect"].map((what) => `${what} = ["#"]`);
  broker = await startBroker(`
[[users]]
name = "ann"
password_hash = "${hash}"
roles = ["all"]

[[users]]
name = "bob"
password_hash = "${hash}"
roles = ["look"]

[[users]]
name = "eve"
password_hash = "${hash}"
roles = ["team"]

[[roles]]
name = "team"
inspect = ["#"]
configure = ["team.#"]

[[roles]]
name = "all"
${all.join("\n")}

[[roles]]
name = "look"
inspect = ["orders.#"]
`);
  browser = await openBrowser();
  const client = await Client.open(broker.native, { user: "ann", password: "secret" });
  await client.send("DECLARE queue:orders.eu");
  await client.send("DECLARE queue:secret");
  await client.send("DECLARE exchange:orders.events kind:fanout");
  await client.send("BIND exchange:orders.events queue:orders.eu");
  for (const name of ["orders.daily", "secret.daily"]) {
    await client.send(`DECLARE schedule:${name} cron:${escaped("0 0 * * *")} to:queue:orders.eu`);
  }
  client.close();
});

after(async () => {
  await browser.close();
  await broker.stop();
});

async function logIn(user: string, password: string): Promise<Reader> {
  const reader = await Reader.open(browser, broker.url);
  await reader.page.getByLabel("User").fill(user);
  await reader.page.getByLabel("Password").fill(password);
  await reader.click(reader.button("Log in"));
  return reader;
}

/** Closes the page, ignoring the 401 responses from before the login. */
async function leave(reader: Reader): Promise<void> {
  reader.errors = reader.errors.filter((text) => !text.startsWith("401 "));
  await reader.leave();
}

test("a wrong password is rejected with a message, and the right one is accepted", async () => {
  const reader = await logIn("ann", "wrong");
  await reader.reads(/Invalid user name, password, token or certificate/);
  await reader.isUsable();
  await reader.shoot("login");
  await reader.page.getByLabel("Password").fill("secret");
  await reader.click(reader.button("Log in"));
  await reader.reads("Longest queues");
  await reader.click(reader.link("Users"));
  await reader.reads("bob");
  assert.doesNotMatch(await reader.page.content(), /argon2/);
  await reader.page.reload();
  await reader.reads("bob");
  await reader.click(reader.button("Log out"));
  await reader.reads("Log in to Courant");
  await reader.page.reload();
  await reader.reads("Log in to Courant");
  await leave(reader);
});

test("the late rejection of a wrong password does not undo a later login", async () => {
  const reader = await Reader.open(browser, broker.url);
  const { page } = reader;
  await page.getByLabel("User").fill("ann");
  await page.getByLabel("Password").fill("wrong");
  const held: Route[] = [];
  const wrong = `Basic ${btoa("ann:wrong")}`;
  await page.route("**/v1/me*", async (route) => {
    if (route.request().headers().authorization === wrong) held.push(route);
    else await route.continue();
  });
  await reader.button("Log in").click();
  await page.getByLabel("Password").fill("secret");
  await reader.button("Log in").click();
  await reader.reads("Longest queues");
  assert.equal(held.length, 1);
  const rejected = page.waitForResponse((response) => response.status() === 401);
  await held[0]?.continue();
  await rejected;
  await reader.click(reader.link("Users"));
  await reader.reads("bob");
  await leave(reader);
});

test("each row of figures on the overview is labeled with its scope", async () => {
  const scopes = {
    ann: "Publish rate in all namespaces, other rates in this namespace",
    bob: "Rates in this namespace",
  };
  for (const [user, rates] of Object.entries(scopes)) {
    const reader = await logIn(user, "secret");
    await reader.reads("Longest queues");
    const rows = await reader.page.locator(".figures").evaluateAll((all) => all.map((row) =>
      [row.previousElementSibling?.textContent, row.querySelector("dt")?.innerText]));
    assert.deepEqual(rows, [[rates, "Publish rate"], ["Messages in this namespace", "Ready"]]);
    if (user === "ann") {
      await reader.reads("Messages per second in all namespaces");
      await reader.reads("Queued messages in all namespaces");
    }
    await reader.shoot(`overview-scopes-${user}`);
    await leave(reader);
  }
});

test("a user who may only inspect some names sees those, and no actions", async () => {
  const reader = await logIn("bob", "secret");
  await reader.click(reader.link("Queues"));
  await reader.click(reader.link("orders.eu"));
  await reader.reads("orders.events");
  for (const name of ["Publish", "Pause", "Purge", "Rewind", "Delete", "Add binding", /Unbind/]) {
    assert.equal(await reader.button(name).count(), 0, String(name));
  }
  assert.equal(await reader.link("Messages").count(), 0);
  await reader.click(reader.link("Settings"));
  assert(await reader.page.getByLabel("Maximum length").isDisabled());
  await reader.click(reader.link("Policies"));
  await reader.page.getByRole("alert").waitFor();
  reader.forgive(/^403 .*policies/);
  assert.equal(await reader.button("New policy").count(), 0);
  await reader.click(reader.link("Queues"));
  await reader.reads("1 queue");
  assert.equal(await reader.button("New queue").count(), 0);
  await reader.click(reader.link("Exchanges"));
  await reader.reads("1 exchange");
  assert.equal(await reader.button("New exchange").count(), 0);
  await reader.click(reader.link("orders.events"));
  await reader.link("orders.eu").waitFor();
  assert.equal(await reader.page.locator("main button").count(), 0);
  await reader.click(reader.link("Schedules"));
  await reader.page.locator(".calendar").getByText("orders.daily").first().waitFor();
  await reader.isUsable();
  assert.equal(await reader.page.getByText("secret.daily").count(), 0);
  assert.deepEqual(await reader.page.locator("main button").allTextContents(),
    ["Previous", "Next", "Month", "Week"]);
  await reader.click(reader.link("Overview"));
  await reader.reads("Longest queues");
  await reader.shoot("overview-restricted");
  await leave(reader);
});

test("configuring some names allows neither closing connections nor changing others", async (t) => {
  const client = await Client.open(broker.native,
    { user: "ann", password: "secret", client_id: "worker" });
  t.after(() => { client.close(); });
  const reader = await logIn("eve", "secret");
  await reader.click(reader.link("Connections"));
  await reader.reads("worker");
  assert.equal(await reader.button("Close worker").count(), 0);
  await reader.click(reader.link("Exchanges"));
  await reader.button("New exchange").waitFor();
  await reader.click(reader.link("orders.events"));
  await reader.link("orders.eu").waitFor();
  assert.equal(await reader.page.locator("main button").count(), 0);
  await leave(reader);
});

test("a login is not sent to a broker under another base path", async (t) => {
  const proxy = await startProxy({ "/one/": broker.url, "/two/": broker.url });
  t.after(proxy.stop);
  const reader = await Reader.open(browser, `${proxy.url}/one/`);
  const { page } = reader;
  await page.getByLabel("User").fill("ann");
  await page.getByLabel("Password").fill("secret");
  await reader.click(reader.button("Log in"));
  await reader.reads("Longest queues");
  const sent = page.waitForRequest(`${proxy.url}/two/v1/me?any_namespace=true`);
  await page.goto(`${proxy.url}/two/`);
  assert.equal((await sent).headers().authorization, undefined);
  // Without a login, the broker answers 401 and the page asks for one.
  await page.getByLabel("Password").waitFor();
  reader.errors = reader.errors.filter((text) => !text.startsWith("401 "));
  await leave(reader);
});
