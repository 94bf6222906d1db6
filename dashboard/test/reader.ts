/** Drives a real Chromium as a user would. It counts clicks and collects the page's errors. */
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";
import { existsSync } from "node:fs";
import {
  chromium, type Browser, type BrowserContext, type Locator, type Page, type Request,
} from "playwright-core";

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const SHOTS = "shots";

export interface Look {
  isDark?: boolean;
  isNarrow?: boolean;
  /** Defaults to the system's time zone. */
  timezoneId?: string;
}

interface Violation {
  id: string;
  impact: string;
  help: string;
  nodes: { html: string; failureSummary: string }[];
}

/** Prefers the headless shell, which has no windows and opens a page in less than half the time. */
export function openBrowser(): Promise<Browser> {
  const paths = (process.env.PATH ?? "").split(delimiter);
  const found = ["chromium-headless-shell", "chromium"]
    .flatMap((name) => paths.map((path) => join(path, name)))
    .find((path) => existsSync(path));
  if (!found) throw new Error("chromium is not installed");
  return chromium.launch({ executablePath: found, args: ["--no-sandbox"] });
}

/** Loads a page, and again if Chromium has aborted a request because it saw a network change. */
async function load(page: Page, url: string, errors: string[]): Promise<void> {
  const aborted: string[] = [];
  const note = (request: Request): void => {
    if (request.failure()?.errorText.includes("ERR_NETWORK_CHANGED")) aborted.push(request.url());
  };
  const errorCount = errors.length;
  page.on("requestfailed", note);
  await page.goto(url).catch((error: unknown) => {
    if (!String(error).includes("ERR_NETWORK_CHANGED")) throw error;
    aborted.push(url);
  });
  page.off("requestfailed", note);
  if (aborted.length === 0) return;
  console.warn(`loading ${url} again, because the network has changed`);
  // Chromium shows its error page first, which would interrupt the next navigation.
  await page.waitForTimeout(1000);
  await page.goto("about:blank");
  errors.length = errorCount;
  await page.goto(url);
}

/**
 * Serves the files of a directory instead of those that are built into the binary. The HTML still
 * comes from the broker, because an intercepted page may not reach a provider on loopback.
 */
async function serve(context: BrowserContext, url: string, directory: string): Promise<void> {
  for (const name of readdirSync(directory).filter((name) => !name.endsWith(".html"))) {
    await context.route(new URL(name, url).href, async (route) => {
      // Keep the broker's headers, which include the content type.
      await route.fulfill({ response: await route.fetch(), path: join(directory, name) });
    });
  }
}

export class Reader {
  clicks = 0;
  /** Console errors, uncaught exceptions and failed requests. */
  errors: string[] = [];

  private constructor(
    readonly page: Page,
    readonly url: string,
  ) {}

  static async open(browser: Browser, url: string, look: Look = {}): Promise<Reader> {
    const context = await browser.newContext({
      viewport: look.isNarrow ? { width: 360, height: 740 } : { width: 1280, height: 800 },
      colorScheme: look.isDark ? "dark" : "light",
      locale: "en-GB",
      ...(look.timezoneId && { timezoneId: look.timezoneId }),
    });
    const page = await context.newPage();
    // Lists come from samples that are at most ten seconds old, and are read every five.
    page.setDefaultTimeout(20_000);
    const reader = new Reader(page, url);
    page.on("console", (message) => {
      const isBad = message.type() === "error" || message.type() === "warning";
      // Failed requests are recorded below, with their URLs.
      if (isBad && !message.text().startsWith("Failed to load")) reader.errors.push(message.text());
    });
    page.on("response", (response) => {
      if (response.status() >= 400) reader.errors.push(`${response.status()} ${response.url()}`);
    });
    page.on("pageerror", (error) => reader.errors.push(String(error)));
    if (process.env.PAGE_DIR) await serve(context, url, process.env.PAGE_DIR);
    await load(page, url, reader.errors);
    return reader;
  }

