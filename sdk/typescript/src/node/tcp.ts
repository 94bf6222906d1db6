import { connect, isIP, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { Deque } from "../deque.js";
import { ConfigError, messageOf } from "../errors.js";
import type { Endpoint, TlsOptions } from "../net/options.js";
import type { Transport, TransportEvents } from "../net/platform.js";
import { renewed } from "./tls-files.js";

/** Large writes are split, so that the write timeout can observe their progress. */
const PIECE_BYTES = 256 * 1024;

/** A TCP or TLS connection. */
export class TcpTransport implements Transport {
  backlog = 0;
  readonly #socket: Socket;
  readonly #pieces = new Deque<Uint8Array>();

  constructor(endpoint: Endpoint, given: TlsOptions | undefined, events: TransportEvents) {
    const { host, port, secure } = endpoint;
    const { tls, problem } = renewed(given);
    this.#socket = (secure ? dialTls(endpoint, tls) : connect({ host, port }))
      .setNoDelay(true)
      .once(secure ? "secureConnect" : "connect", events.open)
      // Slicing a plain array is faster than slicing a Buffer, and browsers get the same type.
      .on("data", (it: Buffer) => events.data(new Uint8Array(it.buffer, it.byteOffset, it.length)))
      .on("error", (error) => events.close(describe(error, problem)))
      .on("close", () => events.close(new Error("the broker closed the connection")));
  }

  write(bytes: Uint8Array): void {
    for (let offset = 0; offset < bytes.length; offset += PIECE_BYTES) {
      this.#pieces.push(bytes.subarray(offset, offset + PIECE_BYTES));
    }
    this.backlog += bytes.length;
    this.#pump();
  }

  close(): void {
    this.#pieces.replace();
    this.#socket.destroy();
  }

  #pump(): void {
    while (this.#pieces.length > 0 && this.#socket.writableLength < PIECE_BYTES) {
      const piece = this.#pieces.shift() as Uint8Array;
      this.#socket.write(piece, () => {
        this.backlog -= piece.length;
        this.#pump();
      });
    }
  }
}

function dialTls({ host, port }: Endpoint, tls: TlsOptions): Socket {
  const pem = (value: string | Uint8Array | undefined) =>
    value instanceof Uint8Array ? Buffer.from(value) : value;
  const [ca, cert, key] = [pem(tls.ca), pem(tls.cert), pem(tls.key)];
  const servername = tls.servername ?? (isIP(host) ? undefined : host);
  if (ca !== undefined && !ca.includes("-----BEGIN")) {
    throw new ConfigError("tls.ca must be the contents of a PEM file, not its path");
  }
  try {
    return connectTls({ host, port, servername, ca, cert, key, passphrase: tls.passphrase });
  } catch (cause) {
    throw new ConfigError(`cannot use tls.cert and tls.key: ${messageOf(cause)}`, { cause });
  }
}

/** A host with several addresses fails with an `AggregateError` that has no message. */
function describe(error: Error, problem: string | undefined): Error {
  if (!(error instanceof AggregateError) && !problem) return error;
  const message = (error instanceof AggregateError ? error.errors : [error]).map(messageOf);
  return new Error(message.join(", ") + (problem ? `; ${problem}` : ""), { cause: error });
}
