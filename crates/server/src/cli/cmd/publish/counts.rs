//! Counts and summarizes the outcomes of published messages.

use courant_client::Confirm;
use courant_wire::admin::Collection;
use courant_wire::text::DestinationKind;

use crate::cli::cmd::list::Pages;
use crate::cli::destination::Destination;
use crate::cli::folder_report::{plural, warn};
use crate::cli::session::{LOOKUP_WITHIN, Session};
use crate::shell;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) sent: u64,
    pub(super) confirmed: u64,
    /// Confirmed, and kept in no queue: at most live subscribers have seen them.
    pub(super) unqueued: u64,
    /// Confirmed, but returned because they were unroutable.
    pub(super) returned: u64,
}

impl Counts {
    pub(super) fn confirm(&mut self, confirm: &Confirm) {
        self.confirmed += 1;
        self.unqueued += u64::from(confirm.queues == 0);
    }

    /// Summarizes the returned messages.
    pub(super) fn back(&self, why: &str) -> String {
        let total = plural(self.confirmed, "message", "messages");
        format!("{} of {total} returned as unroutable: {why}", self.returned)
    }

    pub(super) fn summary(&self) -> String {
        format!(
            "{} of {} confirmed",
            self.confirmed,
            plural(self.sent, "sent message", "sent messages")
        )
    }

    /// Summarizes the confirms. `why` explains any messages that reached no queue.
    pub(super) fn outcome(&self, why: &str) -> String {
        let confirmed = plural(self.confirmed, "message", "messages");
        match self.unqueued {
            0 => format!("{confirmed} confirmed"),
            unqueued => format!("{confirmed} confirmed, {unqueued} not routed to any queue: {why}"),
        }
    }
}

/// Warns that a message has reached no queue, unless live subscribers can have received it.
pub(super) async fn warn_unqueued(session: &Session, to: &Destination, key: Option<&str>) {
    let unknown = || Some(format!("only live subscribers of {to} can have received it"));
    let lookup = async {
        if session.visible(to.kind, &to.name).await.is_none() {
            return unknown();
        }
        if to.kind == DestinationKind::Topic && has_subscriptions(session, to).await {
            return None;
        }
        Some(why_unqueued(session, to, key).await)
    };
    // The requests can be behind messages that wait for an alarm to end.
    let why = tokio::time::timeout(LOOKUP_WITHIN, lookup).await;
    if let Some(why) = why.unwrap_or_else(|_| unknown()) {
        warn(&format!("a message was not routed to any queue: {why}"));
    }
}

/// Explains why messages reached no queue, as far as the user's permissions allow.
pub(super) async fn why_unqueued(session: &Session, to: &Destination, key: Option<&str>) -> String {
    let Ok(stats) = session.show(to.kind, &to.name).await else {
        return format!("no binding of {to} matched");
    };
    let has_bindings = stats.get("bindings") != Some("0");
    if !has_bindings && to.kind == DestinationKind::Topic {
        let which = if has_subscriptions(session, to).await { "only live" } else { "no" };
        return format!("{to} has {which} subscribers");
    }
    if !has_bindings {
        return format!("{to} has no bindings. Add one with \"courant bind\"");
    }
    let see = format!(
        "To list its bindings, run: courant ls bindings {}{}",
        shell::word(to),
        session.flags
    );
    match (stats.get("kind"), key) {
        (Some("direct" | "topic"), Some(key)) => {
            format!("no binding of {to} matches the key \"{key}\". {see}")
        }
        (Some("direct" | "topic"), None) => {
            format!("no binding of {to} matches a message without a key. Pass one with --key")
        }
        (Some("headers"), _) => format!("no binding of {to} matches the headers. {see}"),
        _ => format!("the bindings of {to} lead to no queue. {see}"),
    }
}

async fn has_subscriptions(session: &Session, to: &Destination) -> bool {
    let mut pages = Pages::of(Collection::Subscriptions, Some(to));
    while let Ok(Some(page)) = pages.next(session).await {
        if !page.is_empty() {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_became_of_the_messages_is_told() {
        let mut counts = Counts { sent: 2, ..Counts::default() };
        counts.confirm(&Confirm { id: None, level: courant_client::Level::Memory, queues: 0 });
        assert_eq!((counts.confirmed, counts.unqueued), (1, 1));
        assert_eq!(counts.summary(), "1 of 2 sent messages confirmed");
        let outcome = "1 message confirmed, 1 not routed to any queue: topic:t has no subscribers";
        assert_eq!(counts.outcome("topic:t has no subscribers"), outcome);
    }
}
