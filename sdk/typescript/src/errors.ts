/** Whether a failed operation can succeed: never, after you change it, or later as it is. */
export type Retry = "never" | "changed" | "later";

interface Details {
  cause?: unknown;
  outcomeUnknown?: boolean;
}

/** The base class of every error that this package reports. */
export class CourantError extends Error {
  override readonly name: string = "CourantError";
  /** A stable name for the cause, such as `timeout` or the broker's `no-such-queue`. */
  readonly code: string;
  readonly retry: Retry;
  /** True if the request was sent and the broker may have applied it. */
  readonly outcomeUnknown: boolean;

  constructor(message: string, code: string, retry: Retry, details: Details = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.code = code;
    this.retry = retry;
    this.outcomeUnknown = details.outcomeUnknown ?? false;
  }
}

/** The broker rejected a request. */
export class BrokerError extends CourantError {
  override readonly name = "BrokerError";
  /** The number in the broker's error reference. */
  readonly number: number;

  constructor(message: string, number: number, code: string, retry: Retry, details?: Details) {
    super(message, code, retry, details);
    this.number = number;
  }

  /** @internal A resend was rejected, but the first attempt may have been stored. */
  withUnknownOutcome(): BrokerError {
    const { message, number, code, retry } = this;
    return new BrokerError(message, number, code, retry, { outcomeUnknown: true });
  }
}

/** A URL, option, destination, message or configuration file is invalid. Nothing was sent. */
export class ConfigError extends CourantError {
  override readonly name = "ConfigError";

  constructor(message: string, details?: Details) {
    super(message, "config", "changed", details);
  }
}

/** No address accepted the connection, or it was lost during a request that cannot be repeated. */
export class ConnectionError extends CourantError {
  override readonly name = "ConnectionError";

  constructor(message: string, details?: Details) {
    super(message, "connection", "later", details);
  }
}

/** A confirm, a reply or a handler took too long. */
export class TimeoutError extends CourantError {
  override readonly name = "TimeoutError";

  constructor(message: string, details?: Details) {
    super(message, "timeout", "later", details);
  }
}

/** The client, publisher or worker was closed. */
export class ClosedError extends CourantError {
  override readonly name = "ClosedError";

  constructor(message: string, details?: Details) {
    super(message, "closed", "never", details);
  }
}

/** There is no capacity for another unconfirmed message in this process. */
export class QueueFullError extends CourantError {
  override readonly name = "QueueFullError";

  constructor(message: string) {
    super(message, "publisher-full", "later");
  }
}

/** A mandatory message or a request reached no queue and no subscriber. */
export class UnroutableError extends CourantError {
  override readonly name = "UnroutableError";

  constructor(message: string) {
    super(message, "unroutable", "changed");
  }
}

/** A payload does not match its content type or schema. */
export class DecodeError extends CourantError {
  override readonly name = "DecodeError";

  constructor(message: string, details?: Details) {
    super(message, "decode", "never", details);
  }
}

/** The worker no longer holds a message, so the broker redelivers it unless it was canceled. */
export class LeaseLostError extends CourantError {
  override readonly name = "LeaseLostError";

  constructor(message: string, details?: Details) {
    super(message, "lease-lost", "never", details);
  }
}

/** A request is not a valid webhook. Respond to it with the status 401. */
export class WebhookError extends CourantError {
  override readonly name = "WebhookError";
  readonly reason: "header" | "signature" | "timestamp";

  constructor(reason: WebhookError["reason"], detail: string) {
    super(`cannot verify the webhook: ${detail}`, "webhook", "never");
    this.reason = reason;
  }
}

const CANCEL_REASONS = new Map([
  ["not_allowed", "access was revoked. Ask an administrator to restore it, or for new credentials"],
  ["queue_deleted", "its queue was deleted. Declare it again, and then subscribe again"],
]);

/** The broker ended a subscription. */
export class CancelledError extends CourantError {
  override readonly name = "CancelledError";
  /** The broker's reason, such as `queue_deleted`. */
  readonly reason: string;

  constructor(source: string, reason: string) {
    const advice = CANCEL_REASONS.get(reason);
    const why = advice ? `${advice} (${reason})` : reason;
    super(`the broker ended the subscription to ${source}: ${why}`, "cancelled", "changed");
    this.reason = reason;
  }
}

/** Returns the message of any thrown value. */
export function messageOf(error: unknown): string {
  try {
    return String(error instanceof Error ? error.message || error.name : error);
  } catch {
    return "unknown error";
  }
}

/** Returns a thrown value as an `Error`. */
export function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(messageOf(error), { cause: error });
}
