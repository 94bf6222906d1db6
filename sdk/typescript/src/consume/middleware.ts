/** Composes a worker's middleware and its handler into one function. */

import { generatorError, isGenerator } from "../checks.js";
import { ConfigError } from "../errors.js";
import type { Handler, Job } from "./job.js";

/**
 * Wraps a worker's handler. `next` runs the rest of the chain, and rejects with its error. The
 * worker treats the result of the outermost middleware as that of a handler.
 */
export type Middleware<T = unknown> = {
  // A method's parameters are bivariant, so `WorkerOptions<T>` remains a `WorkerOptions<unknown>`.
  call(job: Job<T>, next: () => Promise<unknown>): unknown;
}["call"];

/** Returns the chain, in which the first middleware is the outermost. */
export function compose(middleware: readonly Middleware[], handler: Handler): Handler {
  if (!Array.isArray(middleware) || [...middleware].some((each) => typeof each !== "function")) {
    throw new ConfigError("middleware must be an array of functions");
  }
  if (middleware.some(isGenerator)) throw generatorError("a middleware");
  if (middleware.length === 0) return handler;
  const innermost: Handler = async (job) => checked(await handler(job), "the handler");
  return middleware.reduceRight(wrap, innermost);
}

function wrap(inner: Handler, middleware: Middleware): Handler {
  return async (job) => {
    const calls: Call[] = [];
    const running = new Set<Call>();
    const next = (): Call => {
      const call = new Call((resolve) => resolve(inner(job)));
      running.add(call);
      call.track(calls, () => running.delete(call));
      return call;
    };
    const errors: unknown[] = [];
    let result: unknown;
    try {
      result = await middleware(job, next);
    } catch (error) {
      errors.push(error);
    }
    // A job must not be acked or retried while it runs, or acked after it has failed.
    const unfinished = new Set(running);
    for (const call of calls) {
      if (unfinished.has(call) || !call.isAwaited) await call.wait((error) => errors.push(error));
    }
    if (errors.length > 0) throw errors[0];
    return checked(result, "a middleware");
  };
}

/** Each result is checked where it arises, because a middleware need not pass it on. */
function checked(result: unknown, what: string): unknown {
  if (isGenerator(result)) throw generatorError(what);
  return result;
}

/**
 * The result of `next`, or a promise derived from it, to which its error moves. `await`, `catch`
 * and `finally` all call `then` on a subclass.
 */
class Call extends Promise<unknown> {
  isAwaited = false;
  #calls: Call[] | undefined;

  // biome-ignore lint/suspicious/noThenProperty: This class is a promise.
  override then<A, B>(
    onResult?: ((result: unknown) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.isAwaited = true;
    const derived = super.then(onResult, onError);
    if (this.#calls) (derived as Promise<unknown> as Call).track(this.#calls);
    return derived;
  }

  /** Adds this promise and those derived from it to `calls`, and prevents unhandled rejections. */
  track(calls: Call[], onEnd: () => void = () => {}): void {
    this.#calls = calls;
    calls.push(this);
    super.then(onEnd, onEnd);
  }

  /** Like `catch`, but the result is not tracked. */
  wait(onError: (error: unknown) => void): Promise<unknown> {
    return super.then(undefined, onError);
  }
}
