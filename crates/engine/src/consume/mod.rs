//! The consume path: subscriptions, dispatch, acknowledgments and dead letters.

mod cancel;
mod claims;
mod deprecated;
pub(crate) mod dispatch;
mod drain;
mod isolation;
pub(crate) mod moving;
pub(crate) mod prefetch;
mod reading;
mod reserve;
pub(crate) mod resume;
mod retry_delay;
pub(crate) mod revocation;
pub(crate) mod settle;
pub(crate) mod settle_by_id;
pub(crate) mod subscribe;
mod test_mode;
mod unread;
pub(crate) mod watch;
