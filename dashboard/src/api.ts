/** Sends requests to the broker with this tab's credentials. */
import { withLogin } from "./credentials.ts";
import { describe, type Failure } from "./errors.ts";
import { parseJson } from "./json.ts";

/** A failed request. The status is 0 if the broker did not respond or was not contacted. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
    /** The name of the broker's error, such as `no-leader`. */
    readonly code = "",
  ) {
    super(message);
  }
}

let onLogin: () => void = () => undefined;
let onResponse: (isReachable: boolean) => void = () => undefined;
let namespace = "/";

/** Registers the callback for a response that requires a login. */
export function whenLoginIsNeeded(then: () => void): void {
  onLogin = then;
}

/** Registers a callback that learns after each request whether the broker responded. */
export function whenResponded(then: (isReachable: boolean) => void): void {
  onResponse = then;
}

/** Sets the namespace of all later requests. */
export function setNamespace(name: string): void {
  namespace = name;
}

/**
 * Builds a path below /v1 and escapes the names in it: at`queues/${name}/messages`.
 *
 * Browsers resolve `.` and `..` even when they are percent-encoded, and proxies decode slashes and
 * backslashes. If a path has such a name, all of its names are encoded twice, and `escaped=twice`
 * tells the broker to decode them twice.
 */
export function at(parts: TemplateStringsArray, ...names: string[]): string {
  const isDots = (name: string) => name === "." || name === "..";
  const once = (name: string) =>
    isDots(name) ? name.replaceAll(".", "%2E") : encodeURIComponent(name);
  const escaped = names.map(once);
  if (!names.some((name) => isDots(name) || /[/\\]/.test(name))) {
    return String.raw({ raw: parts }, ...escaped);
  }
  const path = String.raw({ raw: parts }, ...escaped.map(encodeURIComponent));
  return withQuery(path, { escaped: "twice" });
}

/** Adds the parameters that have a value to a path, which may already have a query. */
export function withQuery(path: string, query: Record<string, string | number | null>): string {
  const fields = Object.entries(query).filter(([, value]) => value !== null && value !== "");
  if (fields.length === 0) return path;
  const parameters = new URLSearchParams(fields.map(([name, value]) => [name, String(value)]));
  return `${path}${path.includes("?") ? "&" : "?"}${parameters}`;
}

/** Sends a request and returns the parsed response. Throws `ApiError`. */
export async function request<T>(
  method: string,
  path: string,
  body?: unknown,
  signal?: AbortSignal,
  within = namespace,
): Promise<T> {
  const headers: Record<string, string> = { "X-Requested-With": "XMLHttpRequest" };
  if (body !== undefined) headers["Content-Type"] = "application/json";
  const joint = path.includes("?") ? "&" : "?";
  const place = within === "/" ? "" : `${joint}namespace=${encodeURIComponent(within)}`;
  const response = await withLogin((login) => fetch(`v1/${path}${place}`, {
    method,
    headers: login ? { ...headers, Authorization: login } : headers,
    cache: "no-store",
    body: body === undefined ? null : JSON.stringify(body),
    signal: signal ?? null,
  })).catch((reason: unknown) => {
    if (signal?.aborted) throw reason;
    onResponse(false);
    throw new ApiError(0, "Cannot reach the broker. Check that it is running.");
  });
  onResponse(true);
  if (response.status === 401) onLogin();
  const text = await response.text();
  const isJson = response.headers.get("Content-Type")?.includes("json") ?? false;
  const parsed = isJson && text ? parseJson(text) : undefined;
  if (response.ok) return parsed as T;
  const detail = `The broker returned HTTP ${response.status}.`;
  const failure = { detail, ...parsed as Partial<Failure> };
  throw new ApiError(response.status, describe(failure), failure.name);
}

/** Runs an operation of the admin API. */
export function admin<T>(operation: Record<string, unknown>, signal?: AbortSignal): Promise<T> {
  return request<T>("POST", "admin", operation, signal);
}

/** Like `request`, but refreshes the page's data afterward. */
export async function change<T>(method: string, path: string, body?: unknown): Promise<T> {
  const parsed = await request<T>(method, path, body);
  refresh();
  return parsed;
}

/** Reloads all data on the page immediately. */
export function refresh(): void {
  dispatchEvent(new Event("courant-changed"));
}

/** Registers a callback for `refresh`. Returns a function that removes it. */
export function whenChanged(then: () => void): () => void {
  addEventListener("courant-changed", then);
  return () => {
    removeEventListener("courant-changed", then);
  };
}

/** Returns the message of a caught error. */
export function reason(problem: unknown): string {
  return problem instanceof Error ? problem.message : String(problem);
}
