//! The findings of `explain` about the push subscriptions of a queue.

use crate::session::local::ShardSession;
use std::fmt::Write as _;

use courant_engine::ListedPush;

use crate::admin::explain::{Finding, duration};
use crate::push::{PushOutcome, PushReport, PushResponse, PushState};

/// The most subscriptions that one explanation describes.
const EXPLAINED_MAX: usize = 10;

impl ShardSession {
    /// Describes the push subscriptions of a queue that this session may see.
    pub(super) async fn explain_pushes(&self, queue: &str) -> Vec<Finding> {
        let (mut pushes, mut findings) = (self.pushes_of(queue), Vec::new());
        let missing = Box::pin(self.add_remote_pushes_of(queue, &mut pushes)).await;
        findings.extend(missing.iter().map(|shard| {
            let sentence =
                format!("Shard {shard} did not respond, so its push subscriptions are not listed.");
            Finding::new(sentence, "courant cluster status")
        }));
        let now_ms = self.shard.clock.wall_ms();
        for push in pushes.into_iter().take(EXPLAINED_MAX) {
            let place = self.typed("push", &push.name);
            findings.push(of_state(&push, &place));
            findings.extend(of_responses(&push, &place, now_ms));
        }
        findings
    }

    /// Describes the first of a queue's push subscriptions on this shard that does not work.
    pub(super) fn explain_failing_push(&self, queue: &str) -> Option<Finding> {
        self.pushes_of(queue).iter().find_map(|push| {
            let place = self.typed("push", &push.name);
            let has_failed = || Some(push.responses.first()?.outcome != PushOutcome::Delivered);
            match push.state {
                PushState::Active if !has_failed()? => None,
                PushState::Active => of_responses(push, &place, self.shard.clock.wall_ms()),
                _ => Some(of_state(push, &place)),
            }
        })
    }

    /// Returns the first visible subscriptions of a queue among those that this shard stores.
    pub(crate) fn pushes_of(&self, queue: &str) -> Vec<PushReport> {
        let is_of_queue =
            |it: &ListedPush| it.push.queue.as_ref().is_some_and(|name| name.as_str() == queue);
        let listed = self.listed_pushes(None, EXPLAINED_MAX, is_of_queue).unwrap_or_default();
        listed.iter().filter_map(|it| self.push_report(it)).collect()
    }
}

fn of_state(push: &PushReport, place: &str) -> Finding {
    let owner = push.owner.as_deref().unwrap_or_default();
    let (state, verb) = match push.state {
        PushState::Active => {
            let (used, limit) = (push.in_flight, push.current_concurrency);
            (format!("is active, and uses {used} of {limit} concurrent requests"), "")
        }
        PushState::Starting => ("is starting".to_owned(), ""),
        PushState::Paused => ("is paused".to_owned(), "resume"),
        PushState::Throttled => ("is waiting, as its endpoint asked it to".to_owned(), "show"),
        PushState::Unreachable => ("cannot connect to its endpoint".to_owned(), "test"),
        PushState::Denied => ("has a URL that push.allow does not permit".to_owned(), "show"),
        PushState::Unauthorized => (format!("is stopped, because {owner:?} lost access"), "set"),
        PushState::NoQueue => ("is waiting for its queue".to_owned(), "show"),
        PushState::Stopped => ("is stopped, because this broker runs no sender".to_owned(), ""),
    };
    let mut sentence = format!("The push subscription {:?} {state}.", push.name);
    if let Some(problem) = &push.problem {
        let _ = write!(sentence, " Detail: {}.", problem.trim_end_matches('.'));
    }
    let command =
        if verb.is_empty() { String::new() } else { format!("courant push {verb} {place}") };
    Finding { sentence, command }
}

/// Summarizes the latest responses, and quotes the latest failure among them.
fn of_responses(push: &PushReport, place: &str, now_ms: u64) -> Option<Finding> {
    let latest = push.responses.first()?;
    let is_failure = |it: &&PushResponse| it.outcome != PushOutcome::Delivered;
    let (name, count) = (&push.name, push.responses.len());
    let Some(failure) = push.responses.iter().find(is_failure) else {
        let sentence = format!("The latest request of {name:?} {}", describe(latest, now_ms));
        return Some(Finding { sentence, command: String::new() });
    };
    let failures = push.responses.iter().filter(is_failure).count();
    let subject = if count == 1 {
        format!("The only request of {name:?} so far")
    } else {
        format!("Of the latest {count} requests of {name:?}, {failures} failed. The last failure")
    };
    let sentence = format!("{subject} {}", describe(failure, now_ms));
    Some(Finding { sentence, command: format!("courant push show {place}") })
}

/// Completes a sentence about a request. The text is quoted, because it is the endpoint's.
fn describe(response: &PushResponse, now_ms: u64) -> String {
    let result = match response.status {
        Some(status) => format!("got the status {status}"),
        None => "got no response".to_owned(),
    };
    let ago = duration(now_ms.saturating_sub(response.at_ms)) + " ago";
    match response.text.as_str() {
        "" => format!("{result} ({ago})."),
        text => format!("{result} ({ago}), with the text {text:?}."),
    }
}
