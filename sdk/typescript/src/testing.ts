/** Starts a real broker for tests, lists and runs its jobs, and advances its clock. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { callAdmin } from "./admin/admin.js";
import type { Client } from "./client.js";
import { clearTimer } from "./clock.js";
import type { Handler } from "./consume/job.js";
import { ConfigError } from "./errors.js";
import { connect } from "./index.js";
import type { ConnectOptions } from "./net/options.js";
import type { PublishOptions } from "./publish/confirmed.js";
import type { Queue } from "./queue.js";
import { type CallOptions, call, type JobOutcome } from "./testing/call.js";
import { type JobsOptions, listJobs, type QueuedJob } from "./testing/jobs.js";
import { type Handlers, type RunAllOptions, runAll } from "./testing/run-all.js";
import { after, Deferred, type Duration, toMs } from "./time.js";

export type { CallOptions, Handlers, JobOutcome, JobsOptions, QueuedJob, RunAllOptions };

export interface BrokerOptions {
  /**
   * The broker's executable. The default is the first of `COURANT_BIN`, the installed
   * `courant-server` package and `courant` on the `PATH`.
   */
  binary?: string | undefined;
  /**
   * Additional arguments for `courant serve`. Without `args` and `env`, the broker gets
   * `--test-mode`. Otherwise include that flag if you need `advance` or `deliverTwice`.
   */
  args?: readonly string[] | undefined;
  /** Its environment variables. It does not inherit those that start with `COURANT_`. */
  env?: Readonly<Record<string, string>> | undefined;
}

export interface TestModeOptions {
  /** The client whose login applies. The default is a plain client. */
  client?: Client | undefined;
}

const START_MS = 30_000;
/** Cleanups for brokers that are still running when the process exits. */
const leftovers = new Set<() => void>();
process.once("exit", () => {
  for (const cleanUp of leftovers) cleanUp();
});

/** A broker on free loopback ports, with a temporary data directory. */
export class TestBroker implements AsyncDisposable {
  readonly #directory: string;
  readonly #options: BrokerOptions;
  readonly #clients: Client[] = [];
  #process: ChildProcess | undefined;
  /** Resolves when the process that was killed last has released its data and ports. */
  #killed: Promise<unknown> | undefined;
  #helperClient: Client | undefined;
  #native = "127.0.0.1:0";
  #http = "127.0.0.1:0";

