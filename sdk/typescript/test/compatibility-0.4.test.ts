/** The declarations that 0.4.0 added to those in `released-api.ts`. They must not be edited. */

import assert from "node:assert/strict";
import { test } from "node:test";
import * as browser from "../src/browser.js";
import * as now from "../src/index.js";
import type * as old from "./released-api.js";

type CompleteOptions = Pick<
  now.MessageOptions,
  "codec" | "contentType" | "contentEncoding" | "headers"
>;
type Dialect = "postgres" | "mysql" | "sqlite";
interface Executor {
  readonly dialect: Dialect;
  readonly runStatement: (statement: Statement) => PromiseLike<number | bigint | null | undefined>;
}
interface JobCopy {
  queue: string;
  id: string;
  firstId: string;
  state: Open<QueuedState | "retained">;
  enqueued: Date | undefined;
  until: Date | undefined;
  deliveries: number;
  failed: number;
  reason: string;
  bytes: number;
  preview: Uint8Array;
  properties: now.Properties;
}
interface JobEvent {
  time: Date;
  queue: string;
  event: Open<"failed" | "dead_lettered" | "moved" | "canceled" | "discarded" | "acked">;
  cause: string;
  consumer: string;
  reason: string;
}
interface JobOptions {
  queue?: string | undefined;
}
type JobState = Open<QueuedState | "acked" | "canceled" | "discarded" | "unknown">;
interface JobStatus {
  state: JobState;
  copies: JobCopy[];
  events: JobEvent[];
  since: Date;
}
type Middleware<T = unknown> = {
  call(job: now.Job<T>, next: () => Promise<unknown>): unknown;
}["call"];
interface ResultOptions {
  timeout?: now.Duration | undefined;
  signal?: AbortSignal | undefined;
  codec?: now.Codec | undefined;
}
interface Statement {
  readonly text: string;
  readonly strings: TemplateStringsArray;
  readonly values: never[];
}
type TokenSource = (options: { signal: AbortSignal }) => string | PromiseLike<string>;
type Open<Name extends string> = Name | (string & {});
type QueuedState = "ready" | "delayed" | "blocked" | "delivered" | "leaving" | "dead";

interface Client {
  jobStatus: (id: string, options?: JobOptions) => Promise<JobStatus>;
  cancel: (id: string, options?: JobOptions) => Promise<boolean>;
  result: <T = unknown>(id: string, options?: ResultOptions) => Promise<now.Message<T>>;
}
interface Job {
  complete: (data: unknown, options?: CompleteOptions) => Promise<void>;
}
interface Queue {
  declare: (settings?: old.QueueSettings) => Promise<now.Queue<Date>>;
}
interface ConnectOptions extends old.ConnectOptions {
  tokenSource?: TokenSource | undefined;
}
interface WorkerOptions extends old.WorkerOptions<Date> {
  middleware?: readonly Middleware<Date>[] | undefined;
}
interface Values {
  LeaseLostError: new (
    message: string,
    details?: { cause?: unknown; outcomeUnknown?: boolean },
  ) => old.LeaseLostError;
  NoResultError: new (
    id: string,
    status: JobStatus,
  ) => old.CourantError & { name: "NoResultError"; status: JobStatus };
  executor: (dialect: Dialect, run: Executor["runStatement"]) => Executor;
  inbox: (tx: Executor, message: old.InboxKey, options?: old.InboxOptions) => Promise<boolean>;
  outbox: (tx: Executor, options?: old.OutboxOptions) => now.Outbox<Executor>;
}

type All<Checks extends Record<keyof Checks, true>> = Checks;
type Provides<Now, Old> = [Now, keyof Old] extends [Old, keyof Now] ? true : false;
type Same<Now, Old> = [Old] extends [Now] ? Provides<Now, Old> : false;

export type Types = All<{
  Client: Provides<now.Client, Client>;
  Job: Provides<now.Job, Job>;
  Queue: Provides<now.Queue<Date>, Queue>;
  WorkerOptions: Same<now.WorkerOptions<Date>, WorkerOptions>;
  ConnectOptions: Same<now.ConnectOptions, ConnectOptions>;
  CompleteOptions: Same<now.CompleteOptions, CompleteOptions>;
  Dialect: Same<now.Dialect, Dialect>;
  Executor: Same<now.Executor, Executor>;
  JobCopy: Same<now.JobCopy, JobCopy>;
  JobEvent: Same<now.JobEvent, JobEvent>;
  JobOptions: Same<now.JobOptions, JobOptions>;
  JobState: Same<now.JobState, JobState>;
  JobStatus: Same<now.JobStatus, JobStatus>;
  Middleware: Same<now.Middleware, Middleware>;
  ResultOptions: Same<now.ResultOptions, ResultOptions>;
  Statement: Same<now.Statement, Statement>;
  TokenSource: Same<now.TokenSource, TokenSource>;
}>;

test("both entry points have the values that 0.4.0 added", () => {
  const entries: Values[] = [now, browser];
  for (const { NoResultError, executor } of entries) {
    assert.ok(NoResultError.prototype instanceof now.CourantError);
    assert.equal(executor("sqlite", async () => 1).dialect, "sqlite");
  }
});
