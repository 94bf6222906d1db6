import { ConfigError } from "../errors.js";
import type { Endpoint } from "./options.js";
import type { Transport, TransportEvents } from "./platform.js";

/** The broker's limit for one WebSocket message. Frames can be split at any point. */
const MESSAGE_MAX = 1024 * 1024;

export function dialWebSocket(endpoint: Endpoint, events: TransportEvents): Transport {
  if (typeof WebSocket === "undefined") {
    throw new ConfigError("this runtime has no WebSocket: use a courant:// URL");
  }
  const url = `${endpoint.secure ? "wss" : "ws"}://${endpoint.address}${endpoint.path}`;
  const socket = new WebSocket(url, "courant");
  let opened = false;
  socket.binaryType = "arraybuffer";
  socket.onopen = () => {
    opened = true;
    events.open();
  };
  socket.onmessage = ({ data }) => events.data(new Uint8Array(data));
  // Browsers do not reveal why a connection failed.
  socket.onerror = socket.onclose = () => {
    const hint = "check the address, the certificate and the broker's http.origins option";
    events.close(new Error(opened ? "the WebSocket closed" : `cannot open a WebSocket: ${hint}`));
  };
  return {
    get backlog() {
      return socket.bufferedAmount;
    },
    write(bytes) {
      for (let offset = 0; offset < bytes.length; offset += MESSAGE_MAX) {
        socket.send(bytes.subarray(offset, offset + MESSAGE_MAX) as Uint8Array<ArrayBuffer>);
      }
    },
    close: () => socket.close(),
  };
}
