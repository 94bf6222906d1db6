// Package courant is the Go client for the Courant message broker.
//
// [Connect] returns a [Client], which is safe for concurrent use and reconnects by itself.
//
//   - [Client.Publish] sends one message and waits for the broker's confirm.
//   - A [Publisher] sends messages in the background, from a queue of limited size.
//   - [Work] runs a handler for each message of a queue, and acks or retries the message.
//   - [Subscribe] receives the messages of a topic live, and [Request] waits for a reply.
//   - A [Transaction] publishes and acks several messages atomically.
//   - [Client.DeclareQueue] and its neighbors manage queues, topics and exchanges.
//   - [Outbox] and [Inbox] publish and deduplicate in the application's database transaction.
//   - [VerifyWebhook] verifies the requests of a push subscription.
//   - [Listen] returns a client whose connections the broker opens.
//
// # Destinations
//
// A destination is "queue:NAME", "topic:NAME" or "exchange:NAME". Names are not escaped.
//
// # Payloads
//
// A []byte is sent unchanged, a string as text, and any other value as JSON. The options
// [MessagePack] and [ContentType] select another [Codec].
//
// A consumer chooses the type T of [Message.Data], and the message's content type selects the
// codec. If T is []byte, the payload is not decoded. If there is no codec for the content type, a
// string receives the payload as text, an interface receives a string or []byte, and any other
// type is decoded as JSON.
//
// # Delivery
//
// Messages are delivered at least once. The client resends unconfirmed messages after it
// reconnects, so give a message a [Dedup] key if the broker must not store it twice.
package courant
