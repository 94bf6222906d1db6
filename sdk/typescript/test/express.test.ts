/** Runs the Express recipe of the documentation, as printed, against a push subscription. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { readFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { gunzipSync, gzipSync } from "node:zlib";
import express from "express";
import { verifyWebhook, WebhookError } from "../src/index.js";
import { startBroker } from "../src/testing.js";

test("the Express recipe verifies every payload", { timeout: 30_000 }, async (t) => {
  const app = express();
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const url = `http://${address}/hook`;
  const broker = await startBroker({ env: { COURANT_PUSH_ALLOW: address } });
  t.after(() => broker.stop());
  const client = await broker.connect();
  await client.declare("queue:hooks");
  const args = ["push", "set", "hook", "--from", "queue:hooks", "--url", url, "--addr", broker.url];
  const printed = execFileSync(process.env.COURANT_BIN ?? "courant", args, { stdio: "pipe" });
  const secret = /whsec_\S+/.exec(String(printed))?.[0];

  const bodies = new EventEmitter();
  const handle = (body: Buffer) => bodies.emit("body", String(body));
  const scope = { app, express, secret, handle, gunzipSync, verifyWebhook, WebhookError };
  const recipe = /```js\n(.*?)```/s.exec(readFileSync("docs/webhooks.md", "utf8"))?.[1] ?? "";
  new Function(...Object.keys(scope), recipe)(...Object.values(scope));

  for (const [text = "", contentEncoding] of [["zipped", "gzip"], [""], ["x".repeat(200_000)]]) {
    const arrived = once(bodies, "body");
    await client.publish("queue:hooks", contentEncoding ? gzipSync(text) : text, {
      contentEncoding,
    });
    assert.deepEqual(await arrived, [text]);
  }
  assert.equal((await fetch(url, { method: "POST", body: "unsigned" })).status, 401);
});
