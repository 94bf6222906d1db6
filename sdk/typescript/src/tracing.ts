import type { Job } from "./consume/job.js";
import type { TraceContext } from "./net/platform.js";
import type { Destination } from "./wire/destination.js";
import type { Properties } from "./wire/properties.js";

type Headers = NonNullable<Properties["headers"]>;

/** Hooks that create spans. `courant-client/otel` implements them for OpenTelemetry. */
export interface Tracing {
  /**
   * Called for each outgoing message. It can change `headers`. The returned function is called
   * when the message is confirmed or has failed.
   */
  publish(destination: Destination, headers: Headers): (error?: Error) => void;
  /** Wraps each call of a worker's handler. */
  process(job: Job, run: () => unknown): unknown;
}

export function traceOf({ headers }: Properties): TraceContext | undefined {
  if (typeof headers?.traceparent !== "string") return undefined;
  const tracestate = typeof headers.tracestate === "string" ? headers.tracestate : undefined;
  return { traceparent: headers.traceparent, tracestate };
}

/** Adds a trace context to a message that has none. */
export function withTrace<T extends Pick<Properties, "headers">>(
  options: T,
  trace: TraceContext | undefined,
): T {
  if (!trace || options.headers?.traceparent !== undefined) return options;
  return { ...options, headers: { ...options.headers, ...trace } };
}
