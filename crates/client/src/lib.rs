//! The Rust client for Courant. It uses the binary protocol (`docs/reference/protocols/binary.md`).
//!
//! A [`Worker`] runs a handler for each message, and takes care of acks, retries and leases:
//!
//! ```no_run
//! use courant_client::{Client, Json, NewMessage, Options, QueueSettings, shutdown_signal};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(Options::from_env()?).await?;
//! let orders = client.declare_queue("orders", QueueSettings::new().max_attempts(5)).await?;
//! client.publish(&orders, NewMessage::json(&[17, 4])?).await?;
//!
//! let worker = client.worker(&orders).concurrency(8).until(shutdown_signal()?);
//! worker
//!     .run(async |Json(items): Json<Vec<u32>>| {
//!         println!("shipping {items:?}");
//!         Ok(())
//!     })
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! Subscriptions and publishers give you direct control:
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use courant_client::{Client, Destination, NewMessage, Options, Subscribe};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(Options::new("localhost:7530")).await?;
//! client.command("DECLARE queue:orders").await?;
//! let orders = Destination::queue("orders")?;
//! client.publish(&orders, "one").await?;
//! client.publish(&orders, NewMessage::new("two").header("source", "shop")).await?;
//!
//! let mut publisher = client.publisher(&orders, Default::default());
//! for number in 0..1_000 {
//!     publisher.send(format!("{number}")).await?;
//! }
//! publisher.flush().await?;
//!
//! let mut subscription = client.subscribe(Subscribe::new(orders.clone())).await?;
//! let message = subscription.next().await?;
//! message.ack().await?;
//! let many = subscription.next_many(100).await?;
//! client.ack_all(&many).await?;
//!
//! // The consumer responds with `message.reply("…")`.
//! let reply = client.request(&orders, "how many?", Duration::from_secs(5)).await?;
//! println!("{reply:?}");
//! client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - A confirmed message is as durable as its confirm level specifies. The messages of one
//!   [`Publisher`] stay in order.
//! - The client reconnects automatically, with a backoff of up to five seconds, and restores
//!   subscriptions with their original numbers. It resends unconfirmed messages in order, so a lost
//!   confirm can cause a duplicate. A publisher can choose to have such messages fail instead
//!   ([`PublisherOptions::is_sent_again`]).
//! - With several addresses, the client moves to the next one when it loses its connection. A
//!   change of the cluster's leader counts as a lost connection, never as a rejected request.
//! - A message received before a disconnect can no longer be acknowledged ([`SettleError::Stale`]),
//!   and the broker redelivers it. Unread messages are discarded because they are redelivered too.
//!   Live subscriptions keep their unread messages.
//! - Publishers wait while the broker is low on memory or disk space. Any other error is returned
//!   to the publisher, as is an unroutable mandatory message.
//! - Nothing is dropped silently. [`Client::events`] reports disconnects, resource alarms, and
//!   errors that no caller is waiting for.
//! - Memory use is bounded by the publish windows, the prefetch limits of subscriptions, and a
//!   limit on pending requests.
//!
//! The enums that this crate returns may gain variants in later releases, so match them with a `_`
//! arm.
//!
//! To read the source, start with `client`, the public handle, and then `connection`.

#![forbid(unsafe_code)]
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation)]

pub mod admin;
mod buffered;
mod client;
mod connection;
mod destination;
mod envelope;
mod error;
mod event;
mod limits;
mod message;
mod new_message;
mod options;
mod payload;
mod publisher;
mod requester;
mod run;
pub mod sql;
mod subscription;
pub mod testing;
mod trace;
mod transaction;
mod webhook;
mod worker;

pub use admin::QueueSettings;
pub use buffered::{BufferOptions, BufferStats, BufferedPublisher, EnqueueError, Failed, WhenFull};
pub use bytes::Bytes;
pub use client::{Answer, Client, Settled};
#[doc(hidden)]
pub use connection::transport::tls_config;
pub use courant_wire::binary::{Header, Properties, Property, Retry, Value, Verdict};
pub use courant_wire::text::Confirm as Level;
pub use courant_wire::{Handle, MessageId};
pub use destination::{Destination, DestinationError};
pub use envelope::Format;
pub use error::{
    ConnectError, EndOfSubscription, Lost, PublishError, Refusal, ReplyError, RequestError,
    Returned, SettleError, TlsError,
};
pub use event::{Event, Events};
pub use message::Message;
pub use new_message::NewMessage;
pub use options::{
    Config, ConfigError, Listen, ListenError, Login, Options, Tls, UrlError, WindowSize,
};
#[doc(hidden)]
pub use options::{Url, strict_json};
pub use payload::CodecError;
pub use publisher::{Confirm, Publisher, PublisherOptions, Receipt, Sent, Unconfirmed};
pub use subscription::{Mode, Subscribe, Subscription};
pub use trace::TraceContext;
pub use transaction::Transaction;
pub use webhook::{Webhook, WebhookError, WebhookVerifier, verify_webhook};
pub use worker::{
    Data, FromJob, Handler, Job, JobError, JobRef, Json, MsgPack, Next, Reject, ResultError,
    Snooze, Worker, WorkerError, shutdown_signal,
};
