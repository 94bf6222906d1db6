/** Managing users, tokens and roles. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, before, test } from "node:test";
import type { Browser, Locator } from "playwright-core";
import { startBroker, type Broker } from "./broker.ts";
import { Client } from "./client.ts";
import { openBrowser, Reader, type Look } from "./reader.ts";

const EVIL = "<img src=x onerror=alert(1)>/..";

let broker: Broker;
let browser: Browser;

before(async () => {
  const program = process.env.COURANT_BIN ?? "";
  const hash = execFileSync(program, ["user", "hash"], { input: "secret" }).toString().trim();
  broker = await startBroker(`
    users = [
      { name = "ann", password_hash = "${hash}", roles = ["admin"] },
      { name = "bob", password_hash = "${hash}", roles = ["monitor"] },
    ]
    roles = [{ name = "billing", consume = ["invoices.#"] }]`);
  browser = await openBrowser();
});

after(async () => {
  await browser.close();
  await broker.stop();
});

function call(path: string, body?: object, login = "ann:secret"): Promise<Response> {
  const headers = { Authorization: `Basic ${btoa(login)}`, "Content-Type": "application/json" };
  const post = body && { method: "POST", body: JSON.stringify(body) };
  return fetch(`${broker.url}/v1/${path}`, { headers, ...post });
}

async function logIn(user: string, look: Look = {}): Promise<Reader> {
  const reader = await Reader.open(browser, broker.url, look);
  await reader.page.getByLabel("Username").fill(user);
  await reader.page.getByLabel("Password").fill("secret");
  await reader.click(reader.button("Log in"));
  await reader.reads("Longest queues");
  reader.forgive(/^401 /);
  await reader.go("#/users");
  return reader;
}

function field(reader: Reader, label: string): Locator {
  return reader.page.getByRole("dialog").getByLabel(new RegExp(`^${label}(?!space)`));
}

async function check(reader: Reader, name: string): Promise<void> {
  await reader.isUsable();
  await reader.shoot(name);
}

/** Creates a token on a user's page, and returns what the Copy button has copied. */
async function createToken(reader: Reader, name: string, lifetime: string): Promise<string> {
  await reader.click(reader.button("New token"));
  await field(reader, "Name").fill(name);
  await field(reader, "Expires after").fill(lifetime);
  await reader.shoot("token-new");
  await reader.click(reader.button("Create the token"));
  const token = await reader.copy("Copy the token");
  await reader.shoot("token-created");
  await reader.click(reader.button("Done"));
  await reader.page.locator("dialog").waitFor({ state: "detached" });
  const kept = await reader.page.evaluate(() => JSON.stringify([sessionStorage, localStorage]));
  assert(!(kept + await reader.page.content()).includes(token));
  return token;
}

test("a worker gets a role and a user, and its token is rotated without downtime", async (t) => {
  const reader = await logIn("ann");
  await reader.page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await reader.click(reader.link("Roles"));
  await reader.click(reader.button("New role"));
  await field(reader, "Name").fill("workers");
  await field(reader, "Consume").fill("jobs.#");
  await field(reader, "Configure").fill(" jobs.# \n\nresults");
  await check(reader, "role-new");
  await reader.click(reader.button("Create the role"));
  await reader.reads("Configure: jobs.#, results");
  await reader.click(reader.link("Users"));
  await reader.click(reader.button("New user"));
  await field(reader, "Name").fill("worker");
  await field(reader, "workers").check();
  await check(reader, "user-new");
  await reader.click(reader.button("Create the user"));
  const first = await createToken(reader, "first", "");
  const old = await Client.open(broker.native, { user: "worker", password: first });
  t.after(() => { old.close(); });
  const second = await createToken(reader, "second", "90 d");
  const fresh = await Client.open(broker.native, { token: second });
  t.after(() => { fresh.close(); });
  await old.send("DECLARE queue:jobs.a");
  await check(reader, "user");
  await reader.click(reader.button("Revoke first"));
  await reader.click(reader.button("Revoke the token"));
  await reader.button("Revoke first").waitFor({ state: "detached" });
  assert.equal((await call("me", undefined, `worker:${first}`)).status, 401);
  await fresh.send("DECLARE queue:jobs.b");

  await reader.click(reader.link("workers"));
  await reader.click(reader.button("Edit workers"));
  await field(reader, "Configure").fill("other");
  await reader.click(reader.button("Save"));
  await reader.reads("Configure: other");
  await reader.reads("Consume: jobs.#");
  await assert.rejects(fresh.send("DECLARE queue:jobs.c"), /ERR/);
  await reader.click(reader.button("Delete workers"));
  await reader.click(reader.button("Delete the role"));
  await reader.reads(/user "worker" has it/);
  reader.forgive(/^409 /);
  await reader.leave();
});

