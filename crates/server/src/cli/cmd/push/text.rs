//! Formats push subscriptions for people.

use std::fmt::Write as _;
use std::time::Duration;

use courant_wire::admin::{Push, PushResponse};

use crate::cli::destination::Escaped;
use crate::cli::moment::moment_text;
use crate::cli::table::{Align, Table, pairs, terminal_width};
use crate::quantity::time_text;
use crate::visible::one_line;

/// Returns a table with a row for each subscription.
pub(super) fn list(pushes: &[Push]) -> String {
    if pushes.is_empty() {
        return "no push subscriptions\n".to_owned();
    }
    let columns = [
        ("Push", Align::Left),
        ("State", Align::Left),
        ("From", Align::Left),
        ("Delivered", Align::Right),
        ("Failed", Align::Right),
        ("Latest response", Align::Left),
        ("Owner", Align::Left),
        ("URL", Align::Left),
    ];
    let row = |push: &Push| {
        let delivered = push.counts.get("delivered").copied().unwrap_or(0);
        let requests: u64 = push.counts.iter().map(|(_, count)| count).sum();
        [
            Escaped(&push.name).to_string(),
            push.state.clone(),
            source(push),
            if push.from.is_some() { delivered.to_string() } else { String::new() },
            requests.saturating_sub(delivered).to_string(),
            push.responses.first().map_or_default(result),
            push.owner.clone().unwrap_or_default(),
            push.url.clone(),
        ]
    };
    let mut text = Table::new(columns).fitted(terminal_width()).text(pushes.iter().map(row));
    // Every other state implies its problem.
    for push in pushes.iter().filter(|push| push.paused) {
        if let Some(problem) = &push.problem {
            let _ = writeln!(text, "{} is paused: {}", Escaped(&push.name), one_line(problem));
        }
    }
    text
}

/// Returns the options, the state and the latest responses of a subscription.
pub(super) fn details(push: &Push) -> String {
    let counts = push.counts.iter().filter(|(_, count)| **count > 0);
    let is_dial_back = push.from.is_none();
    let counts = counts.map(|(outcome, count)| match outcome {
        "delivered" if is_dial_back => format!("{count} connected"),
        _ => format!("{count} {outcome}"),
    });
    let counts: Vec<_> = counts.collect();
    let load = format!("{}, with a current limit of {}", push.in_flight, push.current_concurrency);
    let of_webhook = |text: String| push.from.as_ref().map(|_| text);
    let failure = |it: &PushResponse| format!("{} {}", moment_text(it.at), response(it));
    let fields = [
        ("Push", Some(Escaped(&push.name).to_string())),
        ("From", Some(source(push))),
        ("URL", Some(push.url.clone())),
        ("State", Some(push.state.clone())),
        ("Problem", push.problem.clone()),
        ("Owner", push.owner.clone()),
        ("Concurrency", of_webhook(push.concurrency.to_string())),
        ("In flight", of_webhook(load)),
        ("Timeout", Some(time_text(Duration::from_millis(push.timeout_ms)))),
        ("Rate", push.rate.map(|rate| format!("{rate} per second"))),
        ("Headers", Some(push.headers.join(", "))),
        ("Content type", push.content_type.clone()),
        ("Message headers", push.message_headers.clone()),
        ("Secret rotated", push.rotated.map(moment_text)),
        (if is_dial_back { "Attempts" } else { "Requests" }, Some(counts.join(", "))),
        ("Last failure", push.last_failure.as_ref().map(failure)),
    ];
    let rows = fields.into_iter().map(|(title, value)| (title, value.unwrap_or_default()));
    let mut text = pairs(rows.filter(|(_, value)| !value.is_empty()));
    if !push.responses.is_empty() {
        let columns = [
            ("Time", Align::Left),
            ("Response", Align::Left),
            ("Duration", Align::Right),
            ("Text", Align::Left),
        ];
        let rows = push.responses.iter().map(|it| {
            [moment_text(it.at), result(it), format!("{} ms", it.duration_ms), it.text.clone()]
        });
        text.push('\n');
        Table::new(columns).write(&mut text, &rows.collect::<Vec<_>>());
    }
    text
}

/// Describes a response on one line. The text is quoted, because it is the endpoint's.
pub(super) fn response(response: &PushResponse) -> String {
    let line = format!("{} after {} ms", result(response), response.duration_ms);
    if response.text.is_empty() { line } else { format!("{line}: {:?}", response.text) }
}

fn result(response: &PushResponse) -> String {
    match response.status {
        Some(status) => format!("{} ({status})", response.outcome),
        // Only dial-back succeeds without a status.
        None if response.outcome == "delivered" => "connected".to_owned(),
        None => response.outcome.clone(),
    }
}

fn source(push: &Push) -> String {
    push.from.as_deref().map_or_else(|| "dial-back".to_owned(), |from| Escaped(from).to_string())
}
