/** A real OpenID Connect provider on loopback, which logs in whoever is named on its login page. */
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import Provider, { type Configuration } from "oidc-provider";

/** The lifetime of an access token, in seconds. Tests advance the page's clock to end it. */
export const LIFETIME_S = 3600;

const KEY = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;
const LOGIN_PAGE = "<!doctype html><title>Provider</title><link rel=icon href=data:,>" +
  "<form><button name=user value=kim>Continue as kim</button> <button name=deny>Deny</button>";

export class IdentityProvider {
  /** The audience of the next access tokens. */
  audience = "courant";
  /** Makes the next access tokens invalid at once, although `expires_in` is unchanged. */
  issuesExpired = false;
  /** Replaces the nonce of the next ID tokens of the implicit flow. */
  nonce: string | undefined;
  /** Makes all requests fail without a response. */
  isDown = false;
  /** The number of refresh tokens that clients have revoked. */
  revocations = 0;
  #provider: Provider | undefined;
  #server = createServer((request, response) => void this.#serve(request, response));

  static async start(): Promise<IdentityProvider> {
    const started = new IdentityProvider();
    // Closing an idle connection could race with its next request.
    started.#server.keepAliveTimeout = 0;
    await once(started.#server.listen(0, "127.0.0.1"), "listening");
    // The broker fetches the keys when it starts, which is before its own URL is known.
    started.register("http://127.0.0.1/");
    return started;
  }

  get host(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Registers the dashboard at a URL as the public client `courant-ui`. */
  register(url: string): void {
    this.#provider = new Provider(`http://${this.host}`, this.#configuration(url));
    this.#provider.on("grant.revoked", () => { this.revocations += 1; });
  }

  /** Returns a valid token without a login. */
  token(more: object = {}): string {
    const iat = Math.floor(Date.now() / 1000);
    const claims = { iss: `http://${this.host}`, aud: "courant", sub: "kim", roles: ["ops"], iat,
      exp: iat + LIFETIME_S, ...more };
    const text = [{ alg: "RS256", kid: "test" }, claims]
      .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return `${text}.${sign("sha256", Buffer.from(text), KEY).toString("base64url")}`;
  }

  stop(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  #configuration(url: string): Configuration {
    return {
      clients: [{
        client_id: "courant-ui",
        token_endpoint_auth_method: "none",
        grant_types: ["authorization_code", "refresh_token"],
        redirect_uris: [url],
      }],
      jwks: { keys: [{ ...KEY.export({ format: "jwk" }), kid: "test" }] },
      cookies: { keys: ["test"] },
      ttl: { Grant: 600, IdToken: 86_400, Interaction: 600, RefreshToken: 600, Session: 600,
        AccessToken: LIFETIME_S },
      clientBasedCORS: (_, origin) => origin === new URL(url).origin,
      findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
      extraTokenClaims: () => ({ roles: ["ops"] }),
      formats: {
        customizers: {
          jwt: (_context, _token, jwt) => {
            if (this.issuesExpired) jwt.payload.exp = jwt.payload.iat;
          },
        },
      },
      features: {
        devInteractions: { enabled: false },
        revocation: { enabled: true },
        resourceIndicators: {
          defaultResource: () => "urn:courant",
          useGrantedResource: () => true,
          getResourceServerInfo: () =>
            ({ scope: "", audience: this.audience, accessTokenFormat: "jwt" }),
        },
      },
    };
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const provider = this.#provider;
    const { pathname, searchParams } = new URL(request.url ?? "", "http://localhost");
    const accountId = searchParams.get("user");
    if (this.isDown || !provider) {
      response.destroy();
    } else if (searchParams.get("response_type") === "id_token") {
      // This is a mock, because the library allows the implicit flow only over HTTPS.
      const { nonce, state = "", redirect_uri: url = "" } = Object.fromEntries(searchParams);
      const token = this.token({ aud: "courant-ui", nonce: this.nonce ?? nonce });
      response.writeHead(302, { Location: `${url}#state=${state}&id_token=${token}` }).end();
    } else if (!pathname.startsWith("/interaction/")) {
      await provider.callback()(request, response);
    } else if (accountId) {
      const grant = new provider.Grant({ accountId, clientId: "courant-ui" });
      grant.addOIDCScope("openid offline_access");
      const result = { login: { accountId }, consent: { grantId: await grant.save() } };
      await provider.interactionFinished(request, response, result);
    } else if (searchParams.has("deny")) {
      const result = { error: "access_denied", error_description: "<b>not today</b>" };
      await provider.interactionFinished(request, response, result);
    } else {
      response.writeHead(200, { "Content-Type": "text/html" }).end(LOGIN_PAGE);
    }
  }
}
