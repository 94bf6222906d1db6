/** A minimal client for the text protocol, which can publish, consume and nack. */
import { connect, type Socket } from "node:net";

export interface Delivery {
  handle: string;
  body: string;
  attempt: number;
}

/** Escapes a name or a value for use in a command. */
export function escaped(text: string): string {
  return text.replace(/[%\s\p{Cc}]/gu, encodeURIComponent);
}

export class Client {
  #socket: Socket;
  #rest = Buffer.alloc(0);
  #replies: { done: (line: string) => void; failed: (reason: Error) => void }[] = [];
  #deliver: (delivery: Delivery) => void = () => undefined;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.on("data", (bytes: Buffer) => {
      this.#rest = Buffer.concat([this.#rest, bytes]);
      while (this.#frame());
    });
    socket.on("close", () => {
      for (const reply of this.#replies.splice(0)) reply.failed(new Error("connection closed"));
    });
    socket.on("error", () => undefined);
  }

  static async open(address: string, hello: Record<string, unknown>): Promise<Client> {
    const [host, port] = address.split(":");
    const client = new Client(connect(Number(port), host));
    await client.send(`CONNECT ${JSON.stringify(hello)}`);
    return client;
  }

  /** Sends a command and returns its OK line. */
  send(line: string, body?: string): Promise<string> {
    const size = body === undefined ? "" : ` ${Buffer.byteLength(body)}\n${body}`;
    this.#socket.write(`${line}${size}\n`);
    return new Promise((done, failed) => this.#replies.push({ done, failed }));
  }

  async subscribe(line: string, deliver: (delivery: Delivery) => void): Promise<void> {
    this.#deliver = deliver;
    await this.send(line);
  }

  close(): void {
    this.#socket.destroy();
  }

  /** Processes one line from the broker, with its body. Returns false if it is incomplete. */
  #frame(): boolean {
    const end = this.#rest.indexOf(10);
    if (end < 0) return false;
    const line = this.#rest.toString("utf8", 0, end);
    const words = line.split(" ");
    let next = end + 1;
    if (words[0] === "MSG" || words[0] === "RETURN") {
      const size = Number(words.at(-1));
      if (this.#rest.length < next + size + 1) return false;
      const body = this.#rest.toString("utf8", next, next + size);
      next += size + 1;
      const field = (name: string) =>
        words.find((word) => word.startsWith(`${name}:`))?.slice(name.length + 1);
      const attempt = Number(field("attempt") ?? 1);
      if (words[0] === "MSG") this.#deliver({ handle: field("msg_id") ?? "", body, attempt });
    } else if (words[0] === "PING") {
      this.#socket.write("PONG\n");
    } else if (words[0] === "OK") {
      this.#replies.shift()?.done(line);
    } else if (words[0] === "ERR") {
      this.#replies.shift()?.failed(new Error(line));
    }
    this.#rest = this.#rest.subarray(next);
    return true;
  }
}
