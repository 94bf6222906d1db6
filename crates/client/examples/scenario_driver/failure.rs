//! Converts the client's errors to those of the driver protocol.

use std::fmt::Display;

use courant_client::{
    CodecError, ConnectError, PublishError, Refusal, ReplyError, RequestError, ResultError, Retry,
    WorkerError,
};
use serde_json::{Value, json};

/// The `error` of a result line.
pub(crate) struct Failure(pub(crate) Value);

impl Failure {
    pub(crate) fn config(error: impl Display) -> Self {
        Self(json!({ "kind": "config", "message": error.to_string() }))
    }

    pub(crate) fn connection(error: impl Display) -> Self {
        Self(json!({ "kind": "connection", "message": error.to_string() }))
    }

    fn timeout(error: impl Display, is_unknown: bool) -> Self {
        Self(json!({ "kind": "timeout", "unknown": is_unknown, "message": error.to_string() }))
    }
}

impl From<Refusal> for Failure {
    fn from(Refusal { number, name, sentence, retry }: Refusal) -> Self {
        let retry = match retry {
            Retry::Never => "never",
            Retry::Changed => "changed",
            Retry::Later => "later",
        };
        Self(json!({
            "kind": "broker", "number": number, "name": name, "retry": retry, "message": sentence
        }))
    }
}

impl From<CodecError> for Failure {
    fn from(error: CodecError) -> Self {
        Self::config(error)
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Refused(refusal) => refusal.into(),
            error => Self::connection(error),
        }
    }
}

impl From<PublishError> for Failure {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Refused(refusal) => refusal.into(),
            PublishError::TimedOut { .. } => Self::timeout(&error, error.is_outcome_unknown()),
            PublishError::Unknown | PublishError::Closed => Self::connection(error),
            error => Self::config(error),
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(refusal) => refusal.into(),
            RequestError::TimedOut => Self::timeout(error, true),
            error => Self::connection(error),
        }
    }
}

impl From<ReplyError> for Failure {
    fn from(error: ReplyError) -> Self {
        match error {
            ReplyError::TimedOut => Self::timeout(error, true),
            ReplyError::Unsent(error) => error.into(),
            ReplyError::Unsubscribed(error) => error.into(),
            error => Self::config(error),
        }
    }
}

impl From<WorkerError> for Failure {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Subscribe(error) => error.into(),
            error => Self::connection(error),
        }
    }
}

impl From<ResultError> for Failure {
    fn from(error: ResultError) -> Self {
        match error {
            ResultError::NoResult(it) => Self(json!({ "kind": "no_result", "state": it.state })),
            ResultError::Request(error) => error.into(),
            error => Self::config(error),
        }
    }
}
