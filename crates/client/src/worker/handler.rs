//! Handlers, their arguments and their results.

use std::error::Error;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::outputs::is_trouble;
use super::reason::Reason;
use crate::limits::milliseconds;
use crate::message::Message;
use crate::payload::CodecError;

/// A message that a [`Worker`](crate::Worker) is handling. It is cheap to clone.
///
/// The worker acknowledges the message according to the handler's result, so the handler should not
/// call [`Message::ack`] or the related methods.
#[derive(Clone, Debug)]
pub struct Job(Arc<State>);

#[derive(Debug)]
struct State {
    message: Message,
    is_cancelled: AtomicBool,
    /// Whether the handler is acking the message together with a result, or has done so.
    is_complete: AtomicBool,
    /// Whether a commit has had no reply.
    may_have_result: AtomicBool,
}

impl Job {
    pub(super) fn new(message: Message) -> Self {
        let [is_cancelled, is_complete, may_have_result] = [false; 3].map(AtomicBool::new);
        Self(Arc::new(State { message, is_cancelled, is_complete, may_have_result }))
    }

    /// Returns true if the worker has canceled the handler, because the job was canceled, the lease
    /// was lost, the handler timed out or the worker is shutting down.
    ///
    /// The worker cancels a handler by dropping its future. That does not stop work on another
    /// thread, such as `spawn_blocking`, which should check this method.
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::Acquire)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.0.is_complete.load(Ordering::Acquire)
    }

    pub(super) fn set_complete(&self, is_complete: bool) {
        self.0.is_complete.store(is_complete, Ordering::Release);
    }

    pub(super) fn may_have_result(&self) -> bool {
        self.0.may_have_result.load(Ordering::Acquire)
    }

    /// Returns the previous value.
    pub(super) fn set_may_have_result(&self, value: bool) -> bool {
        self.0.may_have_result.swap(value, Ordering::AcqRel)
    }

    pub(super) fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::Release);
    }
}

impl Deref for Job {
    type Target = Message;

    fn deref(&self) -> &Message {
        &self.0.message
    }
}

/// An error that rejects the message. It is not retried, but dead-lettered or else discarded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Reject(String);

impl Reject {
    /// Creates the error. The reason appears in the dead letter.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

/// An error that postpones the message by the given time, without counting a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("snoozed for {0:?}")]
pub struct Snooze(pub Duration);

/// The error of a handler. Any error converts into it, so a handler can use `?` on everything.
///
/// The message is nacked with the error as the reason, and is retried later. [`Reject`] and
/// [`Snooze`] change that, also if they are the source of another error. A temporary error of the
/// broker, such as a full queue, postpones the message without a failed attempt.
#[derive(Debug)]
pub struct JobError(pub(super) Failure);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Retry(Reason),
    /// A temporary error of the broker, which costs no attempt.
    Trouble(String),
    Reject(Reason),
    Undecodable(Reason),
    Snooze(Duration),
}

impl JobError {
    /// Returns the failure of a handler that has run for this long.
    pub(super) fn after(self, duration: Duration) -> Failure {
        let Self(mut failure) = self;
        if let Failure::Retry(reason) | Failure::Reject(reason) | Failure::Undecodable(reason) =
            &mut failure
        {
            reason.duration_ms = milliseconds(duration);
        }
        failure
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for JobError {
    fn from(error: E) -> Self {
        let error: Box<dyn Error + Send + Sync> = error.into();
        let mut next: Option<&(dyn Error + 'static)> = Some(&*error);
        let mut causes = Vec::new();
        while let Some(cause) = next {
            if let Some(Snooze(time)) = cause.downcast_ref() {
                return Self(Failure::Snooze(*time));
            }
            causes.push(cause.to_string());
            if cause.is::<Reject>() {
                return Self(Failure::Reject(Reason::of_chain(&causes)));
            }
            if is_trouble(cause) {
                return Self(Failure::Trouble(causes.join(": ")));
            }
            next = cause.source();
        }
        Self(Failure::Retry(Reason::of_chain(&causes)))
    }
}

impl fmt::Display for JobError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Failure::Retry(reason) | Failure::Reject(reason) | Failure::Undecodable(reason) => {
                formatter.write_str(&reason.text)
            }
            Failure::Trouble(text) => formatter.write_str(text),
            Failure::Snooze(time) => fmt::Display::fmt(&Snooze(*time), formatter),
        }
    }
}

