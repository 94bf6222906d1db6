/** The scenario driver for Node.js. */

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { connect, fromConfig, shutdownSignal } from "../src/index.js";
import { startBroker } from "../src/testing.js";
import { Driver, tokenSourceOf } from "./commands.js";

const driver = new Driver({
  connect({ url, config, token, token_url, declare, ca_file, cert_file, key_file }) {
    if (config) return fromConfig(config);
    const [ca, cert, key] = [ca_file, cert_file, key_file].map((it) => it && readFileSync(it));
    const tls = ca || cert ? { ca, cert, key } : undefined;
    return connect({ url, token, tokenSource: tokenSourceOf(token_url), declare, tls });
  },
  write: (line) => process.stdout.write(`${line}\n`),
  shutdownSignal,
  startBroker,
  forward: (client, _, to, text) => client.publish(to, text),
});

for await (const line of createInterface({ input: process.stdin })) await driver.execute(line);
process.exit();
