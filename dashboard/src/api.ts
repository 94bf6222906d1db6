/** Requests to the broker, with the login of this tab. Names are escaped, answers are typed. */

/** A refusal of the broker, in its own words. */
export class Refused extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

let onLogin: () => void = () => undefined;
let onAnswer: (isThere: boolean) => void = () => undefined;
let namespace = "/";

/** Calls back when the broker wants a login. */
export function whenLoginIsNeeded(then: () => void): void {
  onLogin = then;
}

/** Calls back with each answer of the broker, and with `false` for each that did not come. */
export function whenAnswered(then: (isThere: boolean) => void): void {
  onAnswer = then;
}

/** All names of further requests belong to this namespace. */
export function setNamespace(name: string): void {
  namespace = name;
}

/** The storage key of the login. Brokers behind one proxy share an origin, but not passwords. */
function loginKey(): string {
  return `courant-login:${location.pathname}`;
}

/** Keeps a user and a password until the tab is closed. */
export function logIn(user: string, password: string): void {
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  sessionStorage.setItem(loginKey(), btoa(String.fromCharCode(...bytes)));
}

export function logOut(): void {
  sessionStorage.removeItem(loginKey());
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
  const said = Object.entries(query).filter(([, value]) => value !== null && value !== "");
  if (said.length === 0) return path;
  const parameters = new URLSearchParams(said.map(([name, value]) => [name, String(value)]));
  return `${path}${path.includes("?") ? "&" : "?"}${parameters}`;
}

/** Sends a request, and gives what the answer holds; throws `Refused`. */
export async function ask<T>(
  method: string,
  path: string,
  body?: unknown,
  signal?: AbortSignal,
): Promise<T> {
  const headers: Record<string, string> = { "X-Requested-With": "XMLHttpRequest" };
  const login = sessionStorage.getItem(loginKey());
  if (login) headers.Authorization = `Basic ${login}`;
  if (body !== undefined) headers["Content-Type"] = "application/json";
  const joint = path.includes("?") ? "&" : "?";
  const place = namespace === "/" ? "" : `${joint}namespace=${encodeURIComponent(namespace)}`;
  const response = await fetch(`v1/${path}${place}`, {
    method,
    headers,
    cache: "no-store",
    body: body === undefined ? null : JSON.stringify(body),
    signal: signal ?? null,
  }).catch((reason: unknown) => {
    if (signal?.aborted) throw reason;
    onAnswer(false);
    throw new Refused(0, "The broker does not answer. Is it running?");
  });
  onAnswer(true);
  if (response.status === 401) onLogin();
  const text = await response.text();
  const isJson = response.headers.get("Content-Type")?.includes("json") ?? false;
  const answer: unknown = isJson && text ? JSON.parse(text) : undefined;
  if (response.ok) return answer as T;
  const { detail } = (answer ?? {}) as { detail?: string };
  throw new Refused(response.status, detail ?? `The broker answered ${response.status}.`);
}

/** As `ask`, for what changes something: all that is on the page is read again. */
export async function change<T>(method: string, path: string, body?: unknown): Promise<T> {
  const answer = await ask<T>(method, path, body);
  readAgain();
  return answer;
}

/** Has everything that is on the page read again, now. */
export function readAgain(): void {
  dispatchEvent(new Event("courant-changed"));
}

/** Calls back when that is due; gives what ends it. */
export function whenChanged(then: () => void): () => void {
  addEventListener("courant-changed", then);
  return () => {
    removeEventListener("courant-changed", then);
  };
}

/** What went wrong, for people. */
export function reason(problem: unknown): string {
  return problem instanceof Error ? problem.message : String(problem);
}
