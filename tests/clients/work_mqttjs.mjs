// Publishes with both kinds of answers, and listens, with mqtt.js, whatever happens to the broker.
// @ts-check

import { connect } from "mqtt";

const COUNT = 1000;
const WITHIN_MS = 60_000;
const topics = /** @type {const} */ (["js/1", "js/2"]);

/**
 * A client of version 5 whose session outlives its connections, and that connects again by itself.
 * @param {string} clientId
 */
function client(clientId) {
  return connect(`mqtt://127.0.0.1:${process.argv[2]}`, {
    clientId,
    protocolVersion: 5,
    clean: false,
    reconnectPeriod: 100,
    properties: { sessionExpiryInterval: 600, receiveMaximum: 50 },
  });
}

/** @param {string} why */
function fail(why) {
  console.error(why);
  process.exit(1);
}

const first = client("js-sub");
await first.subscribeAsync({ "js/1": { qos: 1 }, "js/2": { qos: 2 } });
await first.endAsync();

const publisher = client("js-pub");
let answered = 0;
await Promise.race([
  Promise.all(
    Array.from({ length: 2 * COUNT }, async (_, number) => {
      const qos = number % 2 === 0 ? 1 : 2;
      await publisher.publishAsync(`js/${qos}`, String(number >> 1), { qos });
      answered += 1;
      if (answered === COUNT) console.log("half");
    }),
  ),
  new Promise((resolve) => setTimeout(resolve, WITHIN_MS).unref()).then(() =>
    fail(`${2 * COUNT - answered} messages are not answered`),
  ),
]);
await publisher.endAsync();

/** @type {Record<string, number[]>} */
const heard = { "js/1": [], "js/2": [] };
const subscriber = client("js-sub");
await new Promise((resolve) => {
  subscriber.on("message", (topic, payload) => {
    heard[topic]?.push(Number(payload.toString()));
    if (topic === "js/2" && heard[topic]?.length === COUNT / 2) console.log("half");
    if (topics.every((name) => new Set(heard[name]).size === COUNT)) resolve(undefined);
  });
  setTimeout(() => {
    const missing = topics.map((name) => COUNT - new Set(heard[name]).size);
    fail(`so many are lost with qualities 1 and 2: ${missing}`);
  }, WITHIN_MS).unref();
});
await subscriber.endAsync();
if (heard["js/2"]?.length !== COUNT) fail("a message of quality 2 came twice");
process.exit(0);
