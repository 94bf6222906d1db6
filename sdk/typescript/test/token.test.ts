/** Token sources that fail. The shared scenarios cover tokens that expire. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { ConnectionError, connect } from "../src/index.js";
import { withEnvironment } from "../src/node/environment.js";
import { startBroker } from "../src/testing.js";
import { Deferred } from "../src/time.js";

test("a token source that fails or hangs fails connect", async (t) => {
  const broker = await startBroker();
  t.after(() => broker.stop());
  const cause = new Error("no provider");
  await assert.rejects(
    broker.connect({ tokenSource: () => Promise.reject(cause) }),
    (error) => error instanceof ConnectionError && (error.cause as Error).cause === cause,
  );
  await assert.rejects(broker.connect({ tokenSource: () => "" }), /an empty string/);
  const hang = () => new Deferred<string>().promise;
  await assert.rejects(broker.connect({ tokenSource: hang, timeout: 50 }), /within 50 ms/);
});

test("closing the client aborts its token source", { timeout: 60_000 }, async (t) => {
  const binary = process.env.COURANT_BIN || "courant";
  const printed = execFileSync(binary, ["user", "token"], { encoding: "utf8", stdio: "pipe" });
  const [token = "", hash] = printed.match(/\S+$/gm) ?? [];
  const directory = mkdtempSync(join(tmpdir(), "courant-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const config = join(directory, "courant.toml");
  writeFileSync(config, `users = [{ name = "a", token_hashes = ["${hash}"], roles = ["admin"] }]`);
  const broker = await startBroker({ args: ["--config", config] });
  t.after(() => broker.stop());
  const second = new Deferred<AbortSignal>();
  let calls = 0;
  const app = await broker.connect({
    logger: { info() {}, warn() {} },
    tokenSource({ signal }) {
      if (calls++ === 0) return token;
      second.resolve(signal);
      return new Deferred<string>().promise;
    },
  });
  await broker.kill();
  const signal = await second.promise;
  await app.close();
  assert.ok(signal.aborted);
});

test("a token source is the only login", async () => {
  const tokenSource = () => "token";
  assert.equal(withEnvironment({ tokenSource }, { COURANT_TOKEN: "other" }).token, undefined);
  const both = connect("courant://host.invalid", { tokenSource, token: "other" });
  await assert.rejects(both, { name: "ConfigError" });
});
