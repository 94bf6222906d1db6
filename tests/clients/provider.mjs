// An identity provider on loopback, built on oauth2-mock-server. It prints its URL.
//
// Each URL/REALM is an issuer with its own key, and has these paths besides the standard ones:
//
//   mint?seconds=5&audience=courant&bytes=16384   returns a token, padded to at most that size
//   control?ACTION                                applies an action, if any, and returns counters
//
// The actions are `rotate`, which replaces the key, and `mint-down`, `mint-up`, `keys-down` and
// `keys-up`, which start and end an outage of `mint` or of the standard paths. After
// `mint-long`, `mint` ignores `seconds`, and its tokens last for an hour.

import { createServer } from "node:http";
import { OAuth2Issuer, OAuth2Service } from "oauth2-mock-server";

/** @param {string} url @param {string} algorithm */
async function newService(url, algorithm) {
  const issuer = new OAuth2Issuer();
  issuer.url = url;
  await issuer.keys.generate(algorithm);
  return new OAuth2Service(issuer);
}

class Realm {
  counters = { minted: 0, mint_failures: 0 };
  isMintDown = false;
  isMintLong = false;
  areKeysDown = false;

  /** @param {string} url */
  constructor(url) {
    this.url = url;
    this.service = newService(url, "ES256");
  }

  /** @param {URLSearchParams} query */
  async mint(query) {
    const { issuer } = await this.service;
    /** @param {number} padding */
    const build = (padding) =>
      issuer.buildToken({
        expiresIn: this.isMintLong ? 3600 : Number(query.get("seconds") ?? 3600),
        scopesOrTransform(_, payload) {
          const aud = query.get("audience") ?? "courant";
          Object.assign(payload, { sub: "alice", aud, padding: "x".repeat(padding) });
        },
      });
    const token = await build(0);
    const missing = Number(query.get("bytes")) - token.length;
    return missing > 0 ? build(Math.floor((missing * 3) / 4)) : token;
  }

  /** @param {string} action */
  async control(action) {
    if (action === "rotate") await (this.service = newService(this.url, "RS256"));
    else if (/^mint-(up|down)$/.test(action)) this.isMintDown = action === "mint-down";
    else if (action === "mint-long") this.isMintLong = true;
    else if (/^keys-(up|down)$/.test(action)) this.areKeysDown = action === "keys-down";
    else if (action) throw new Error(`unknown action ${action}`);
    return JSON.stringify(this.counters);
  }
}

/** @type {Map<string, Realm>} */
const realms = new Map();

const server = createServer(async (request, response) => {
  const [, name = "", path = "", query = ""] =
    /^\/([^/]*)([^?]*)\??(.*)/.exec(request.url ?? "") ?? [];
  const realm = realms.get(name) ?? new Realm(`${base()}/${name}`);
  realms.set(name, realm);
  response.setHeader("Access-Control-Allow-Origin", "*");
  response.setHeader("Cache-Control", "no-store");
  if (path === "/control") {
    response.end(await realm.control(query));
  } else if (path === "/mint" ? realm.isMintDown : realm.areKeysDown) {
    if (path === "/mint") realm.counters.mint_failures += 1;
    response.writeHead(503).end();
  } else if (path === "/mint") {
    response.end(await realm.mint(new URLSearchParams(query)));
    realm.counters.minted += 1;
  } else {
    request.url = `${path}?${query}`;
    (await realm.service).requestHandler(request, response);
  }
});

function base() {
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return `http://127.0.0.1:${port}`;
}

server.listen(0, "127.0.0.1", () => console.log(base()));