test("a user with markup in the name is edited, disabled and deleted", async () => {
  const reader = await logIn("ann", { isDark: true, isNarrow: true });
  const status = async (password: string) =>
    (await call("me", undefined, `${EVIL}:${password}`)).status;
  await call("admin", { op: "set_role", name: EVIL, inspect: ["#"] });
  await reader.click(reader.button("New user"));
  await field(reader, "Name").fill("bob");
  await reader.click(reader.button("Create the user"));
  await reader.reads('Cannot create user "bob": it already exists.');
  await field(reader, "Name").fill(EVIL);
  await field(reader, "Password").fill("one");
  await field(reader, "<img").check();
  await reader.click(reader.button("Create the user"));
  await reader.click(reader.button("Edit"));
  assert.equal(await status("one"), 200);
  await field(reader, "New password").fill("two");
  await field(reader, "<img").uncheck();
  await field(reader, "monitor").check();
  await check(reader, "user-edit-narrow");
  await reader.click(reader.button("Save"));
  await reader.link("monitor").waitFor();
  await reader.click(reader.button("Disable"));
  await reader.click(reader.button("Disable the user"));
  await reader.button("Enable").waitFor();
  assert.equal(await status("two"), 401);
  await check(reader, "user-narrow");
  await reader.go("#/users");
  await reader.link(EVIL).waitFor();
  await check(reader, "users-narrow");
  await reader.click(reader.link(EVIL));
  await reader.click(reader.button("Enable"));
  await reader.click(reader.button("Edit"));
  await reader.button("Disable").waitFor();
  assert.equal(await status("two"), 200);
  await field(reader, "Remove the password").check();
  await reader.click(reader.button("Save"));
  await reader.page.getByText("None", { exact: true }).waitFor();
  await reader.click(reader.button("Delete"));
  await reader.click(reader.button("Delete the user"));
  await reader.link("bob").waitFor();
  assert.equal(await reader.link(EVIL).count(), 0);
  // The user's page may have polled between the deletion and its response.
  reader.tolerate(/^404 .*\/v1\/users\//);
  await reader.click(reader.link("Roles"));
  await reader.button(`Delete ${EVIL}`).waitFor();
  await check(reader, "roles-narrow");
  assert.equal(await reader.page.locator("main img").count(), 0);
  await reader.click(reader.button(`Delete ${EVIL}`));
  await reader.click(reader.button("Delete the role"));
  await reader.button(`Delete ${EVIL}`).waitFor({ state: "detached" });
  await reader.leave();
});

test("the configuration's users and roles are read-only, as is all for a monitor", async () => {
  await call("admin", { op: "set_user", name: "carl" });
  const admin = await logIn("ann");
  await admin.click(admin.link("bob"));
  await admin.reads(/read-only, because the configuration file/);
  assert.equal(await admin.page.locator("main button").count(), 0);
  await admin.go("#/users?show=roles");
  await admin.reads("Read-only: defined in the configuration file");
  assert.equal(await admin.button(/^(Edit|Delete) (admin|billing)$/).count(), 0);
  await admin.shoot("roles");
  await admin.leave();
  const monitor = await logIn("bob");
  for (const [hash, text] of Object.entries({
    "#/users": "carl", "#/users/carl": "no tokens", "#/users?show=roles": "billing",
  })) {
    await monitor.go(hash);
    await monitor.reads(text);
    assert.equal(await monitor.page.locator("main button").count(), 0, hash);
  }
  await monitor.leave();
});

test("long lists are paged, and start at a typed name", async () => {
  const named = (prefix: string, length: number) =>
    Array.from({ length }, (_, index) => ({ name: prefix + String(index).padStart(4, "0") }));
  const body = { op: "import_users", users: named("d", 2000), roles: named("r", 100) };
  assert((await call("admin", body)).ok);
  const reader = await logIn("ann");
  const names = reader.page.getByRole("rowheader");
  await reader.link("d0000").waitFor();
  assert.equal(await names.count(), 50);
  await reader.shoot("users");
  await reader.page.getByLabel("Jump to a user").fill("d1500");
  await reader.link("d1549").waitFor();
  assert.equal(await names.first().innerText(), "d1500");
  await reader.click(reader.button("Next"));
  await reader.link("d1550").waitFor();
  await reader.click(reader.button("Previous"));
  await reader.click(reader.link("d1500"));
  await reader.click(reader.button("Edit"));
  await field(reader, "admin").check();
  await field(reader, "Find a role").fill("r009");
  await field(reader, "r0099").check();
  await reader.shoot("user-edit");
  await reader.click(reader.button("Save"));
  await reader.reads("admin, r0099");
  await reader.leave();
});

test("the work of an owner is listed before the user is disabled or deleted", async () => {
  const request = { op: "set_schedule", name: "nightly", cron: "@yearly", to: "queue:q" };
  assert.ok((await call("admin", { op: "declare_namespace", name: "shop" })).ok);
  for (const operation of [
    { op: "set_user", name: "owner", roles: ["admin"] },
    { op: "declare_queue", name: "q" },
    { op: "with_owner", owner: "owner", request },
  ]) assert.ok((await call("admin?namespace=shop", operation)).ok, operation.op);
  const reader = await logIn("ann");
  await reader.go("#/users/owner");
  for (const action of ["Disable", "Delete"]) {
    await reader.click(reader.button(action));
    await reader.page.getByText("Schedule nightly in namespace shop").waitFor();
    await reader.click(reader.button("Cancel"));
  }
  await reader.leave();
});
