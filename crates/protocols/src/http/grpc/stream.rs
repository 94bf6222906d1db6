//! The life of a streaming call, which has its own session and task.

use super::feed::{Feed, Method};
use super::{frame, status};
use crate::http::caller::Caller;
use crate::http::denial;
use crate::http::problem::Problem;
use crate::net::acceptor::Port;
use crate::refusal::CLOSED_BY_ADMIN;
use axum::body::Body;
use axum::http::Response;
use courant::tasks;
use courant::{Cause, Refusal, Refused, Session};
use std::sync::Arc;
use std::time::Duration;

/// The broker closes its sessions when it stops. This ends a stream that started just afterward.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// Handles the requests of a stream.
pub(super) trait Handler: Send + 'static {
    /// Returns when the client has closed its side, or with the error that ends the call.
    fn run(&mut self, session: &mut Session) -> impl Future<Output = Result<(), Problem>> + Send;
}

/// A stream whose task has not started yet.
pub(super) struct Stream {
    pub(super) session: Session,
    method: Method,
    pub(super) feed: Arc<Feed>,
    port: Port,
}

/// Ends the call if its task panics or is dropped, so that the client does not wait forever.
struct Finish(Option<Arc<Feed>>);

impl Drop for Finish {
    fn drop(&mut self) {
        if let Some(feed) = &self.0 {
            feed.finish(status::trailers(Some(&status::canceled())), true);
        }
    }
}

impl Stream {
    pub(super) async fn open(caller: &Caller, method: Method) -> Result<Self, Problem> {
        let feed = Arc::new(Feed::default());
        let session = caller.attach(feed.outlet(method, caller.client())).await?;
        Ok(Self { session, method, feed, port: Port::clone(&caller.connection.gate) })
    }

    /// Starts the task, and returns the response that carries its output.
    pub(super) fn start(self, handler: impl Handler) -> Response<Body> {
        let response = frame::response(self.feed.body());
        tasks::spawn(denial::scope(self.serve(handler)));
        response
    }

    async fn serve(self, mut handler: impl Handler) {
        let Self { mut session, method, feed, port } = self;
        let mut finish = Finish(Some(Arc::clone(&feed)));
        let outbox = Arc::clone(session.outbox());
        denial::watch(&session);
        // A shutdown, a leader change and revoked credentials all close the outbox.
        // The handler comes before the interruption, so that it sees the last acks of a client.
        let (mut result, is_lost) = tokio::select! {
            biased;
            () = outbox.closed() => (Err(Problem::from(Refusal::Closing)), false),
            () = port.stopped_for(STOP_GRACE) => (Err(Refusal::Closing.into()), false),
            result = handler.run(&mut session) => {
                let is_lost = result.is_err();
                (result, is_lost)
            }
            cause = feed.interrupted() => {
                (Err(cause.map_or_else(status::canceled, canceled_by_broker)), cause.is_none())
            }
        };
        if method == Method::Publish {
            // The batches that were accepted get their outcomes, even before an error.
            tokio::select! {
                () = outbox.emptied() => {}
                () = outbox.closed() => {}
                _ = feed.interrupted() => {}
            }
        }
        let refusal = outbox.refusal();
        if outbox.is_closed_by_admin() {
            result = Err(Refused::new(Refusal::Closing, CLOSED_BY_ADMIN).into());
        } else if let Some(refusal) = refusal {
            result = Err(refusal.into());
        }
        if is_lost {
            session.close_lost();
        } else {
            session.close();
        }
        outbox.release();
        let discards = method != Method::Publish || refusal.is_some();
        feed.finish(status::trailers(result.as_ref().err()), discards);
        finish.0 = None;
    }
}

fn canceled_by_broker(cause: Cause) -> Problem {
    let (refusal, fix) = match cause {
        Cause::NotAllowed => (Refusal::NotAllowed, "give the user the consume permission"),
        _ => (Refusal::NoSuchSubscription, "declare its source and subscribe again"),
    };
    let cause = cause.as_str();
    Problem::new(refusal, format!("the broker canceled the subscription ({cause}); {fix}"))
}
