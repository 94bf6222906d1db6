//! Gives errors the statuses and fields that `RabbitMQ`'s tools expect.

use axum::body::Body;
use axum::http::header::{CONTENT_LENGTH, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use serde_json::json;

use crate::http::problem::Problem;

/// Adds `error` and `reason` to an error response, which also keeps the fields of a [`Problem`].
pub(crate) fn translate(method: &Method, mut response: Response) -> Response {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else { return response };
    let status = match problem.status() {
        StatusCode::CONFLICT => StatusCode::BAD_REQUEST,
        StatusCode::FORBIDDEN if !method.is_safe() => StatusCode::UNAUTHORIZED,
        status => status,
    };
    let mut body = json!(problem.with(status));
    body["reason"] = body["detail"].clone();
    body["error"] = json!(match status {
        StatusCode::NOT_FOUND if method.is_safe() || method == Method::DELETE => "Object Not Found",
        StatusCode::NOT_FOUND => "not_found",
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "not_authorised",
        StatusCode::METHOD_NOT_ALLOWED => "method_not_allowed",
        _ if status.is_server_error() => "unavailable",
        _ => "bad_request",
    });
    // Some tools send their credentials only to this realm.
    if let Some(challenge) = response.headers_mut().get_mut(WWW_AUTHENTICATE) {
        *challenge = HeaderValue::from_static(r#"Basic realm="RabbitMQ Management""#);
    }
    *response.status_mut() = status;
    response.headers_mut().remove(CONTENT_LENGTH);
    *response.body_mut() = Body::from(body.to_string());
    response
}

/// Returns the status of a successful `PUT`.
pub(super) fn declared(is_new: bool) -> StatusCode {
    if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT }
}
