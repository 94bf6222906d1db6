//! Converts the requests and the reports of push subscriptions.

use super::input;
use crate::refusal::Refused;
use courant::AdminRequest;
use courant::push::{MessageHeaders, PushChange, PushOutcome, PushReport, PushResponse, Secret};
use courant_wire::admin::{self as model, NewPush};

/// The default number of subscriptions on a page.
const COUNT_DEFAULT: usize = 100;

/// Converts the definition of a subscription.
pub(crate) fn set(new: &NewPush) -> Result<AdminRequest<'_>, Refused> {
    let mut change = PushChange::default();
    (change.queue, change.url) = (input::original_queue(new.from.as_deref())?, new.url.as_deref());
    (change.concurrency, change.timeout_ms) = (new.concurrency, new.timeout_ms);
    (change.rate, change.paused) = (new.rate, new.paused);
    change.content_type = new.content_type.as_deref();
    change.message_headers = new.message_headers.as_deref();
    change.headers = new.headers.as_ref().map(|headers| {
        headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    });
    Ok(AdminRequest::SetPush(&new.name, change))
}

/// Converts the request for a page.
pub(crate) fn list(after: Option<&str>, count: Option<usize>) -> Result<AdminRequest<'_>, Refused> {
    Ok(AdminRequest::ListPushes(after, input::count(count)?.unwrap_or(COUNT_DEFAULT)))
}

pub(crate) fn object(report: PushReport) -> model::Push {
    let count = |outcome: &PushOutcome| (outcome.as_str().to_owned(), report.counts.of(*outcome));
    let mut push = model::Push::default();
    push.counts = PushOutcome::ALL.iter().map(count).collect();
    (push.name, push.url) = (report.name, report.url);
    push.from = report.queue.map(|name| format!("queue:{name}"));
    (push.concurrency, push.timeout_ms) = (report.concurrency, report.timeout_ms);
    (push.rate, push.headers) = (report.rate, report.headers);
    let form = Some(report.message_headers).filter(|it| *it != MessageHeaders::Separate);
    push.message_headers = form.map(|it| it.as_str().to_owned());
    push.content_type = report.content_type;
    (push.paused, push.owner) = (report.paused, report.owner);
    (push.state, push.problem) = (report.state.as_str().to_owned(), report.problem);
    (push.in_flight, push.current_concurrency) = (report.in_flight, report.current_concurrency);
    push.responses = report.responses.into_iter().map(response).collect();
    push.last_failure = report.last_failure.map(response);
    (push.rotated, push.secret) = (report.rotated_ms, report.secret.as_ref().map(Secret::reveal));
    push
}

pub(crate) fn response(of: PushResponse) -> model::PushResponse {
    let mut response = model::PushResponse::default();
    (response.at, response.outcome) = (of.at_ms, of.outcome.as_str().to_owned());
    (response.status, response.duration_ms, response.text) = (of.status, of.duration_ms, of.text);
    response
}
