/** Single sign-on. It keeps a provider's tokens until the tab is closed, and refreshes them. */
import {
  authorize, causeOf, isRejection, redeem, redirectUri, renew, revoke,
  type Attempt, type Connection, type Provider, type Tokens,
} from "./provider.ts";

/** The times are in Unix milliseconds. */
interface Session extends Connection {
  access: string;
  refresh: string | undefined;
  refreshAt: number;
  expiresAt: number;
}

/** A token is refreshed this long before it expires, or halfway if its lifetime is short. */
const MARGIN_MS = 60_000;
const RETRY_MS = 5000;
/** A token states its expiry in whole seconds, so it can expire this much early. */
const ROUNDING_MS = 1000;
/** The time for which a navigation postpones refreshes. A page cannot tell if it was canceled. */
const LEAVING_MS = 10_000;
/** The lifetime of a token if the provider specifies none. */
const LIFETIME_S_DEFAULT = 300;

let refreshing: Promise<void> | undefined;
let leavingUntil = 0;
let failure = "";

/** Brokers behind one proxy share an origin, but not logins. */
export function storageKey(name: "login" | "session" | "attempt" | "logout" | "muted"): string {
  return `courant-${name}:${new URL(redirectUri()).pathname}`;
}

function stored(): Session | null {
  return JSON.parse(sessionStorage.getItem(storageKey("session")) ?? "null") as Session | null;
}

function store(session: Session): void {
  sessionStorage.setItem(storageKey("session"), JSON.stringify(session));
}

/** The lifetime counts from the request, because the response may have been delayed. */
function storeTokens(from: Connection, tokens: Tokens, sentAt: number, oldRefresh?: string): void {
  const { server, client, token } = from;
  const lifetime = Math.max(0, (tokens.lifetimeS ?? LIFETIME_S_DEFAULT) * 1000 - ROUNDING_MS);
  const expiresAt = sentAt + lifetime;
  const refreshAt = expiresAt - Math.min(MARGIN_MS, lifetime / 2);
  const refresh = tokens.refresh ?? oldRefresh;
  store({ server, client, token, access: tokens.access, refresh, refreshAt, expiresAt });
}

/** Returns a short name for an issuer. It has the path only if another issuer has the same host. */
export function issuerName(issuer: string, all: Provider[] = []): string {
  if (!URL.canParse(issuer)) return issuer;
  const { host, pathname } = new URL(issuer);
  const isShared = all.filter((one) => issuerName(one.issuer) === host).length > 1;
  return isShared ? host + pathname.replace(/\/$/, "") : host;
}

/** Returns the name of the provider that this tab has logged in with. */
export function sessionIssuer(): string | undefined {
  const session = stored();
  return session ? issuerName(session.server.issuer) : undefined;
}

/** Returns why the latest login failed or ended, once. */
export function takeFailure(): string {
  const text = failure;
  failure = "";
  return text;
}

/** Leaves the dashboard for the provider's login page. */
export async function startLogin(provider: Provider): Promise<void> {
  try {
    const forcesLogin = sessionStorage.getItem(storageKey("logout")) !== null;
    const [url, attempt] = await authorize(provider, forcesLogin);
    sessionStorage.removeItem(storageKey("login"));
    sessionStorage.setItem(storageKey("attempt"), JSON.stringify([attempt, location.hash]));
    location.assign(url);
  } catch (cause) {
    const text = `Cannot log in with ${issuerName(provider.issuer)}: ${causeOf(cause)}.`;
    throw new Error(text, { cause });
  }
}

/** Completes the login if a provider has redirected to this page, and restores the route. */
export async function finishLogin(): Promise<void> {
  // The implicit flow responds in the fragment, where the dashboard's routes begin with a slash.
  const fragment = /^#\w+=/.test(location.hash) && location.hash.slice(1);
  const query = [location.search, fragment || ""].map((text) => new URLSearchParams(text))
    .find((one) => ["code", "id_token", "error"].some((name) => one.has(name)));
  if (!query) return;
  const started = sessionStorage.getItem(storageKey("attempt"));
  const [attempt, hash = ""] = JSON.parse(started ?? "[]") as [Attempt?, string?];
  sessionStorage.removeItem(storageKey("attempt"));
  // The code or token must not stay in the browser's history.
  history.replaceState(null, "", redirectUri() + hash);
  if (!attempt) {
    failure = stored() ? "" : "Cannot complete a login that this tab did not start. Log in again.";
    return;
  }
  try {
    const sentAt = Date.now();
    storeTokens(attempt, await redeem(attempt, query), sentAt);
    sessionStorage.removeItem(storageKey("logout"));
  } catch (problem) {
    failure = `Cannot log in with ${issuerName(attempt.server.issuer)}: ${causeOf(problem)}.`;
  }
}

