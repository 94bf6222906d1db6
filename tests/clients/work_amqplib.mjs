// Publishes with confirms, and consumes, with amqplib, whatever happens to the broker.
// @ts-check

import { connect } from "amqplib";
import { setTimeout as sleep } from "node:timers/promises";

const COUNT = 5000;
const QUEUE = "amqplib";
const url = `amqp://guest:guest@127.0.0.1:${process.argv[2]}`;

/**
 * Waits for the broker, at most half a minute, and does something until the connection ends.
 * @param {(connection: import("amqplib").ChannelModel, lost: Promise<never>) => Promise<void>} work
 */
async function whileConnected(work) {
  for (let attempt = 0; attempt < 300; attempt++) {
    try {
      const connection = await connect(url);
      /** @type {Promise<never>} */
      const lost = new Promise((_, reject) => {
        connection.on("error", () => {});
        connection.on("close", () => reject(new Error("the connection is lost")));
      });
      lost.catch(() => {});
      await work(connection, lost);
      await connection.close();
      return;
    } catch {
      await sleep(100);
    }
  }
  throw new Error("the broker does not come back");
}

/** @type {Set<number>} */
const confirmed = new Set();
await whileConnected(async (connection, lost) => {
  const channel = await connection.createConfirmChannel();
  channel.on("error", () => {});
  await channel.assertQueue(QUEUE, { durable: true });
  const open = [];
  for (let number = 0; number < COUNT; number++) {
    if (confirmed.has(number)) continue;
    open.push(
      new Promise((resolve, reject) => {
        channel.sendToQueue(QUEUE, Buffer.from(String(number)), { persistent: true }, (error) => {
          if (error) return reject(error);
          confirmed.add(number);
          if (confirmed.size === COUNT / 2) console.log("half");
          resolve(number);
        });
      }),
    );
    if (open.length >= 100) await Promise.race([Promise.all(open.splice(0)), lost]);
  }
  await Promise.race([Promise.all(open), lost]);
});

/** @type {Set<number>} */
const seen = new Set();
await whileConnected(async (connection, lost) => {
  const channel = await connection.createChannel();
  channel.on("error", () => {});
  await channel.prefetch(50);
  const all = new Promise((resolve) => {
    channel.consume(QUEUE, (message) => {
      if (!message) return;
      const before = seen.size;
      seen.add(Number(message.content.toString()));
      channel.ack(message);
      if (seen.size > before && seen.size === COUNT / 2) console.log("half");
      if (seen.size === COUNT) resolve(undefined);
    });
  });
  const late = sleep(30_000).then(() => {
    console.error(`${COUNT - seen.size} messages are lost`);
    process.exit(1);
  });
  await Promise.race([all, lost, late]);
});
process.exit(0);
