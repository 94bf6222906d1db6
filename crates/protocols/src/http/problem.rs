//! Error responses as `application/problem+json` (RFC 9457).

use crate::status::Status;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use courant::Refusal;
use serde::Serialize;
use utoipa::{ToResponse, ToSchema};

/// An error, in the format of RFC 9457.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct Problem {
    /// The HTTP status code.
    #[schema(minimum = 400, maximum = 599)]
    pub(crate) status: u16,
    /// The reason phrase of the status code.
    pub(crate) title: &'static str,
    /// The error number, which is stable across versions.
    pub(crate) number: u16,
    /// The error name, which is stable across versions.
    pub(crate) name: &'static str,
    /// A description of the error with a suggested fix. The wording can change between versions.
    pub(crate) detail: String,
    #[serde(skip)]
    pub(crate) grpc: tonic::Code,
}

impl Problem {
    /// Returns the catalog's error for the object named `subject`.
    pub(crate) fn about(refusal: Refusal, subject: &str) -> Self {
        Self::new(refusal, refusal.explain(subject))
    }

    pub(crate) fn new(refusal: Refusal, mut detail: String) -> Self {
        if refusal == Refusal::NotAllowed {
            detail = super::denial::report().unwrap_or(detail);
        }
        let Status { http, grpc, .. } = Status::of(refusal);
        if let Some(remedy) = remedy(refusal)
            && let Some((sentence, _)) = detail.split_once("; ")
        {
            detail = format!("{sentence}; {remedy}");
        }
        let title = StatusCode::from_u16(http).ok().and_then(|it| it.canonical_reason());
        let (number, name) = (refusal.number(), refusal.name());
        Self { status: http, title: title.unwrap_or_default(), number, name, detail, grpc }
    }

    /// Returns the error for an invalid request.
    pub(crate) fn bad(detail: impl Into<String>) -> Self {
        Self::new(Refusal::BadOption, detail.into())
    }

    /// Adds the position of the message with this index in its request.
    pub(crate) fn of_message(self, index: usize) -> Self {
        Self { detail: format!("message {}: {}", index + 1, self.detail), ..self }
    }

    /// Replaces the HTTP status.
    pub(crate) fn with(mut self, status: StatusCode) -> Self {
        self.status = status.as_u16();
        self.title = status.canonical_reason().unwrap_or_default();
        self
    }

    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl From<courant::Refused> for Problem {
    fn from(courant::Refused { refusal, sentence }: courant::Refused) -> Self {
        Self::new(refusal, sentence)
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        Self::about(refusal, "")
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.status();
        let json = serde_json::to_vec(&self).unwrap_or_default();
        let mut response = (status, json).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if status == StatusCode::UNAUTHORIZED {
            let ways =
                HeaderValue::from_static(r#"Basic realm="courant", charset="UTF-8", Bearer"#);
            headers.insert(WWW_AUTHENTICATE, ways);
        }
        if matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        // The compatibility routes translate the error into their own format.
        response.extensions_mut().insert(self);
        response
    }
}

/// Returns the error for an object that has no error of its own in the catalog.
pub(crate) fn not_found(kind: &str, name: &str) -> Problem {
    let detail = format!("{kind} {name:?} does not exist");
    Problem::new(Refusal::BadName, detail).with(StatusCode::NOT_FOUND)
}

/// Responds to a path that has no route.
pub(crate) async fn no_route(uri: axum::http::Uri) -> Problem {
    let detail =
        format!("no route matches {}; see /docs or /openapi.json for the routes", uri.path());
    Problem::new(Refusal::UnknownVerb, detail).with(StatusCode::NOT_FOUND)
}

/// Responds to a method that the path does not support.
pub(crate) async fn no_method(method: axum::http::Method, uri: axum::http::Uri) -> Problem {
    let path = uri.path();
    let detail = format!("{path} does not support {method}; use a method from the Allow header");
    // The router adds the supported methods.
    Problem::new(Refusal::UnknownVerb, detail).with(StatusCode::METHOD_NOT_ALLOWED)
}

/// Returns the fix for an error whose catalog entry suggests a command of another protocol.
fn remedy(refusal: Refusal) -> Option<&'static str> {
    Some(match refusal {
        Refusal::NoSuchQueue => "declare it first: PUT /v1/queues/NAME",
        Refusal::NoSuchTopic => "declare it first: PUT /v1/topics/NAME",
        Refusal::NoSuchExchange => "declare it first: PUT /v1/exchanges/NAME",
        Refusal::NoSuchSubscriber => "declare it first: PUT /v1/topics/TOPIC/subscribers/NAME",
        Refusal::CredentialsRequired => "send them in the Authorization header",
        _ => return None,
    })
}

/// The request failed.
#[derive(ToResponse)]
#[response(content_type = "application/problem+json")]
#[expect(dead_code, reason = "describes an answer")]
pub(crate) struct Refusals(Problem);
