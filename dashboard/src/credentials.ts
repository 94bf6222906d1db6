/** This tab's login, which is a password or the tokens of an identity provider. */
import { accessToken, endSession, recover, sessionIssuer, storageKey } from "./sso.ts";

/** The most times that one request is sent. */
const ATTEMPTS_MAX = 4;

/** Stores a password until the tab is closed. */
export function logIn(user: string, password: string): void {
  endSession();
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  sessionStorage.setItem(storageKey("login"), btoa(String.fromCharCode(...bytes)));
}

export function isLoggedIn(): boolean {
  return passwordUser() !== undefined || sessionIssuer() !== undefined;
}

export function logOut(): void {
  sessionStorage.removeItem(storageKey("login"));
  endSession();
}

/** Returns the name of the user who has logged in with a password. */
export function passwordUser(): string | undefined {
  const stored = sessionStorage.getItem(storageKey("login"));
  if (!stored) return undefined;
  const bytes = Uint8Array.from(atob(stored), (byte) => byte.charCodeAt(0));
  return new TextDecoder().decode(bytes).split(":")[0];
}

/** Returns the Authorization header. It first refreshes an access token that expires soon. */
async function authorization(): Promise<string | undefined> {
  const token = await accessToken();
  if (token) return `Bearer ${token}`;
  const stored = sessionStorage.getItem(storageKey("login"));
  return stored ? `Basic ${stored}` : undefined;
}

/**
 * Calls `send` with the Authorization header, and again if the broker rejects a login that can be
 * renewed. Repeating is safe, because the broker does not run a request that fails with 401.
 */
export async function withLogin(send: (login?: string) => Promise<Response>): Promise<Response> {
  let isFirstRejection = true;
  for (let attempt = 1; ; attempt++) {
    const login = await authorization();
    const response = await send(login);
    if (response.status !== 401 || attempt === ATTEMPTS_MAX) return response;
    // A slow response can reject a login that has already been replaced.
    if (login !== await authorization()) continue;
    if (!await recover(isFirstRejection)) return response;
    isFirstRejection = false;
  }
}
