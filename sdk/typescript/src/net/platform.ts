import type { Outputs } from "../consume/outputs.js";
import type { Endpoint, TlsOptions } from "./options.js";

/** A byte stream to the broker. */
export interface Transport {
  /** The number of written bytes that have not left this process yet. */
  readonly backlog: number;
  write(bytes: Uint8Array): void;
  close(): void;
}

export interface TransportEvents {
  open(): void;
  data(chunk: Uint8Array): void;
  close(cause: Error): void;
}

/** The W3C trace context of a message. */
export interface TraceContext {
  traceparent: string;
  tracestate: string | undefined;
}

/** The state of the handler that is running. */
export interface Scope {
  trace: TraceContext | undefined;
  outputs: Outputs;
}

/** Everything that differs between Node.js and browsers. */
export interface Platform {
  dial(endpoint: Endpoint, tls: TlsOptions | undefined, events: TransportEvents): Transport;
  /** Runs a task soon, but late enough that the writes of this turn form one batch. */
  defer(task: () => void): void;
  /** Runs a task after the event loop has had a chance to handle timers and I/O. */
  nextTurn(task: () => void): void;
  /** Makes a scope current for a function and everything that it awaits. */
  withScope<T>(scope: Scope, run: () => T): T;
  currentScope(): Scope | undefined;
  /** Runs `task` when the process exits. Returns a function that cancels this. */
  onExit(task: () => void): () => void;
  /** Browsers have no host name. */
  hostname?: () => string;
}
