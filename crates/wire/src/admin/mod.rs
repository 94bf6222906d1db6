//! The JSON form of administrative requests and their answers.
//!
//! The binary protocol carries these types in ADMIN frames, and HTTP at `POST /v1/admin`. The REST
//! routes return the same objects. `docs/reference/protocols/admin.md` is the specification.
//!
//! ```
//! use courant_wire::admin::Request;
//!
//! let request = Request::Purge { queue: "orders".into() };
//! assert_eq!(serde_json::to_string(&request)?, r#"{"op":"purge","queue":"orders"}"#);
//! # Ok::<(), serde_json::Error>(())
//! ```

mod answer;
mod message;
mod object;
mod overview;
mod push;
mod request;
mod route;
mod user;

pub use crate::ordered::Ordered;
pub use answer::{Answer, Counts, Finding, Moved, NotMoved, Page, Redriven, RedrivenTo};
pub use message::{
    DETAILS_SEPARATOR, Failure, Find, FindBy, Found, FoundMessage, KEY_PREFIX, Message,
    MessageEvent, MessageStatus, RESULT_BYTES_MAX, RESULTS_SUFFIX, STACK_BYTES_MAX,
};
pub use object::{
    Applied, Binding, Channel, Consumer, Exchange, Namespace, Policy, Queue, Rates, Rule, Schedule,
    Session, Worker,
};
pub use overview::{Disk, Memory, Oldest, Overview, QueueSample, Stuck};
pub use push::{NewPush, Push, PushResponse};
pub use request::{
    Check, CloseConnection, Collection, ExchangeKind, ExchangeWith, List, NewExchange, NewPolicy,
    NewSchedule, Redrive, Request,
};
#[doc(hidden)]
pub use route::{Repeat, Route, Runner};
pub use user::{MergedUser, NewToken, NewUser, Role, Secret, Token, User};

/// Queue settings by name. Durations are in milliseconds and sizes are in bytes.
pub type Settings = serde_json::Map<String, serde_json::Value>;

/// The size limit of the JSON of a request.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
