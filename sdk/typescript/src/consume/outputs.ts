/**
 * Keeps a job from being acked before the broker has its messages, and from failing an attempt
 * because the broker cannot take them.
 */

import { BrokerError, ConnectionError, type TimeoutError } from "../errors.js";
import type { Platform } from "../net/platform.js";
import { Deferred } from "../time.js";

/** Errors about the broker and not the message: too much in flight, memory, disk, no leader. */
export const ALARMS = new Set([604, 613, 703, 704]);
/** The errors of a full queue or namespace. */
export const FULL = new Set([403, 608, 612]);
/** The others come from a broker that is overloaded, is stopping or is changing its leader. */
const TROUBLES = new Set([...ALARMS, ...FULL, 614, 700, 701, 705, 709, 710]);
/** A handler that has waited this long for a confirm is not to blame for its timeout. */
const STALLED_MS = 500;
const CAUSES_MAX = 16;

const blamed = new WeakSet<Error>();
/** Set during `job.publish`, because browsers have no async context. */
let explicit: Outputs | undefined;

/** Marks a timeout as the broker's fault, unlike one of a reply or a result. */
export function blameBroker(error: TimeoutError): TimeoutError {
  blamed.add(error);
  return error;
}

/** Returns true if an error or one of its causes is a temporary error of the broker. */
export function isTrouble(error: unknown): boolean {
  for (let it = error, depth = 0; it instanceof Error && depth < CAUSES_MAX; depth++) {
    if (blamed.has(it) || it instanceof ConnectionError) return true;
    if (it instanceof BrokerError && TROUBLES.has(it.number)) return true;
    it = Object.getOwnPropertyDescriptor(it, "cause")?.value;
  }
  return false;
}

type Output = "messages" | "commits";

/** The unconfirmed messages and transactions of one handler. */
export class Outputs {
  /** The handler has returned, so later messages do not belong to its job. */
  hasReturned = false;
  /** The broker has made a commit wait. */
  hasWaited = false;
  messages = 0;
  commits = 0;
  /** The first error that the handler has not seen. */
  #failure: Error | undefined;
  #since = 0;
  #idle: Deferred | undefined;

  /** Counts an output of the running handler, if there is one, until `end`. */
  static begin(platform: Platform, type: Output): Outputs | undefined {
    const outputs = explicit ?? platform.currentScope()?.outputs;
    if (!outputs || outputs.hasReturned) return undefined;
    if (outputs.messages === 0) outputs.#since = performance.now();
    outputs[type] += 1;
    return outputs;
  }

  end(type: Output, failure?: Error): void {
    this[type] -= 1;
    this.#failure ??= failure;
    this.#since = performance.now();
    if (this.messages > 0) return;
    this.#idle?.resolve();
    this.#idle = undefined;
  }

  /** Ends a call. If the handler has returned, its error fails the job instead of the process. */
  endCall(type: Output, call: Promise<unknown>, error?: Error): void {
    if (this.hasReturned) call.catch(() => {});
    this.end(type, this.hasReturned ? error : undefined);
  }

  /** Counts what a function publishes before it returns. */
  during<T>(run: () => T): T {
    const outer = explicit;
    explicit = this;
    try {
      return run();
    } finally {
      explicit = outer;
    }
  }

  get isConfirmed(): boolean {
    return this.messages + this.commits === 0 && !this.#failure;
  }

  get isStalled(): boolean {
    return this.hasWaited || (this.messages > 0 && performance.now() - this.#since >= STALLED_MS);
  }

  /** Waits for the messages, and optionally the commits. It rejects if one of them has failed. */
  async confirmed(withCommits: boolean): Promise<void> {
    while (this.messages > 0 || (withCommits && this.commits > 0)) {
      this.#idle ??= new Deferred();
      await this.#idle.promise;
    }
    if (this.#failure) throw this.#failure;
  }
}
