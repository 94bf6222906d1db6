/** Just enough of an AMQP 0-9-1 client to open channels and hold an unacked message. */
import { once } from "node:events";
import { connect } from "node:net";

export interface AmqpClient {
  /** Resolves to the reply code when the broker closes the connection. */
  closed: Promise<number>;
  close: () => void;
}

const short = (text: string) => [text.length, ...Buffer.from(text)];
const long = (text: string) => [0, 0, 0, ...short(text)];

/** Opens the channels 1 and 2, and gets one message from `queue` on channel 2 without an ack. */
export async function openAmqp(address: string, name: string, queue: string): Promise<AmqpClient> {
  const [host, port] = address.split(":");
  const socket = connect(Number(port), host).on("error", () => undefined);
  const send = (channel: number, [group, method]: [number, number], fields: number[]) => {
    const payload = [0, group, 0, method, ...fields];
    socket.write(Buffer.from([1, 0, channel, 0, 0, 0, payload.length, ...payload, 0xce]));
  };
  const call = async (...method: Parameters<typeof send>) => {
    send(...method);
    await once(socket, "data");
  };
  socket.write("AMQP\0\0\x09\x01");
  await once(socket, "data");
  const table = [...short("connection_name"), "S".charCodeAt(0), ...long(name)];
  const login = [...short("PLAIN"), ...long("\0guest\0guest"), ...short("en_US")];
  await call(0, [10, 11], [0, 0, 0, table.length, ...table, ...login]);
  // Tune-Ok: 16 channels, frames of 128 KiB, and no heartbeats.
  send(0, [10, 31], [0, 16, 0, 2, 0, 0, 0, 0]);
  await call(0, [10, 40], [...short("/"), 0, 0]);
  await call(1, [20, 10], [0]);
  await call(2, [20, 10], [0]);
  await call(2, [60, 70], [0, 0, ...short(queue), 0]);
  const closed = new Promise<number>((done) => {
    socket.on("data", (bytes: Buffer) => {
      // The reply code follows the method number of Connection.Close.
      const at = bytes.indexOf(Buffer.from([0, 10, 0, 50]));
      if (at >= 0) done(bytes.readUInt16BE(at + 4));
    });
  });
  return { closed, close: () => socket.destroy() };
}
