/** Creates OpenTelemetry spans. It requires the package `@opentelemetry/api`. */

import {
  context,
  propagation,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
} from "@opentelemetry/api";
import { Snooze } from "./consume/job.js";
import { asError } from "./errors.js";
import type { Tracing } from "./tracing.js";

/** Returns a value for the `tracing` option, which creates a span for each publish and each job. */
export function openTelemetry(tracer = trace.getTracer("courant-client")): Tracing {
  return {
    publish(destination, headers) {
      const active = context.active();
      // Without a context manager, as in most browsers, `job.publish` passes the parent in headers.
      const parent = trace.getSpan(active) ? active : propagation.extract(active, headers);
      const options = { kind: SpanKind.PRODUCER, attributes: describe("send", destination) };
      const span = tracer.startSpan(`send ${destination}`, options, parent);
      propagation.inject(trace.setSpan(parent, span), headers);
      return (error) => end(span, error);
    },

    async process(job, run) {
      // The active context may be that of an unrelated job, which freed this one's slot.
      const parent = propagation.extract(ROOT_CONTEXT, job.headers);
      const attributes = { ...describe("process", job.source), "messaging.message.id": job.id };
      const options = { kind: SpanKind.CONSUMER, attributes };
      const span = tracer.startSpan(`process ${job.source}`, options, parent);
      try {
        await context.with(trace.setSpan(parent, span), run);
        end(span);
      } catch (error) {
        end(span, error instanceof Snooze ? undefined : asError(error));
        throw error;
      }
    },
  };
}

function describe(operation: "send" | "process", destination: string) {
  return {
    "messaging.system": "courant",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": destination.slice(destination.indexOf(":") + 1),
  };
}

function end(span: Span, error?: Error): void {
  if (error) {
    span.recordException(error);
    span.setAttribute("error.type", error.name);
    span.setStatus({ code: SpanStatusCode.ERROR, message: error.message });
  }
  span.end();
}
