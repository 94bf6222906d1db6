// Consumes without acking until the token expires, and prints why the connection closed.
//
// Arguments: the AMQP port, the queue and the token.

import { once } from "node:events";
import amqp from "amqplib";

const [port, queue = "", password] = process.argv.slice(2);
const options = { hostname: "127.0.0.1", port: Number(port), username: "any", password };
const connection = await amqp.connect(options);
const failed = once(connection, "error");
const channel = await connection.createChannel();
await channel.consume(queue, (message) => console.log(`received ${message?.content}`));
console.log(String((await failed)[0]));
