//! Ends a call when its `grpc-timeout` has passed, even if the client does not cancel it.

use super::status;
use crate::clock;
use crate::http::problem::Problem;
use axum::body::Body;
use axum::http::{HeaderMap, Response};
use courant::Refusal;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Runs a call within the time that its metadata allows.
pub(super) async fn enforce(
    headers: &HeaderMap,
    call: impl Future<Output = Result<Response<Body>, Problem>>,
) -> Result<Response<Body>, Problem> {
    let Some(limit) = headers.get("grpc-timeout").and_then(|it| parse(it.to_str().ok()?)) else {
        return call.await;
    };
    let deadline = clock::ahead(limit);
    let response = timeout_at(deadline, call).await.map_err(|_| exceeded())??;
    Ok(response.map(|body| end_at(deadline, body)))
}

fn parse(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_hours(1),
        "M" => Duration::from_mins(1),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}

/// Dropping the body of a stream cancels the call.
fn end_at(deadline: Instant, body: Body) -> Body {
    let frames = futures_util::stream::unfold(Some(body), move |body| async move {
        let mut body = body?;
        match timeout_at(deadline, body.frame()).await {
            Ok(frame) => Some((frame?, Some(body))),
            Err(_) => Some((Ok(Frame::trailers(status::trailers(Some(&exceeded())))), None)),
        }
    });
    Body::new(StreamBody::new(frames))
}

fn exceeded() -> Problem {
    let detail = "the call's deadline has passed; give it a longer one";
    Problem::new(Refusal::CommandTimeout, detail.to_owned())
}
