/** The requests to an identity provider: OpenID Connect's code flow, or its implicit flow. */
/*! oauth4webapi, Copyright (c) 2022 Filip Skokan, MIT License */
import * as oauth from "oauth4webapi";

/** An entry of `providers.json`. */
export interface Provider {
  issuer: string;
  client_id: string;
  scopes: string;
  /** A node of an earlier release omits these. */
  token?: "access" | "id" | "id-implicit";
  parameters?: Record<string, string>;
}

/** A provider and its discovery document. */
export interface Connection {
  server: oauth.AuthorizationServer;
  client: oauth.Client;
  token: Provider["token"];
}

/** The values that tie the provider's response to the tab that started the login. */
export interface Attempt extends Connection {
  state: string;
  verifier: string;
  nonce?: string;
}

export interface Tokens {
  /** The token for the broker. */
  access: string;
  refresh?: string | undefined;
  lifetimeS: number | undefined;
}

const TIMEOUT_MS = 10_000;

/** Returns the dashboard's URL, which must be a redirect URI of the provider's client. */
export function redirectUri(): string {
  return new URL("./", location.href).href;
}

/** Parses one of the provider's URLs. Like the broker, it accepts HTTP only on loopback. */
function secure(text: string | undefined, what: string): URL {
  if (!text) throw new Error(`the provider has no ${what}`);
  if (!URL.canParse(text)) throw new Error(`the provider's ${what} "${text}" is not a URL`);
  const url = new URL(text);
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
  if (url.protocol === "https:" || (url.protocol === "http:" && isLoopback)) return url;
  throw new Error(`the provider's ${what} is ${text}, but it must use HTTPS`);
}

/** Returns the options of a request to a URL. */
function optionsFor(url: string | undefined, what: string) {
  return {
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- the mark is only a warning
    [oauth.allowInsecureRequests]: secure(url, what).protocol === "http:",
    [oauth.customFetch]: send,
  };
}

type Sent = oauth.CustomFetchOptions<string, URLSearchParams | undefined>;

async function send(url: string, { method, headers, redirect, body }: Sent): Promise<Response> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  return fetch(url, { method, headers, redirect, body: body ?? null, signal }).catch(() => {
    // Browsers do not tell a page whether the network or CORS stopped a request.
    throw new Error(`there is no response from ${url}. Check that the provider is running and ` +
      `allows requests from the origin ${location.origin}`);
  });
}

/** Returns the URL of the provider's login page, and the values to keep until it redirects back. */
export async function authorize(provider: Provider, forcesLogin: boolean): Promise<[URL, Attempt]> {
  // PKCE needs SHA-256, which browsers offer only in a secure context.
  if (!isSecureContext) throw new Error("single sign-on requires HTTPS. Open this page over HTTPS");
  const { client_id, scopes, token } = provider;
  const issuer = secure(provider.issuer, "issuer");
  const found = await oauth.discoveryRequest(issuer, optionsFor(provider.issuer, "issuer"));
  const server = await oauth.processDiscoveryResponse(issuer, found);
  const has = (scope: string) => scopes.split(" ").includes(scope);
  const state = oauth.generateRandomState();
  const verifier = oauth.generateRandomCodeVerifier();
  const nonce = has("openid") && { nonce: oauth.generateRandomNonce() };
  // OpenID Connect lets a provider ignore offline_access unless the request asks for consent.
  const consent = has("offline_access") ? "consent" : "";
  const url = secure(server.authorization_endpoint, "authorization endpoint");
  const flow = token === "id-implicit" ? { response_type: "id_token" } : {
    response_type: "code",
    code_challenge: await oauth.calculatePKCECodeChallenge(verifier),
    code_challenge_method: "S256",
  };
  const query = {
    // Entra ID accepts only one value.
    prompt: forcesLogin ? "login" : consent,
    ...provider.parameters,
    ...flow,
    client_id,
    redirect_uri: redirectUri(),
    scope: scopes,
    state,
    ...nonce,
  };
  for (const [name, value] of Object.entries(query)) if (value) url.searchParams.set(name, value);
  return [url, { server, client: { client_id }, token, state, verifier, ...nonce }];
}

/** Reads an ID token without checking its signature and audience, which the broker does. */
function readIdToken(access: string | null | undefined): [Tokens, oauth.IDToken] {
  if (!access) throw new Error("the provider returned no ID token");
  const payload = (access.split(".")[1] ?? "").replace(/-/g, "+").replace(/_/g, "/");
  const claims = JSON.parse(atob(payload)) as oauth.IDToken;
  return [{ access, lifetimeS: claims.exp - claims.iat }, claims];
}

function choose({ token }: Connection, all: oauth.TokenEndpointResponse): Tokens {
  const refresh = all.refresh_token;
  if (token === "id") return { ...readIdToken(all.id_token)[0], refresh };
  return { access: all.access_token, refresh, lifetimeS: all.expires_in };
}

/** Returns the ID token of the implicit flow, if it answers this tab's request. */
function acceptIdToken({ state, nonce }: Attempt, query: URLSearchParams): Tokens {
  const foreign = new Error("the provider's response belongs to another login");
  if (query.get("state") !== state) throw foreign;
  if (query.has("error")) throw new oauth.AuthorizationResponseError("denied", { cause: query });
  const [tokens, claims] = readIdToken(query.get("id_token"));
  if (!nonce || claims.nonce !== nonce) throw foreign;
  return tokens;
}

/** Checks the parameters with which the provider has redirected back, and redeems their code. */
export async function redeem(attempt: Attempt, query: URLSearchParams): Promise<Tokens> {
  if (attempt.token === "id-implicit") return acceptIdToken(attempt, query);
  const { server, client, state, verifier, nonce } = attempt;
  const checked = oauth.validateAuthResponse(server, client, query, state);
  const response = await oauth.authorizationCodeGrantRequest(server, client, oauth.None(), checked,
    redirectUri(), verifier, optionsFor(server.token_endpoint, "token endpoint"));
  return choose(attempt, await oauth.processAuthorizationCodeResponse(server, client, response,
    nonce ? { expectedNonce: nonce } : {}));
}

export async function renew(connection: Connection, token: string): Promise<Tokens> {
  const { server, client } = connection;
  const response = await oauth.refreshTokenGrantRequest(server, client, oauth.None(), token,
    optionsFor(server.token_endpoint, "token endpoint"));
  return choose(connection, await oauth.processRefreshTokenResponse(server, client, response));
}

export async function revoke({ server, client }: Connection, token: string): Promise<void> {
  await oauth.revocationRequest(server, client, oauth.None(), token,
    optionsFor(server.revocation_endpoint, "revocation endpoint"));
}

/** Returns true if the provider has rejected a refresh token, so that a retry cannot succeed. */
export function isRejection(problem: unknown): boolean {
  return problem instanceof oauth.ResponseBodyError && problem.error === "invalid_grant";
}

/** Returns the cause of a failed request, as a clause. */
export function causeOf(problem: unknown): string {
  if (problem instanceof oauth.ResponseBodyError ||
    problem instanceof oauth.AuthorizationResponseError) {
    const detail = problem.error_description ? ` (${problem.error_description})` : "";
    return `the provider returned the error ${problem.error}${detail}`;
  }
  if (!(problem instanceof Error)) return String(problem);
  if (problem.cause instanceof Response && !problem.cause.ok) {
    return `${problem.cause.url} returned HTTP ${problem.cause.status}`;
  }
  const isInvalid = problem instanceof oauth.OperationProcessingError;
  return isInvalid ? `the provider's response is not valid (${problem.message})` : problem.message;
}