/// A type that a handler can take as an argument. Implement it to add a codec.
pub trait FromJob: Sized {
    /// Extracts the argument. After an error, the message is dead-lettered without being handled.
    fn from_job(job: &Job) -> Result<Self, CodecError>;
}

/// A payload that is decoded as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

/// A payload that is decoded as `MessagePack`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MsgPack<T>(pub T);

/// A payload that is decoded according to its content type. See [`Message::data`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Data<T>(pub T);

impl<T: DeserializeOwned> FromJob for Json<T> {
    fn from_job(job: &Job) -> Result<Self, CodecError> {
        job.json().map(Self)
    }
}

impl<T: DeserializeOwned> FromJob for MsgPack<T> {
    fn from_job(job: &Job) -> Result<Self, CodecError> {
        job.msgpack().map(Self)
    }
}

impl<T: DeserializeOwned> FromJob for Data<T> {
    fn from_job(job: &Job) -> Result<Self, CodecError> {
        job.data().map(Self)
    }
}

impl FromJob for String {
    fn from_job(job: &Job) -> Result<Self, CodecError> {
        job.text().map(str::to_owned)
    }
}

impl FromJob for Bytes {
    fn from_job(job: &Job) -> Result<Self, CodecError> {
        Ok(job.payload().clone())
    }
}

impl FromJob for Job {
    fn from_job(job: &Job) -> Result<Self, CodecError> {
        Ok(job.clone())
    }
}

/// Handles the messages of a [`Worker`](crate::Worker).
///
/// Every async function or closure is a handler if it takes one or two [`FromJob`] arguments and
/// returns `Result<(), JobError>`. A struct can implement `Handler<()>` instead. The worker clones
/// the handler for each message, so keep large state in an [`Arc`].
pub trait Handler<Arguments = ()>: Clone + Send + 'static {
    /// Handles one message.
    fn handle(self, job: Job) -> impl Future<Output = Result<(), JobError>> + Send;

    /// Wraps the handler in middleware, which runs the handler by awaiting [`Next`]. The middleware
    /// that is added last is the outermost.
    ///
    /// ```
    /// # use courant_client::{Handler, JobError};
    /// # async fn resize(_: String) -> Result<(), JobError> { Ok(()) }
    /// let handler = resize.with_middleware(async |job, next| {
    ///     next.await.inspect_err(|error| eprintln!("attempt {}: {error}", job.attempt()))
    /// });
    /// ```
    fn with_middleware<F, Fut>(self, middleware: F) -> impl Handler<(Job,)>
    where
        F: FnOnce(Job, Next) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = Result<(), JobError>> + Send,
    {
        move |job: Job| middleware(job.clone(), Box::pin(async move { self.handle(job).await }))
    }
}

/// The inner middleware and the handler. They do not run unless this future is awaited.
pub type Next = std::pin::Pin<Box<dyn Future<Output = Result<(), JobError>> + Send>>;

impl<F, Fut, A> Handler<(A,)> for F
where
    F: FnOnce(A) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<(), JobError>> + Send,
    A: FromJob + Send,
{
    async fn handle(self, job: Job) -> Result<(), JobError> {
        let argument = extract::<A>(&job)?;
        self(argument).await
    }
}

impl<F, Fut, A, B> Handler<(A, B)> for F
where
    F: FnOnce(A, B) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<(), JobError>> + Send,
    A: FromJob + Send,
    B: FromJob + Send,
{
    async fn handle(self, job: Job) -> Result<(), JobError> {
        let (first, second) = (extract::<A>(&job)?, extract::<B>(&job)?);
        self(first, second).await
    }
}

fn extract<T: FromJob>(job: &Job) -> Result<T, JobError> {
    T::from_job(job)
        .map_err(|error| JobError(Failure::Undecodable(Reason::of_chain(&[error.to_string()]))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot ship")]
    struct Wrapped<E: Error + 'static>(#[source] E);

    #[test]
    fn the_chain_of_sources_decides_the_outcome() {
        let minute = Duration::from_mins(1);
        let reason = Reason::of_chain(&["no stock".to_owned()]);
        assert_eq!(JobError::from("no stock").0, Failure::Retry(reason));
        assert_eq!(JobError::from(Wrapped(Snooze(minute))).0, Failure::Snooze(minute));
        let rejected = JobError::from(Wrapped(Reject::new("no address")));
        assert_eq!(rejected.to_string(), "cannot ship: no address");
        let reason = Reason::of_chain(&["cannot ship", "no address"].map(str::to_owned));
        assert_eq!(rejected.0, Failure::Reject(reason));
    }
}
