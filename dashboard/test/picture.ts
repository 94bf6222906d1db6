/** Takes the documentation's screenshot of the overview, once traffic has filled its charts. */
import { writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { startBroker } from "./broker.ts";
import { play } from "./demo.ts";
import { openBrowser, Reader } from "./reader.ts";

const MINUTES = 5;

const [, , path] = process.argv;
if (!path) throw new Error("usage: picture.mjs FILE.png");
const broker = await startBroker();
const demo = await play(broker.native);
await sleep(MINUTES * 60_000);
const browser = await openBrowser();
const reader = await Reader.open(browser, broker.url);
await reader.reads("Longest queues");
await reader.page.locator(".chart canvas").nth(1).waitFor();
await reader.fitWindow();
await writeFile(path, await reader.page.screenshot());
await reader.leave();
await browser.close();
demo.stop();
await broker.stop();
