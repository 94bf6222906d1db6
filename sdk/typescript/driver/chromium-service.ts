/**
 * Runs the Chromium that all browser drivers share, and prints a port. Each connection to that
 * port starts a Web Worker and exchanges lines with it.
 */

import { once } from "node:events";
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, createServer, type Server, type Socket } from "node:net";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

declare const workers: Map<number, Worker>;
declare function output(id: number, line: string): void;

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

/** Serves the compiled modules as they are, which shows that they need no bundler. */
const files = createHttpServer(async ({ url = "" }, response) => {
  const isModule = /^[\w/-]+\.js$/.test(url);
  const body = isModule ? await readFile(join(import.meta.dirname, "..", url)).catch(() => "") : "";
  response.writeHead(200, {
    "content-type": isModule ? "text/javascript" : "text/html",
    "cache-control": "max-age=3600",
    // The driver blocks with Atomics.wait, which requires cross-origin isolation.
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-embedder-policy": "require-corp",
  });
  response.end(body);
});

const paths = (process.env.PATH ?? "").split(delimiter).map((path) => join(path, "chromium"));
const executablePath = paths.find((path) => existsSync(path));
if (!executablePath) throw new Error("chromium is not installed");
const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
browser.on("disconnected", () => process.exit());

const sockets = new Map<number, Socket>();
const page = await browser.newPage();
await page.goto(`http://127.0.0.1:${await listen(files)}/`);
await page.exposeFunction("output", (id: number, line: string) => {
  sockets.get(id)?.write(`${line}\n`);
});
await page.evaluate(() => void Object.assign(globalThis, { workers: new Map() }));

async function drive(id: number, socket: Socket): Promise<void> {
  sockets.set(id, socket);
  await page.evaluate((id) => {
    const worker = new Worker("/driver/web-worker.js", { type: "module" });
    worker.onmessage = ({ data }) => output(id, data);
    worker.onerror = ({ message }) => output(id, `uncaught error: ${message}`);
    workers.set(id, worker);
  }, id);
  try {
    for await (const line of createInterface({ input: socket })) {
      await page.evaluate(({ id, line }) => workers.get(id)?.postMessage(line), { id, line });
    }
  } finally {
    sockets.delete(id);
    await page.evaluate((id) => workers.get(id)?.terminate(), id);
  }
}

let last = 0;
const drivers = createServer((socket) => {
  socket.on("error", () => {});
  drive(++last, socket).catch(() => socket.destroy());
});
console.log(await listen(drivers));
