/** One run of the benchmark: `run.js CLIENT URL MESSAGES`. It prints a `Result` as JSON. */

import amqplib from "amqplib";
import { connect } from "../src/index.js";

export interface Result {
  perSecond: number;
  cpuMicros: number;
}

/** Both the number of unconfirmed messages and the prefetch limit. */
const WINDOW = 1000;
const PAYLOAD = Buffer.alloc(256, "x");

/** Subscribes, and returns a function that publishes messages and waits for their confirms. */
type Setup = (url: string, handled: () => void) => Promise<(count: number) => Promise<unknown>>;

async function startWorker(url: string, handled: () => void) {
  const app = await connect(url, { declare: true });
  await app.startWorker("queue:bench", async () => handled(), { concurrency: WINDOW });
  return app;
}

const CLIENTS: Record<string, Setup> = {
  async publisher(url, handled) {
    const publisher = (await startWorker(url, handled)).publisher({ queueSize: WINDOW });
    return async (count) => {
      for (let i = 0; i < count; i++) await publisher.send("queue:bench", PAYLOAD);
      await publisher.flush();
    };
  },

  async publish(url, handled) {
    const app = await startWorker(url, handled);
    return (count) => {
      let left = count;
      const loop = async () => {
        while (left-- > 0) await app.publish("queue:bench", PAYLOAD);
      };
      return Promise.all(Array.from({ length: WINDOW }, loop));
    };
  },

  async amqplib(url, handled) {
    const consumer = await (await amqplib.connect(url, { noDelay: true })).createChannel();
    const channel = await (await amqplib.connect(url, { noDelay: true })).createConfirmChannel();
    await consumer.assertQueue("bench", { durable: true });
    await consumer.prefetch(WINDOW);
    await consumer.consume("bench", (message) => {
      if (message) consumer.ack(message);
      handled();
    });
    return (count) =>
      new Promise<void>((resolve, reject) => {
        let [sent, confirmed] = [0, 0];
        const send = () => {
          if (sent++ < count) channel.sendToQueue("bench", PAYLOAD, { persistent: true }, done);
        };
        const done = (error: unknown) => {
          if (error) reject(error);
          else if (++confirmed === count) resolve();
          else send();
        };
        for (let i = 0; i < WINDOW; i++) send();
      });
  },
};

const [client = "", url = "", messages] = process.argv.slice(2);
let remaining = 0;
let finish = () => {};
const publish = await CLIENTS[client]?.(url, () => {
  if (--remaining === 0) finish();
});

async function run(count: number): Promise<Result> {
  const [started, cpu] = [performance.now(), process.cpuUsage()];
  const handled = new Promise<void>((resolve) => {
    finish = resolve;
  });
  remaining = count;
  await Promise.all([publish?.(count), handled]);
  const { user, system } = process.cpuUsage(cpu);
  const seconds = (performance.now() - started) / 1000;
  return { perSecond: count / seconds, cpuMicros: (user + system) / count };
}

// The first run lets the compiler optimize.
await run(20_000);
console.log(JSON.stringify(await run(Number(messages))));
process.exit();
