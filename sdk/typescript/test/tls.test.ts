/** Certificates that are renewed while a client runs. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, loadConfig } from "../src/index.js";
import { startBroker } from "../src/testing.js";

/** Starts a broker that requires a client certificate, and configures a client with files. */
async function start(t: TestContext) {
  const cwd = mkdtempSync(join(tmpdir(), "courant-tls-"));
  const path = (name: string) => join(cwd, name);
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
  const openssl = (args: string) =>
    execFileSync("openssl", `${request} ${args}`.split(" "), { cwd, stdio: "pipe" });
  const issue = (ca: string) => {
    openssl(`-subj /CN=${ca} -keyout ca-key -out ca`);
    const leaf = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
    openssl(`-subj /CN=app -CA ca -CAkey ca-key ${leaf} -keyout key -out cert`);
  };
  const install = (...names: string[]) => {
    for (const name of names) copyFileSync(path(name), path(`app-${name}`));
  };
  issue("old");
  install("ca", "cert", "key");
  const files = `certificate="${cwd}/cert"\nkey="${cwd}/key"\nclient_ca_file="${cwd}/ca"`;
  writeFileSync(path("broker.toml"), `[tls]\n${files}\n[[users]]\nname="app"\nroles=["admin"]`);
  const broker = await startBroker({ args: ["--config", path("broker.toml")] });
  t.after(() => broker.stop().then(() => rmSync(cwd, { recursive: true })));
  const keys = { url: broker.url, caFile: "app-ca", certFile: "app-cert", keyFile: "app-key" };
  writeFileSync(path("app.json"), JSON.stringify(keys));
  const warnings: string[] = [];
  const logger = { info() {}, warn: (message: string) => warnings.push(message) };
  const app = await connect(await loadConfig(path("app.json")), { logger });
  t.after(() => app.close());
  return { broker, app, warnings, path, issue, install };
}

test("renewed files are used, and unusable ones are not", async (t) => {
  const { broker, app, path, issue, install } = await start(t);
  issue("new");
  install("ca", "cert", "key");
  await broker.restart();
  await app.stats();
  copyFileSync(path("ca-key"), path("app-key"));
  await broker.restart();
  await app.stats();
  rmSync(path("app-key"));
  await broker.restart();
  await app.stats();
});

test("each cause of a failed reconnect is logged once", { timeout: 60_000 }, async (t) => {
  const { broker, warnings, path, issue, install } = await start(t);
  const logged = async (cause: RegExp) => {
    while (!warnings.some((it) => cause.test(it))) await sleep(10, 0, { signal: t.signal });
  };
  await broker.kill();
  await logged(/ECONNREFUSED/);
  issue("new");
  await broker.restart();
  await logged(/unable to verify/);
  install("ca");
  await logged(/unknown ca/);
  rmSync(path("app-key"));
  await logged(/ENOENT.*app-key/);
  assert.deepEqual(warnings, [...new Set(warnings)]);
});

test("COURANT_ADDR and COURANT_CA select the broker and its CA", async (t) => {
  const { broker, path } = await start(t);
  const { env } = process;
  t.after(() => {
    process.env = env;
  });
  process.env = { COURANT_ADDR: new URL(broker.url).host, COURANT_CA: path("ca") };
  const tls = { cert: readFileSync(path("cert")), key: readFileSync(path("key")) };
  await (await connect({ tls })).close();
  process.env.COURANT_CA = path("missing");
  await assert.rejects(connect({ tls }), { name: "ConfigError", message: /COURANT_CA/ });
});