  async go(hash: string): Promise<void> {
    await this.page.goto(`${this.url}/${hash}`);
    await this.page.locator("h1").waitFor();
  }

  async click(what: Locator, where?: { position: { x: number; y: number } }): Promise<void> {
    this.clicks += 1;
    await what.click(where);
  }

  link(name: string | RegExp): Locator {
    return this.page.getByRole("link", { name, exact: true }).first();
  }

  button(name: string | RegExp): Locator {
    return this.page.getByRole("button", { name, exact: true }).first();
  }

  /** Waits until a text is visible. */
  async reads(text: string | RegExp): Promise<void> {
    await this.page.getByText(text).filter({ visible: true }).first().waitFor();
  }

  /** Makes the page poll now, which saves the wait for its next poll. */
  async refresh(): Promise<void> {
    await this.page.evaluate(() => dispatchEvent(new Event("courant-changed")));
  }

  /** Clicks a Copy button, and returns the text of the clipboard. */
  async copy(name: string): Promise<string> {
    // The confirmation lasts two seconds, so polling for it could miss it on a busy machine.
    const seen = await this.button(name).evaluateHandle((button) => {
      const seen = { isCopied: false };
      new MutationObserver(() => { seen.isCopied ||= button.textContent === "Copied"; })
        .observe(button, { attributes: true });
      return seen;
    });
    await this.click(this.button(name));
    const deadline = Date.now() + 30_000;
    while (!await seen.evaluate(({ isCopied }) => isCopied)) {
      assert(Date.now() < deadline, `"${name}" was not confirmed`);
      await this.page.waitForTimeout(50);
    }
    return this.page.evaluate(() => navigator.clipboard.readText());
  }

  /** Resizes the window to the height of the page. */
  async fitWindow(): Promise<void> {
    const size = this.page.viewportSize();
    assert(size);
    const high = await this.page.evaluate(() => document.documentElement.scrollHeight);
    await this.page.setViewportSize({ ...size, height: Math.max(size.height, high) });
  }

  /** Saves a screenshot of the whole page. */
  async shoot(name: string): Promise<void> {
    const size = this.page.viewportSize();
    assert(size);
    await this.fitWindow();
    mkdirSync(SHOTS, { recursive: true });
    const wide = await this.page.evaluate(() => document.documentElement.scrollWidth);
    await this.page.screenshot({ path: join(SHOTS, `${name}.png`) });
    assert(wide <= size.width, `${name} is ${wide} pixels wide and scrolls sideways`);
    await this.page.setViewportSize(size);
  }

  /** Checks the page's accessibility with axe. */
  async isUsable(): Promise<void> {
    if (!await this.page.evaluate(() => "axe" in window)) await this.page.evaluate(AXE);
    const violations = await this.page.evaluate(async () => {
      const { axe } = window as unknown as {
        axe: { run: (options: object) => Promise<{ violations: Violation[] }> };
      };
      // All rules still run, but axe does not describe the elements that pass.
      return (await axe.run({ resultTypes: ["violations"] })).violations;
    });
    const fields = violations.map(({ id, impact, help, nodes }) =>
      `${id} (${impact}): ${help}\n  ${nodes.map((node) => node.html).join("\n  ")}`);
    assert.deepEqual(fields, [], `at ${this.page.url()}`);
  }

  /** Removes expected errors. Fails if there was none. */
  forgive(what: RegExp): void {
    const others = this.errors.filter((error) => !what.test(error));
    assert.notEqual(others.length, this.errors.length, `no error matched ${what}`);
    this.errors = others;
  }

  /** Removes errors that occur only if a poll happens to run at a certain moment. */
  tolerate(what: RegExp): void {
    this.errors = this.errors.filter((error) => !what.test(error));
  }

  /** Closes the page. Fails if it had unexpected errors. */
  async leave(): Promise<void> {
    await this.page.context().close();
    assert.deepEqual(this.errors, []);
  }
}
