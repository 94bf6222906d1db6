//! A client of Courant, over the binary protocol (`docs/reference/protocols/binary.md`).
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
//! // Whoever gets it answers with `message.reply("…")`.
//! let reply = client.request(&orders, "how many?", Duration::from_secs(5)).await?;
//! println!("{reply:?}");
//! client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! - What was confirmed is as safe as its level says. Messages of one [`Publisher`] are in their
//!   order.
//! - When the connection ends, it is made again, with pauses that grow to five seconds.
//!   Subscriptions go on under their numbers. What was not confirmed is sent again, in its order:
//!   a message whose confirm was lost may be there twice. A publisher may ask that it fails instead
//!   ([`PublisherOptions::is_sent_again`]).
//! - A message of before a disconnect is not settled any more ([`SettleError::Stale`]); it comes
//!   again. What came and was not read is not shown, since it comes again too.
//! - A broker that is short of memory or disk makes publishers wait. Any other refusal is told to
//!   whoever published, and so is a mandatory message that reached nobody.
//! - Nothing is dropped silently: [`Client::events`] tells of disconnects, of a broker that is
//!   short of something, and of what was refused while nobody waited for it.
//! - Memory is bounded: by windows of what is not confirmed, by the credit of subscriptions, by the
//!   number of requests.
//!
//! Enums that are returned may gain variants in later releases: match them with a `_` arm.
//!
//! Reading order: `client` is what users hold, `outbox` what they hand over in batches, `worker`
//! owns the connection; `flight`, `subscriptions` and `requests` are what it keeps, `replies` is
//! what it hears. `requester` is requests to other clients and their replies.

#![forbid(unsafe_code)]
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation)]

mod batch;
mod client;
mod destination;
mod error;
mod event;
mod flight;
mod limits;
mod link;
mod message;
mod new_message;
mod options;
mod outbox;
mod publisher;
mod replies;
mod requester;
mod requests;
mod run;
mod subscription;
mod subscriptions;
mod transaction;
mod transport;
mod trust;
mod worker;

pub use bytes::Bytes;
pub use client::{Answer, Client, Settled};
pub use courant_wire::binary::{Header, Properties, Property, Retry, Value, Verdict};
pub use courant_wire::text::Confirm as Level;
pub use courant_wire::{Handle, MessageId};
pub use destination::{Destination, DestinationError};
pub use error::{
    ConnectError, EndOfSubscription, Lost, PublishError, Refusal, ReplyError, RequestError,
    Returned, SettleError, TlsError,
};
pub use event::{Event, Events};
pub use message::Message;
pub use new_message::NewMessage;
pub use options::{Login, Options, Tls, WindowSize};
pub use publisher::{Confirm, Publisher, PublisherOptions, Sent, Unconfirmed};
pub use subscription::{Mode, Subscribe, Subscription};
pub use transaction::Transaction;
#[doc(hidden)]
pub use transport::tls_config;
