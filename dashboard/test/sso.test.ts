/** Single sign-on through a real identity provider. No token expires unless a test makes it. */
import assert from "node:assert/strict";
import { after, before, describe, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Browser, Page } from "playwright-core";
import { startBroker } from "./broker.ts";
import { IdentityProvider, LIFETIME_S } from "./provider.ts";
import { openBrowser, Reader } from "./reader.ts";

const ACCESS_TOKENS = `audience = "courant"
  roles = { ops = ["admin"] }`;
const ID_TOKENS = `audience = ["courant", "courant-ui"]
  roles = { "*" = ["admin"] }`;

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
async function start(
  t: TestContext, base = "", scopes = "openid offline_access", keys = ACCESS_TOKENS,
): Promise<Setup> {
  const provider = await IdentityProvider.start();
  t.after(() => { provider.stop(); });
  const broker = await startBroker(`
    http.base_path = "${base}"
    [[jwt]]
    issuer = "http://${provider.host}"
    ${keys}
    dashboard_client_id = "courant-ui"
    dashboard_scopes = "${scopes}"`, { COURANT_ADMIN_USER: "root", COURANT_ADMIN_PASSWORD: "pw" });
  t.after(broker.stop);
  const url = `${broker.url}${base}/`;
  provider.register(url);
  // The broker fetches the provider's keys in the background.
  const headers = { Authorization: `Bearer ${provider.token()}` };
  await until(async () => (await fetch(`${url}v1/me`, { headers })).ok);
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

/** Advances the page's clock until the next page load, and makes the page reload its data. */
function advance(page: Page, seconds: number): Promise<void> {
  return page.evaluate((ms) => {
    const now = Date.now;
    Date.now = () => now() + ms;
    dispatchEvent(new Event("courant-changed"));
  }, seconds * 1000);
}

function storedToken(page: Page): Promise<string | undefined> {
  return page.evaluate(() => /eyJ[\w.-]+/.exec(JSON.stringify(sessionStorage))?.[0]);
}

/** Advances the page's clock, and waits until the page has replaced its token. */
async function refreshAfter(page: Page, seconds: number): Promise<void> {
  const old = await storedToken(page);
  await advance(page, seconds);
  await until(async () => await storedToken(page) !== old);
  assert(await storedToken(page), "the login has ended");
}

/** Follows the link to the API reference while a rotated refresh token is on its way. */
async function leaveDuringRefresh(page: Page): Promise<void> {
  await page.evaluate((ms) => {
    const [send, now] = [fetch, Date.now];
    Date.now = () => now() + ms;
    window.fetch = async (...request) => {
      const response = await send(...request);
      if (!response.url.endsWith("/token")) return response;
      document.querySelector<HTMLElement>("a[href=docs]")?.click();
      // A page that waits passes with any delay. One that does not wait has time to unload.
      await new Promise((done) => window.setTimeout(done, 500));
      return response;
    };
  }, LIFETIME_S * 1000);
  await page.getByRole("heading", { name: "Courant HTTP API" }).waitFor();
}

async function checkLogin(t: TestContext, base: string): Promise<void> {
  const setup = await start(t, base);
  const { provider, reader, url } = setup;
  const { page } = reader;
  const queries: URLSearchParams[] = [];
  page.on("request", (request) => {
    if (request.url().includes("/auth?")) queries.push(new URL(request.url()).searchParams);
  });
  await logIn(setup);
  assert.equal(queries[0]?.get("code_challenge_method"), "S256");
  await reader.reads("monitor");
  assert.equal(page.url(), `${url}#/users?show=roles`);
  reader.forgive(/^401 .*\/v1\/me/);

  await refreshAfter(page, LIFETIME_S - 50);
  await reader.click(reader.button("New role"));
  await page.getByLabel("Name", { exact: true }).fill("later");
  const sent = page.waitForRequest(/roles\/later/);
  await reader.click(reader.button("Create the role"));
  assert.equal((await sent).headers().authorization, `Bearer ${await storedToken(page) ?? ""}`);
  await reader.button("Edit later").waitFor();
  // The token was refreshed before the broker rejected a request.
  assert.equal(reader.errors.join(), "");

  await leaveDuringRefresh(page);
  // The API reference gets a token that has expired by the broker's clock, but not by its own. The
  // previous page's clock was two lifetimes ahead.
  provider.issuesExpired = true;
  await refreshAfter(page, 3 * LIFETIME_S);
  provider.issuesExpired = false;
  await page.goto(`${url}docs#me`);
  await reader.click(reader.button("Send GET request"));
  await reader.reads(/"user": "kim"/);
  reader.forgive(/^401 .*\/v1\/me/);
  await reader.reads("Bearer $COURANT_TOKEN");
  await page.goto(url);
  await reader.click(reader.button("Log out"));
  await until(() => provider.revocations > 0);
  assert.doesNotMatch(await page.evaluate(() => JSON.stringify(sessionStorage)), /eyJ/);
  await reader.click(reader.button(`Log in with ${provider.host}`));
  await reader.button("Continue as kim").waitFor();
  assert.equal(queries.at(-1)?.get("prompt"), "login");
  reader.tolerate(/^401 /);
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
  await advance(page, LIFETIME_S);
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
  await reader.reads("monitor");
  await advance(reader.page, LIFETIME_S);
  await reader.reads(/Your login with .* has expired\. Log in again\./);
  reader.forgive(/^401 /);
  await reader.leave();
}

async function checkIdToken(t: TestContext): Promise<void> {
  const setup = await start(t, "", undefined, `${ID_TOKENS}
    dashboard_token = "id"
    dashboard_parameters = { audience = "a&b" }`);
  const { provider, reader } = setup;
  provider.audience = "another";
  const sent = reader.page.waitForRequest(/\/auth\?/);
  await logIn(setup);
  assert.equal(new URL((await sent).url()).searchParams.get("audience"), "a&b");
  await reader.reads("monitor");
  // An ID token from the same second could be identical.
  await setTimeout(1000);
  await refreshAfter(reader.page, 86_400 - 50);
  await reader.page.reload();
  await reader.reads("monitor");
  reader.forgive(/^401 /);
  await reader.leave();
}

async function checkImplicit(t: TestContext): Promise<void> {
  const { provider, reader, url } = await start(t, "", "openid", `${ID_TOKENS}
    dashboard_token = "id-implicit"`);
  provider.nonce = "stale";
  await reader.click(reader.button(`Log in with ${provider.host}`));
  await reader.reads("belongs to another login");
  provider.nonce = undefined;
  await reader.click(reader.button(`Log in with ${provider.host}`));
  await reader.reads("monitor");
  assert.equal(reader.page.url(), `${url}#/users?show=roles`);
  reader.forgive(/^401 /);
  await reader.leave();
}

void describe("single sign-on", { concurrency: 2 }, () => {
  test("a login outlasts its first token, and a logout revokes it", (t) => checkLogin(t, ""));
  test("a login works under a base path", (t) => checkLogin(t, "/mq"));
  test("a login can have parameters, and use and refresh the ID token", checkIdToken);
  test("the implicit flow accepts only the ID token of its own request", checkImplicit);
  test("each failure is explained, and a password still works", checkFailures);
  test("a login without a refresh token ends with a message", checkExpiry);
});
