/** Single sign-on through a real identity provider. */
import assert from "node:assert/strict";
import { after, before, describe, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { startBroker } from "./broker.ts";
import { IdentityProvider } from "./provider.ts";
import { openBrowser, Reader } from "./reader.ts";

let browser: Browser;

before(async () => {
  browser = await openBrowser();
});

after(() => browser.close());

interface Setup {
  provider: IdentityProvider;
  reader: Reader;
  /** The URL of the dashboard, with a slash at the end. */
  url: string;
}

/** Starts a provider and a broker, and opens the Roles tab, which asks for a login. */
async function start(t: TestContext, base = "", scopes = "openid offline_access"): Promise<Setup> {
  const provider = await IdentityProvider.start();
  t.after(() => { provider.stop(); });
  const broker = await startBroker(`
    http.base_path = "${base}"
    [[jwt]]
    issuer = "http://${provider.host}"
    audience = "courant"
    roles = { ops = ["admin"] }
    dashboard_client_id = "courant-ui"
    dashboard_scopes = "${scopes}"`, { COURANT_ADMIN_USER: "root", COURANT_ADMIN_PASSWORD: "pw" });
  t.after(broker.stop);
  const url = `${broker.url}${base}/`;
  provider.register(url);
  return { provider, url, reader: await Reader.open(browser, `${url}#/users?show=roles`) };
}

async function logIn({ provider, reader }: Setup, choice = "Continue as kim"): Promise<void> {
  await reader.click(reader.button(`Log in with ${provider.host}`));
  await reader.click(reader.button(choice));
}

async function until(isTrue: () => Promise<boolean> | boolean): Promise<void> {
  const deadline = Date.now() + 30_000;
  while (!await isTrue()) {
    assert(Date.now() < deadline, `timed out: ${String(isTrue)}`);
    await setTimeout(100);
  }
}

async function checkLogin(t: TestContext, base: string): Promise<void> {
  const setup = await start(t, base);
  const { provider, reader, url } = setup;
  const { page } = reader;
  const sent = page.waitForRequest((request) => "authorization" in request.headers());
  const asked = page.waitForRequest(/\/auth\?/);
  await logIn(setup);
  assert.equal(new URL((await asked).url()).searchParams.get("code_challenge_method"), "S256");
  await reader.reads("monitor");
  assert.equal(page.url(), `${url}#/users?show=roles`);
  reader.forgive(/^401 .*\/v1\/me/);

  const authorization = (await sent).headers().authorization ?? "";
  assert.match(authorization, /^Bearer ey/);
  const status = async () => (await fetch(`${url}v1/me`, { headers: { authorization } })).status;
  await until(async () => await status() === 401);
  await reader.click(reader.button("New role"));
  await page.getByLabel("Name", { exact: true }).fill("later");
  await reader.click(reader.button("Create the role"));
  await reader.reads("Created role later.");
  // The token was refreshed before the broker rejected a request.
  assert.equal(reader.errors.join(), "");

  await page.goto(`${url}docs#me`);
  await reader.click(reader.button("Send GET request"));
  await reader.reads(/"user": "kim"/);
  await reader.reads("Bearer $COURANT_TOKEN");
  await page.goto(url);
  await reader.click(reader.button("Log out"));
  await until(() => provider.revocations > 0);
  assert.doesNotMatch(await page.evaluate(() => JSON.stringify(sessionStorage)), /eyJ/);
  const again = page.waitForRequest(/\/auth\?/);
  await reader.click(reader.button(`Log in with ${provider.host}`));
  assert.equal(new URL((await again).url()).searchParams.get("prompt"), "login consent");
  reader.errors = reader.errors.filter((text) => !text.startsWith("401 "));
  await reader.leave();
}

async function checkFailures(t: TestContext): Promise<void> {
  const setup = await start(t);
  const { provider, reader, url } = setup;
  const { page } = reader;
  provider.isDown = true;
  await reader.click(reader.button(`Log in with ${provider.host}`));
  await reader.reads(/Cannot log in with .*: there is no response from .*openid-configuration/);
  await reader.isUsable();
  await reader.shoot("login-provider");
  provider.isDown = false;
  await logIn(setup, "Deny");
  await reader.reads("the provider returned the error access_denied (<b>not today</b>)");
  await page.goto(`${url}?code=stale&state=stale`);
  await reader.reads("Cannot complete a login that this tab did not start");
  provider.audience = "another";
  await logIn(setup);
  await reader.reads(/The broker rejected the access token/);
  provider.audience = "courant";
  await logIn(setup);
  await reader.reads("Longest queues");
  provider.isDown = true;
  await reader.reads(/has expired and cannot be renewed: there is no response/);
  await page.getByLabel("Username").fill("root");
  await page.getByLabel("Password").fill("pw");
  await reader.click(reader.button("Log in"));
  await reader.reads("Longest queues");
  reader.forgive(/^401 /);
  await reader.leave();
}

async function checkExpiry(t: TestContext): Promise<void> {
  const setup = await start(t, "", "openid");
  const { reader } = setup;
  await logIn(setup);
  await reader.click(reader.link("Overview"));
  await reader.reads(/Your login with .* has expired\. Log in again\./);
  reader.forgive(/^401 /);
  await reader.leave();
}

// These tests mostly wait for tokens to expire.
void describe("single sign-on", { concurrency: 2 }, () => {
  test("a login outlasts its first token, and a logout revokes it", (t) => checkLogin(t, ""));
  test("a login works under a base path", (t) => checkLogin(t, "/mq"));
  test("each failure is explained, and a password still works", checkFailures);
  test("a login without a refresh token ends with a message", checkExpiry);
});
