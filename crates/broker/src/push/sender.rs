//! The interface to the component that opens the connections.

use super::definition::PushDefinition;
use super::status::PushResponse;
use std::future::Future;
use std::pin::Pin;

/// The result of a method of [`PushSender`].
pub type SenderFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The component that delivers the messages of push subscriptions. The broker calls it only after
/// it has checked the user's permissions.
pub trait PushSender: Send + Sync {
    /// Checks a URL against the allowlist, without connecting to it. This must finish within a few
    /// seconds.
    ///
    /// The error is shown to the user. It states why the URL is not allowed and, if an entry could
    /// allow it, the line to add to the configuration. It must not contain the URL's path or query.
    fn check<'a>(&'a self, url: &'a str) -> SenderFuture<'a, Result<(), String>>;

    /// Sends one signed test request, or connects once for dial-back, even if the subscription is
    /// paused. This must finish within the subscription's timeout, and must not affect its status.
    ///
    /// A failed connection is a response too. The error is only for a URL that is not allowed, as
    /// in [`Self::check`].
    fn test<'a>(
        &'a self,
        push: &'a PushDefinition,
    ) -> SenderFuture<'a, Result<PushResponse, String>>;
}
