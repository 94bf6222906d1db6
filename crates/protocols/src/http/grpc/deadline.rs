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

/// Returns the time that a call's metadata allows.
pub(crate) fn limit(headers: &HeaderMap) -> Option<Duration> {
    parse(headers.get("grpc-timeout")?.to_str().ok()?)
}

/// Runs a call within its limit.
pub(crate) async fn enforce(
    limit: Option<Duration>,
    call: impl Future<Output = Result<Response<Body>, Problem>>,
) -> Result<Response<Body>, Problem> {
    let Some(limit) = limit else { return call.await };
    let deadline = clock::ahead(limit);
    let response = before(deadline, call).await??;
    Ok(response.map(|body| end_at(deadline, body)))
}

/// Runs a step that precedes a call, within the call's limit.
pub(crate) async fn within<T>(
    limit: Option<Duration>,
    step: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    match limit {
        Some(limit) => before(clock::ahead(limit), step).await?,
        None => step.await,
    }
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
        match before(deadline, body.frame()).await {
            Ok(frame) => Some((frame?, Some(body))),
            Err(late) => Some((Ok(Frame::trailers(status::trailers(Some(&late)))), None)),
        }
    });
    Body::new(StreamBody::new(frames))
}

/// Unlike `timeout_at`, this does not start the work after the deadline.
async fn before<T>(deadline: Instant, work: impl Future<Output = T>) -> Result<T, Problem> {
    if clock::ahead(Duration::ZERO) < deadline
        && let Ok(result) = timeout_at(deadline, work).await
    {
        return Ok(result);
    }
    let detail = "the call's deadline has passed, and the call may have taken effect. To retry a \
                  publish safely, give its messages deduplication keys";
    Err(Problem::new(Refusal::CommandTimeout, detail.to_owned()))
}
