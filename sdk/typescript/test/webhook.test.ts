import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ConfigError, verifyWebhook, WebhookError } from "../src/index.js";

interface Vector {
  name: string;
  expect: string;
  secrets: string[];
  headers: Record<string, string>;
  body_base64: string;
  now: number;
  tolerance?: number;
}

const file = new URL("../../../webhook-vectors.json", import.meta.url);
const vectors = JSON.parse(readFileSync(file, "utf8")) as [Vector, ...Vector[]];

test("every webhook vector has its expected outcome", async () => {
  for (const { name, expect, secrets, headers, body_base64, now, tolerance } of vectors) {
    const options = { now: new Date(now * 1000), tolerance: tolerance && tolerance * 1000 };
    const body = Buffer.from(body_base64, "base64");
    const outcome = await verifyWebhook(secrets, headers, body, options).then(
      ({ id }) => (id === "msg_1" ? "ok" : id),
      (error) => (error instanceof ConfigError ? "secret" : (error as WebhookError).reason),
    );
    assert.equal(outcome, expect, name);
  }
});

test("a fetch request is verified, but not an old one or a parsed body", async () => {
  const [{ secrets, headers, body_base64, now }] = vectors;
  const text = Buffer.from(body_base64, "base64").toString();
  const request = new Request("http://localhost/", { method: "POST", headers, body: text });
  const options = { now: new Date(now * 1000) };
  const webhook = await verifyWebhook(
    secrets,
    request.headers,
    await request.arrayBuffer(),
    options,
  );
  assert.deepEqual(webhook, { id: "msg_1", timestamp: options.now });
  await assert.rejects(verifyWebhook(secrets, headers, text), WebhookError);
  await assert.rejects(verifyWebhook(secrets, headers, JSON.parse(text), options), /raw bytes/);
  await assert.rejects(verifyWebhook(undefined as never, headers, text, options), ConfigError);
});
