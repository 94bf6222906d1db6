//! Converts the broker's errors to gRPC statuses with a `google.rpc.ErrorInfo`.

use super::{frame, pb};
use crate::http::problem::Problem;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Response};
use courant::Refusal;
use std::collections::HashMap;
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt as _};

/// The `domain` of every `ErrorInfo`.
const DOMAIN: &str = "courant";
/// The longest description. Most clients accept only 8 KiB of trailers, which hold it twice.
const DETAIL_BYTES_MAX: usize = 1024;

/// Returns the trailers that end a call, successfully unless there is a problem.
pub(super) fn trailers(problem: Option<&Problem>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let Some(problem) = problem else {
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        return trailers;
    };
    let metadata = HashMap::from([
        ("number".to_owned(), problem.number.to_string()),
        ("name".to_owned(), problem.name.to_owned()),
    ]);
    let reason = problem.name.to_ascii_uppercase().replace('-', "_");
    let details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    let status = Status::with_error_details(problem.grpc, detail(problem), details);
    // The text is percent-encoded and the details are Base64, so both are valid header values.
    let _ = status.add_header(&mut trailers);
    trailers
}

/// Returns the response of a call that fails before it has sent a message.
pub(super) fn response(problem: &Problem) -> Response<Body> {
    let mut response = frame::response(Body::empty());
    response.headers_mut().extend(trailers(Some(problem)));
    response
}

/// Replaces an error response of the shared HTTP code with its status.
pub(crate) fn translate_error(original: Response<Body>) -> Response<Body> {
    original.extensions().get::<Problem>().map(response).unwrap_or(original)
}

/// Converts the error of one message.
pub(super) fn error(problem: &Problem) -> pb::Error {
    let (number, name) = (problem.number.into(), problem.name.to_owned());
    pb::Error { number, name, detail: detail(problem) }
}

/// Converts the error of an ack, nack, reject or extend.
pub(super) fn failure(id: &str, refusal: Refusal) -> pb::Failure {
    pb::Failure { id: id.to_owned(), error: Some(error(&Problem::about(refusal, id))) }
}

/// Returns the error that ends a call whose client has canceled it or disconnected.
pub(super) fn canceled() -> Problem {
    Problem::new(Refusal::Closing, "the call was canceled; start it again".to_owned())
}

fn is_one_of(problem: &Problem, refusals: &[Refusal]) -> bool {
    refusals.iter().any(|refusal| refusal.number() == problem.number)
}

/// Returns the description, with a fix in terms of gRPC where the usual one names another protocol.
fn detail(problem: &Problem) -> String {
    use Refusal::{NoSuchExchange, NoSuchQueue, NoSuchSubscriber, NoSuchTopic};
    let text = &problem.detail[..problem.detail.floor_char_boundary(DETAIL_BYTES_MAX)];
    let fix = if is_one_of(problem, &[NoSuchQueue, NoSuchTopic, NoSuchExchange, NoSuchSubscriber]) {
        "create it with the Declare method"
    } else if is_one_of(problem, &[Refusal::CredentialsRequired]) {
        "send them in the authorization metadata"
    } else {
        return text.to_owned();
    };
    format!("{}; {fix}", text.rsplit_once("; ").map_or(text, |(sentence, _)| sentence))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_has_a_status_with_its_name() {
        for refusal in Refusal::ALL {
            let trailers = trailers(Some(&Problem::about(*refusal, &"é\n".repeat(50_000))));
            let bytes: usize = trailers.values().map(HeaderValue::len).sum();
            assert!(bytes < 6000, "{refusal} has {bytes} bytes of trailers");
            let status = Status::from_header_map(&trailers).unwrap();
            assert_eq!(status.get_details_error_info().unwrap().metadata["name"], refusal.name());
            assert!(
                !refusal.is_shutdown() || status.code() == tonic::Code::Unavailable,
                "{refusal}"
            );
        }
    }
}
