//! Runs the requests for push subscriptions, and converts their reports.

use crate::admin::convert::input;
use crate::admin::push::{PushReply, PushRequest};
use crate::error::Refused;
use crate::push::{MessageHeaders, PushChange, PushOutcome, PushReport, PushResponse, Secret};
use crate::session::Session;
use courant_engine::Refusal;
use courant_wire::admin::{self as model, Answer, NewPush, Page, Request};

/// The default number of subscriptions on a page.
const COUNT_DEFAULT: usize = 100;

pub(super) async fn run(session: &mut Session, request: &Request) -> Result<Answer, Refused> {
    let request = match request {
        Request::SetPush(new) => PushRequest::Set(&new.name, change(new)?),
        Request::ShowPush { name } => PushRequest::Show(name),
        Request::ListPushes { after, count } => {
            let count = input::count(*count)?.unwrap_or(COUNT_DEFAULT);
            PushRequest::List(after.clone(), count)
        }
        Request::TestPush { name } => PushRequest::Test(name),
        Request::RotatePush { name } => PushRequest::Rotate(name),
        Request::DeletePush { name } => PushRequest::Delete(name),
        _ => return Err(Refused::about(Refusal::NotSupported, "this admin request")),
    };
    Ok(match session.run_push(request).await? {
        PushReply::Push { report, is_new, .. } => {
            let mut push = Box::new(object(*report));
            push.created = is_new;
            Answer::Push(push)
        }
        PushReply::Pushes(reports, next) => {
            Answer::Pushes(Page { items: reports.into_iter().map(object).collect(), next })
        }
        PushReply::Response(it) => Answer::PushResponse(response(it)),
        PushReply::Done => Answer::Done,
    })
}

fn change(new: &NewPush) -> Result<PushChange<'_>, Refused> {
    Ok(PushChange {
        queue: input::original_queue(new.from.as_deref())?,
        url: new.url.as_deref(),
        concurrency: new.concurrency,
        timeout_ms: new.timeout_ms,
        rate: new.rate,
        paused: new.paused,
        content_type: new.content_type.as_deref(),
        message_headers: new.message_headers.as_deref(),
        headers: new.headers.as_ref().map(|headers| {
            headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
        }),
    })
}

fn object(report: PushReport) -> model::Push {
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

fn response(of: PushResponse) -> model::PushResponse {
    let mut response = model::PushResponse::default();
    (response.at, response.outcome) = (of.at_ms, of.outcome.as_str().to_owned());
    (response.status, response.duration_ms, response.text) = (of.status, of.duration_ms, of.text);
    response
}