  /** @internal */
  constructor(directory: string, options: BrokerOptions) {
    this.#directory = directory;
    this.#options = options;
    leftovers.add(this.#cleanUp);
  }

  get url(): string {
    return `courant://${this.#native}`;
  }

  /** The URL for browsers. */
  get wsUrl(): string {
    return `ws://${this.#http}`;
  }

  /** The URL of the HTTP API and the dashboard. */
  get httpUrl(): string {
    return `http://${this.#http}`;
  }

  /** Connects a client that creates queues and topics on first use. `stop` closes it. */
  async connect(options: ConnectOptions = {}): Promise<Client> {
    const client = await connect(this.url, { declare: true, ...options });
    this.#clients.push(client);
    return client;
  }

  /**
   * Lists the jobs that wait in a queue, in order of publishing, without consuming them. A missing
   * queue has none. Rejects with a `DecodeError` if a payload cannot be decoded.
   */
  async jobs<T = unknown>(
    queue: `queue:${string}` | Queue<T>,
    options: JobsOptions<T> = {},
  ): Promise<QueuedJob<T>[]> {
    const { client = typeof queue === "string" ? undefined : queue.client } = options;
    return listJobs(await this.#clientFor({ client }), queue, options);
  }

  /**
   * Runs a handler once with a real job, on a private queue that is deleted afterward. Rejects with
   * the handler's own error if it fails. The job runs at once, even if it has a delay.
   */
  async call<T = unknown>(
    handler: Handler<T>,
    data: unknown,
    publishOptions: PublishOptions = {},
    options: CallOptions<T> = {},
  ): Promise<JobOutcome> {
    return call(await this.#clientFor(options), handler as Handler, data, publishOptions, options);
  }

  /**
   * Runs ready jobs one at a time until these queues have none, and returns their number. At the
   * first failure, it nacks the job as a worker would, and rejects with the handler's own error.
   */
  async runAll<Types extends Record<`queue:${string}`, unknown>>(
    handlers: Handlers<Types>,
    options: RunAllOptions = {},
  ): Promise<number> {
    return runAll(await this.#clientFor(options), handlers as Handlers, options);
  }

  /**
   * Advances the broker's clock, and resolves after the delays, retry delays, TTLs and schedules
   * that are due have run. It expires no lease. Rejects with a `BrokerError` unless the
   * broker is in test mode.
   */
  async advance(duration: Duration, options: TestModeOptions = {}): Promise<void> {
    const ms = toMs("duration", duration);
    await callAdmin((await this.#clientFor(options)).internals.link, "advance_clock", { ms });
  }

  /**
   * Sets whether the broker delivers each job again after its first ack, until a restart. An ack in
   * a transaction, such as `complete`, is final. Rejects with a `BrokerError` unless the broker is
   * in test mode.
   */
  async deliverTwice(enabled = true, options: TestModeOptions = {}): Promise<void> {
    await callAdmin((await this.#clientFor(options)).internals.link, "deliver_twice", { enabled });
  }

  /** Ends the broker with SIGKILL, and keeps its data. */
  async kill(): Promise<void> {
    const child = this.#process;
    this.#process = undefined;
    if (child?.pid !== undefined && child.kill("SIGKILL")) this.#killed = once(child, "exit");
    await this.#killed;
  }

  /** Kills the broker if it is running, and starts it with the same data and ports. */
  async restart(): Promise<void> {
    await this.kill();
    const { binary = process.env.COURANT_BIN || defaultBinary(), args, env } = this.#options;
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("COURANT_"));
    // The caller's settings can conflict with test mode. Empty ones can be filled before a restart.
    const flags = args ?? (env ? [] : ["--test-mode"]);
    // Vitest ends its workers without an exit event, but that still closes the broker's stdin.
    this.#process = spawn(binary, ["serve", "--until-stdin-ends", ...flags], {
      stdio: ["pipe", "pipe", "pipe"],
      env: {
        ...Object.fromEntries(inherited),
        COURANT_DATA: this.#directory,
        COURANT_NATIVE_ADDRESS: this.#native,
        COURANT_HTTP_ADDRESS: this.#http,
        COURANT_AMQP_ADDRESS: "off",
        COURANT_MQTT_ADDRESS: "off",
        ...env,
      },
    });
    const banner = await waitUntilReady(this.#process, binary);
    const address = (name: string) =>
      new RegExp(`^${name} .*ready on (\\S+:\\d+)`, "m").exec(banner);
    this.#native = address("native")?.[1] ?? this.#native;
    this.#http = address("http")?.[1] ?? this.#http;
  }

  /** Closes the clients that `connect` created, ends the broker and deletes its data. */
  async stop(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
    await this.kill();
    await rm(this.#directory, { recursive: true, force: true });
    leftovers.delete(this.#cleanUp);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  async #clientFor({ client }: { client?: Client | undefined }): Promise<Client> {
    if (client) return client;
    this.#helperClient ??= await this.connect({ logger: { info() {}, warn() {} } });
    return this.#helperClient;
  }

  readonly #cleanUp = () => {
    this.#process?.kill("SIGKILL");
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 3 });
  };
}

/** Starts a broker, and resolves when it accepts connections. */
export async function startBroker(options: BrokerOptions = {}): Promise<TestBroker> {
  const broker = new TestBroker(await mkdtemp(join(tmpdir(), "courant-")), options);
  try {
    await broker.restart();
    return broker;
  } catch (error) {
    await broker.stop();
    throw error;
  }
}

/** Prefers the npm package's command, which is on the `PATH` only in npm's scripts. */
function defaultBinary(): string {
  // Search from the working directory, and then from the main script.
  for (const file of ["package.json", ...process.argv.slice(1, 2)]) {
    try {
      return createRequire(resolve(file)).resolve("courant-server/bin/courant");
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  return "courant";
}

/** Resolves with the broker's standard output, which lists its addresses. */
function waitUntilReady(child: ChildProcess, binary: string): Promise<string> {
  const ready = new Deferred<string>();
  const fail = (why: string) => ready.reject(new ConfigError(`cannot start ${binary}: ${why}`));
  const timer = after(START_MS, () => fail(`it was not ready within ${START_MS} ms\n${log}`));
  let [banner, log] = ["", ""];
  child.stdout?.setEncoding("utf8").on("data", (text: string) => {
    banner += text;
    if (banner.includes(" is ready.")) ready.resolve(banner);
  });
  child.stderr?.setEncoding("utf8").on("data", (text: string) => {
    log = (log + text).slice(-4096);
  });
  child.on("error", ({ message }) => fail(`${message}. Install Courant, or set COURANT_BIN.`));
  child.on("close", (code) => fail(`it exited with code ${code}\n${log}`));
  return ready.promise.finally(() => clearTimer(timer));
}
