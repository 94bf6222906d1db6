/** Runs the ready jobs of several queues, taking one from each in turn. */

import type { Client } from "../client.js";
import type { Handler } from "../consume/job.js";
import type { WorkerOptions } from "../consume/worker.js";
import { CourantError } from "../errors.js";
import { toCount } from "../time.js";
import type { Destination } from "../wire/destination.js";
import type { CallOptions } from "./call.js";
import { Stepper, toRoute } from "./stepper.js";

/** A handler for each queue. An object adds options, such as `schema`, for one queue. */
export type Handlers<Types = Record<`queue:${string}`, unknown>> = {
  [Name in keyof Types]:
    | Handler<Types[Name]>
    | ({ handler: Handler<Types[Name]> } & WorkerOptions<Types[Name]>);
};

export interface RunAllOptions extends CallOptions {
  /** The call fails if another job is ready after this many (10,000). */
  maxJobs?: number | undefined;
}

export async function runAll(
  client: Client,
  handlers: Handlers,
  { client: _, maxJobs = 10_000, ...shared }: RunAllOptions,
): Promise<number> {
  toCount("maxJobs", maxJobs, 1);
  const routes = Object.entries(handlers).map(([queue, entry]) => {
    const { handler, ...own } = typeof entry === "function" ? { handler: entry } : { ...entry };
    const options = { ...shared, ...own };
    return { ...toRoute(client, queue as Destination, handler, options), signal: options.signal };
  });
  const stepper = await Stepper.open(client);
  let count = 0;
  try {
    for (let before = -1; count > before;) {
      before = count;
      for (const route of routes) {
        shared.signal?.throwIfAborted();
        route.signal?.throwIfAborted();
        const lease = await stepper.fetch(route);
        if (!lease) continue;
        if (count === maxJobs) {
          await stepper.giveBack(lease);
          throw tooMany(route.origin.target.destination, maxJobs);
        }
        await stepper.run(lease, route);
        count += 1;
      }
    }
    return count;
  } finally {
    await stepper.close();
  }
}

function tooMany(queue: string, maxJobs: number): CourantError {
  const message =
    `runAll reached maxJobs (${maxJobs}), but ${queue} still has a ready job. Check for a ` +
    "handler that always enqueues another job or snoozes without a delay, or raise maxJobs.";
  return new CourantError(message, "too-many-jobs", "changed");
}
