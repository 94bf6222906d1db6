/** The scenario driver for Chromium, which relays its input and output to the shared browser. */

import { connect } from "node:net";

const socket = connect({ host: "127.0.0.1", port: Number(process.env.SERVICE), noDelay: true });
process.stdin.pipe(socket).pipe(process.stdout);
process.on("SIGTERM", () => socket.write("SIGTERM\n"));
socket.on("close", () => process.exit());
