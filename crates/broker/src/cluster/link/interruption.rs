//! Lets the simulator stop a call at its leader, so that it can change the leader just then.

use super::registry::Served;
use std::sync::OnceLock;

/// A point in the course of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// It has arrived, and has had no effect.
    BeforeRun,
    /// It has run, and its reply has not been sent.
    AfterRun,
}

/// Gets the name of a call and its shard. Returns true to stop the call for good.
type Decision = fn(&str, u16, Moment) -> bool;

static DECISION: OnceLock<Decision> = OnceLock::new();

/// Sets the function that decides which calls stop, for all brokers of this process.
pub fn interrupt_calls(decision: Decision) {
    let _ = DECISION.set(decision);
}

pub(super) fn interruptible<'a>(name: &'a str, shard: u16, served: Served<'a>) -> Served<'a> {
    let Some(decision) = DECISION.get() else { return served };
    let pass = async move |moment| {
        if decision(name, shard, moment) {
            std::future::pending::<()>().await;
        }
    };
    Box::pin(async move {
        pass(Moment::BeforeRun).await;
        let reply = served.await;
        pass(Moment::AfterRun).await;
        reply
    })
}
