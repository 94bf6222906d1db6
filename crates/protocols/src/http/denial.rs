//! Reports the denials of the request that the current task serves.
//!
//! A request may open and close several sessions before its error is built, so the reporter of the
//! latest one is kept here. Every error with the status 403 passes through [`report`].

use std::cell::RefCell;

use courant::{Reporter, Session};

tokio::task_local! {
    static REPORTER: RefCell<Option<Reporter>>;
}

/// Runs the handling of one request or one WebSocket.
pub(crate) fn scope<F: Future>(work: F) -> impl Future<Output = F::Output> {
    REPORTER.scope(RefCell::new(None), work)
}

/// Makes a session the one whose denials are reported.
pub(crate) fn watch(session: &Session) {
    let _ = REPORTER.try_with(|it| it.replace(Some(session.reporter().clone())));
}

/// Counts and logs the last denial, and returns its text.
pub(crate) fn report() -> Option<String> {
    REPORTER.try_with(|it| it.borrow().as_ref()?.denial()).ok().flatten()
}
