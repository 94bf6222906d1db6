/** One scenario driver in Chromium. A Web Worker gives it an event loop of its own. */

import { connect } from "../src/browser.js";
import { Driver, tokenSourceOf } from "./commands.js";

const stop = new AbortController();
const driver = new Driver({
  connect: ({ url, token, token_url, declare }) =>
    connect({ url, token, tokenSource: tokenSourceOf(token_url), declare }),
  write: (line) => postMessage(line),
  shutdownSignal: () => stop.signal,
  forward: (_, job, to, text) => job.publish(to, text),
});

let previous = Promise.resolve();
self.onmessage = ({ data }: MessageEvent<string>) => {
  if (data === "SIGTERM") stop.abort();
  else previous = previous.then(() => driver.execute(data));
};
