//! Push subscriptions: consumers inside the broker that deliver a queue's messages to a webhook,
//! and addresses that the broker dials so that a consumer can subscribe there (dial-back).
//!
//! This crate stores and manages the definitions, and opens no connections. A [`PushSender`] does
//! that, with these methods of [`Broker`](crate::Broker):
//!
//! | Method | Purpose |
//! | --- | --- |
//! | `set_push_sender` | Registers the sender, which checks URLs and sends test requests |
//! | `push_definitions`, `push_changes` | Lists the definitions, and waits until they change |
//! | `attach_push` | Starts a session with the current permissions of the owner |
//! | `push_status` | Returns the [`PushStatus`] to which the sender reports |
//! | `pause_push` | Pauses a subscription whose endpoint is gone |
//! | `wall_clock_ms` | Returns the time for signatures and responses |

mod change;
mod definition;
pub(crate) mod registry;
pub(crate) mod report;
mod sender;
pub(crate) mod status;
pub(crate) mod stored;
mod validate;

pub use change::PushChange;
pub use definition::{MessageHeaders, PushDefinition, Secret};
pub use report::PushReport;
pub use sender::{PushSender, SenderFuture};
pub use status::{PushCounts, PushOutcome, PushResponse, PushState, PushStatus};

/// The default number of concurrent requests.
pub const CONCURRENCY_DEFAULT: u32 = 8;
/// The maximum number of concurrent requests of one subscription.
pub const CONCURRENCY_MAX: u32 = 1024;
/// The default timeout of a request, in milliseconds.
pub const TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// The minimum timeout of a request, in milliseconds.
pub const TIMEOUT_MS_MIN: u64 = 100;
/// The maximum timeout of a request, in milliseconds.
pub const TIMEOUT_MS_MAX: u64 = 30 * 60 * 1000;
/// The maximum rate limit, in requests per second.
pub const RATE_MAX: u32 = 1_000_000;
/// Replaces the path and the query of a URL for users who cannot change it. No valid URL has it.
pub const HIDDEN_PATH: &str = "/<hidden>";
/// The maximum length of a URL.
pub const URL_BYTES_MAX: usize = 2048;
/// The maximum number of custom headers.
pub const HEADERS_MAX: usize = 32;
/// The maximum total size of the names and values of the custom headers.
pub const HEADERS_BYTES_MAX: usize = 8192;
/// The time for which the previous secret signs requests after a rotation, in milliseconds.
pub const ROTATION_MS: u64 = 24 * 60 * 60 * 1000;
/// The number of recent responses that are kept for each subscription.
pub const RESPONSES_MAX: usize = 10;
/// The number of bytes that are kept of the text of a response.
pub const RESPONSE_TEXT_BYTES_MAX: usize = 200;

/// How a restore drill describes itself.
#[doc(hidden)]
pub(crate) const DRILL: &str = "this broker is a restore drill, so it runs no push subscriptions \
                         or outbox relays: to end the drill, use `courant activate`";
