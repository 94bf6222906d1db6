//! The JSON object of CONNECT.

use crate::excerpt::Excerpt;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

/// The range of `idle_ms`: one second to 12 hours.
const IDLE_MS: std::ops::RangeInclusive<u64> = 1_000..=43_200_000;

/// The fields of CONNECT, all of which are optional.
#[serde_with::skip_serializing_none]
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize, SmartDefault, derive_more::Debug)]
#[serde(deny_unknown_fields, default)]
pub struct Login {
    /// The version of the protocol that the client speaks: `1` or `1.` and anything.
    pub version: Option<String>,
    /// A display name for the connection.
    pub client_id: Option<String>,
    /// With `password`.
    pub user: Option<String>,
    /// With `user`.
    #[debug(skip)]
    pub password: Option<String>,
    /// Instead of user and password.
    #[debug(skip)]
    pub token: Option<String>,
    /// The namespace of all names; `/` if it is not given.
    pub namespace: Option<String>,
    /// The prefetch limit of the whole session, in messages.
    pub credit: Option<u32>,
    /// The prefetch limit of the whole session, in body bytes.
    pub credit_bytes: Option<u64>,
    /// Whether a command without `req:` gets an OK.
    #[default(true)]
    pub verbose: bool,
    /// How long the connection may be silent before the server closes it, in milliseconds.
    pub idle_ms: Option<u64>,
    /// Whether a binary CONFIRM marks duplicates.
    pub duplicates: Option<bool>,
    /// Whether queues and topics are created on first use. `None` leaves that to the server.
    pub declare: Option<bool>,
}

/// The reason why the JSON object of a CONNECT is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// It is not valid JSON.
    #[error("CONNECT is not followed by valid JSON: {reason}")]
    Syntax {
        /// The parser's error message.
        reason: Excerpt,
    },
    /// A field is unknown, repeated or of the wrong type.
    #[error("a field of CONNECT is not valid: {reason}")]
    Field {
        /// The parser's error message, which names the field.
        reason: Excerpt,
    },
    /// The protocol version is not supported.
    #[error("text protocol version \"{version}\" is not supported; use version 1.0")]
    Version {
        /// The requested version.
        version: Excerpt,
    },
    /// A password without a user, a user without a password, or a token combined with either.
    #[error("CONNECT takes either user and password, or token")]
    Credentials,
}

impl Login {
    /// Parses what [`super::Command::Connect`] borrowed; empty is the default.
    pub fn parse(json: &[u8]) -> Result<Self, LoginError> {
        if json.is_empty() {
            return Ok(Self::default());
        }
        let login: Self = serde_json::from_slice(json).map_err(|error| {
            let reason = Excerpt::from(error.to_string().as_bytes());
            if error.is_data() {
                LoginError::Field { reason }
            } else {
                LoginError::Syntax { reason }
            }
        })?;
        if let Some(version) = &login.version
            && version != "1"
            && !version.starts_with("1.")
        {
            return Err(LoginError::Version { version: Excerpt::from(version.as_bytes()) });
        }
        if login.user.is_some() != login.password.is_some()
            || login.user.is_some() && login.token.is_some()
        {
            return Err(LoginError::Credentials);
        }
        if login.idle_ms.is_some_and(|ms| !IDLE_MS.contains(&ms)) {
            let reason = Excerpt::from(&b"idle_ms must be from 1000 to 43200000"[..]);
            return Err(LoginError::Field { reason });
        }
        Ok(login)
    }

    /// Returns true if the OK should list the server's version and features. Clients that use none
    /// of these fields may expect an OK without fields.
    pub fn wants_features(&self) -> bool {
        self.idle_ms.is_some() || self.duplicates.is_some() || self.declare.is_some()
    }
}
