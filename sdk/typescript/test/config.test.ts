/** Configuration files. */

import assert from "node:assert/strict";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { inspect } from "node:util";
import {
  ConnectionError,
  type ConnectOptions,
  fromConfig,
  loadConfig,
  parseConfig,
} from "../src/index.js";
import { withEnvironment } from "../src/node/environment.js";
import { startBroker } from "../src/testing.js";

const broker = await startBroker();
const directory = await mkdtemp(join(tmpdir(), "courant-config-"));
after(() => Promise.all([broker.stop(), rm(directory, { recursive: true })]));

const parse = (keys: object, env = {}) => parseConfig(JSON.stringify(keys), env);

async function write(keys: object): Promise<string> {
  const path = join(directory, "client.json");
  await writeFile(path, JSON.stringify(keys));
  return path;
}

test("a file that asks for TLS never connects in plaintext", async () => {
  const { hostname: address, port } = new URL(broker.url);
  const files = [
    { url: broker.url, tls: true },
    { address, port, tls: true },
    { hubAddress: address, hubPort: port, tls: "True" },
  ];
  for (const keys of files) {
    const closed = fromConfig(await write(keys), { dialTimeout: 500 }).then((app) => app.close());
    await assert.rejects(closed, ConnectionError);
  }
  assert.equal(parse({ url: " COURANT://h", tls: true }).url, "courants://h");
  assert.equal(parse({ url: "ws://h", tls: true }).url, "wss://h");
  assert.equal(parse({ url: "courant://h", caFile: "ca.pem" }).url, "courants://h");
  assert.equal(parse({ url: "courants://h", tls: false }).url, "courants://h");
  assert.throws(() => parse({ url: "courant://h", tls: {} }), /tls must/);
});

test("unknown keys are logged, and worker keys are defaults", async (t) => {
  const warnings: string[] = [];
  const logger = { info() {}, warn: (message: string) => warnings.push(message) };
  const keys = { url: broker.url, port: 1, tsl: true, declare: true, concurrency: 2, buffer: 3 };
  const app = await fromConfig(await write(keys), { logger });
  t.after(() => app.close());
  assert.deepEqual(warnings, ['ignored unsupported configuration key "tsl"']);
  await app.startWorker("queue:defaults", () => {}, { concurrency: 4, buffer: undefined });
  assert.equal((await app.list("subscriptions", { of: "queue:defaults" }))[0]?.prefetch, 7);
});

test("variables can have defaults, and can be escaped", () => {
  const name = `\${UNSET:-a:b} \${EMPTY:-c} \${SET:-d} $\${SET} \${UNSET:-}`;
  assert.equal(parse({ url: "h", name }, { EMPTY: "", SET: "e" }).name, `a:b c e \${SET} `);
});

test("values have the same syntax as in the other SDKs", () => {
  const config = parse({ address: "h:7", topics: [], dialTimeout: 0, timeout: "2 s", rate: 0 });
  assert.deepEqual(
    [config.url, config.dialTimeout, config.timeout, config.publisher?.rate],
    ["courant://h:7", undefined, 2000, undefined],
  );
  assert.throws(() => parse({ url: "h", queueSize: 1, queue_size: 2 }), /queue_size is set twice/);
});

test("a TLS file that is not PEM is reported with its key", async () => {
  const path = await write({ url: broker.url, caFile: "client.json" });
  await assert.rejects(loadConfig(path), /caFile .*client\.json is not a PEM file/);
});

test("printing a configuration or a client shows no credentials", async (t) => {
  await writeFile(join(directory, "key.pem"), "-----BEGIN hunter2");
  const keys = { url: "courant://ada:hun@hunter2@host", password: "hunter2", token: "hunter2" };
  const loaded = await loadConfig(await write({ ...keys, keyFile: "key.pem" }));
  const app = await broker.connect();
  t.after(() => app.close());
  assert.doesNotMatch(inspect([parse(keys), loaded], { depth: null }), /hunter2/);
  assert.doesNotMatch(inspect([app, app.publisher()], { depth: null }), /login|password/);
  assert.match(inspect(loaded), /@host/);
  assert.equal(loaded.password, "hunter2");
});

test("a Polestar file declares on use, and can have unquoted variables", () => {
  const [port, name] = ["HUB_PORT", "UNSET:-a//b"].map((it) => `\${${it}}`);
  const config = parseConfig(`{"address": "a", "name": ${name}, "port": ${port}}`, {
    HUB_PORT: "9",
  });
  assert.deepEqual([config.url, config.name, config.declare], ["courant://a:9", "a//b", true]);
  assert.equal(parse({ address: "a", declare: false }).declare, false);
  assert.equal(parse({ url: "courant://a" }).declare, undefined);
});

test("the variables of the command apply after the options and COURANT_URL", () => {
  const resolve = (variables: string, options: ConnectOptions = {}) => {
    const env = Object.fromEntries(variables.split(" ").map((it) => `COURANT_${it}`.split("=")));
    const { url, user, password, token, namespace, tls } = withEnvironment(options, env);
    return [url, user, password, token, namespace, tls && "TLS"].filter(Boolean).join(" ");
  };
  assert.equal(resolve("ADDR=a,b:1 USER=u PASSWORD=p TLS=0"), "courant://a,b:1 u p");
  assert.equal(resolve("ADDR=a TOKEN=t USER=u NAMESPACE=x%20y TLS=1"), "courant://a t x y TLS");
  assert.equal(resolve("ADDR=courant://a/n NAMESPACE=m"), "courant://a/n m");
  assert.equal(resolve("URL=ws://u:p@a/n ADDR=b TOKEN=t NAMESPACE=m CA=c"), "ws://u:p@a/n u p");
  assert.equal(resolve("ADDR=a USER=u PASSWORD=p", { token: "t" }), "courant://a t");
  assert.equal(resolve("ADDR=a TOKEN=t PASSWORD=p", { user: "u" }), "courant://a u p");
  assert.equal(resolve("ADDR=a TOKEN=t CA=missing", { url: "courant://b" }), "courant://b");
  assert.equal(resolve("ADDR=a TOKEN=t", { tls: { cert: "c" } }), "courant://a TLS");
  assert.equal(resolve("URL=courant://a NAMESPACE=m TOKEN=t TLS=1 CA=missing"), "courant://a");
  assert.equal(resolve("URL=courant://a USER=u PASSWORD=p"), "courant://a");
  assert.equal(resolve("URL=courant://u@a PASSWORD=p"), "courant://u@a u p");
  assert.equal(resolve("ADDR=a PASSWORD=p"), "courant://a");
  assert.throws(() => resolve("URL=courants://a CA=missing"), /COURANT_CA/);
  assert.throws(() => resolve("ADDR=courant://u:p@a USER=v"), /COURANT_PASSWORD/);
  assert.throws(() => resolve("ADDR=a:0"), /COURANT_ADDR/);
});