/** Forgets the tokens, and asks the provider to revoke the refresh token. */
export function endSession(): void {
  const session = stored();
  if (!session) return;
  sessionStorage.removeItem(storageKey("session"));
  // The provider has its own session, which would log the same user in again without asking.
  sessionStorage.setItem(storageKey("logout"), "");
  if (session.refresh) revoke(session, session.refresh).catch(() => undefined);
}

/** Ends the session with a message for the login form, unless it has been replaced. */
function fail(session: Session, text: string): void {
  if (stored()?.access !== session.access) return;
  sessionStorage.removeItem(storageKey("session"));
  failure = text;
}

async function refreshOnce(session: Session): Promise<void> {
  const expired = `Your login with ${issuerName(session.server.issuer)} has expired`;
  if (!session.refresh) {
    if (Date.now() >= session.expiresAt) fail(session, `${expired}. Log in again.`);
    return;
  }
  // The user can log out while the provider responds.
  const isCurrent = () => stored()?.access === session.access;
  try {
    const sentAt = Date.now();
    const tokens = await renew(session, session.refresh);
    if (isCurrent()) storeTokens(session, tokens, sentAt, session.refresh);
  } catch (problem) {
    if (isRejection(problem) || Date.now() >= session.expiresAt) {
      fail(session, `${expired} and cannot be renewed: ${causeOf(problem)}.`);
    } else if (isCurrent()) {
      store({ ...session, refreshAt: Math.min(Date.now() + RETRY_MS, session.expiresAt) });
    }
  }
}

/** Concurrent callers share one request, because a refresh token may be valid only once. */
function refresh(session: Session): Promise<void> {
  refreshing ??= refreshOnce(session).finally(() => {
    refreshing = undefined;
  });
  return refreshing;
}

/** Returns the access token. It waits for a refresh only if the token has expired. */
export async function accessToken(): Promise<string | undefined> {
  const session = stored();
  if (!session) return undefined;
  if (Date.now() >= session.expiresAt) await refresh(session);
  else if (Date.now() >= Math.max(session.refreshAt, leavingUntil)) void refresh(session);
  return stored()?.access;
}

/** Delays a link that replaces the page until the running refresh has finished. */
function followAfterRefresh(event: MouseEvent): void {
  const link = event.target instanceof Element ? event.target.closest("a[href]") : null;
  if (!refreshing || !(link instanceof HTMLAnchorElement)) return;
  const keepsPage = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey ||
    link.matches("[href^='#'], [target], [download]");
  if (keepsPage) return;
  event.preventDefault();
  void refreshing.then(() => { location.assign(link.href); });
}

/** Refreshes the token while the page sends no requests, so that the provider's session lasts. */
export function keepFresh(): void {
  setInterval(() => void accessToken(), 1000);
  // A page that unloads during a refresh loses the new refresh token, and the old one is spent.
  addEventListener("click", followAfterRefresh);
  addEventListener("beforeunload", () => { leavingUntil = Date.now() + LEAVING_MS; });
}

/**
 * Handles an access token that the broker has rejected. The first rejection causes a refresh,
 * because the token's key may have been removed. Returns true if the request should be repeated.
 */
export async function recover(isFirst: boolean): Promise<boolean> {
  const session = stored();
  if (!session) return false;
  const issuer = issuerName(session.server.issuer);
  if (isFirst) await refresh(session);
  if (stored()?.access !== session.access) return stored() !== null;
  const kind = session.token?.startsWith("id") ? "ID" : "access";
  fail(session, `The broker rejected the ${kind} token from ${issuer}. It must be a JWT with the ` +
    "configured audience, and must not name a local user. The broker's log has the reason.");
  return false;
}
