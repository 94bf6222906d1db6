//! The definition of a push subscription, as the sender sees it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use strum::{IntoStaticStr, VariantArray};

/// The prefix of a secret's text form, from the Standard Webhooks specification.
const PREFIX: &str = "whsec_";
const SECRET_BYTES: usize = 32;

/// The key that signs the requests of a webhook. Its `Debug` output does not contain the key.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Secret(..)")]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Returns the key for HMAC-SHA256.
    pub fn key(&self) -> &[u8] {
        &self.0
    }

    /// Returns the text form for the receiver: `whsec_` followed by the key in Base64.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}", STANDARD.encode(&self.0))
    }

    /// Parses the text form.
    pub fn parse(text: &str) -> Option<Self> {
        STANDARD.decode(text.strip_prefix(PREFIX)?).ok().map(Self)
    }

    pub(crate) fn generate() -> Result<Self, String> {
        Ok(Self(random::<SECRET_BYTES>()?.to_vec()))
    }
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot get random bytes from the operating system: {error}"))?;
    Ok(bytes)
}

/// How a webhook sends the headers of a message.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MessageHeaders {
    /// As one HTTP header each.
    #[default]
    Separate,
    /// As a JSON object of limited size in one HTTP header.
    Json,
    /// Not at all.
    None,
}

impl MessageHeaders {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the variant with this name.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|it| it.as_str() == word)
    }
}

/// A stored push subscription. Two values are equal if nothing has changed between them. The
/// `Debug` output contains no URL, header value or secret.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug(
    "PushDefinition {{ namespace: {namespace:?}, name: {name:?}, owner: {owner:?}, \
    queue: {queue:?}, paused: {paused:?}, .. }}"
)]
#[non_exhaustive]
pub struct PushDefinition {
    /// 16 random hexadecimal digits, which never change. A subscription that is deleted and created
    /// again gets another ID.
    pub id: String,
    /// The name of the namespace.
    pub namespace: String,
    /// The name, which is unique in the namespace.
    pub name: String,
    /// The user whose current permissions apply. Without an owner, there are no restrictions.
    pub owner: Option<String>,
    /// The owner's client ID, which is the value of `%c` in the owner's patterns.
    pub client_id: String,
    /// The queue to consume, or `None` for dial-back. The queue may have been deleted.
    pub queue: Option<String>,
    /// An `http://` or `https://` URL if there is a queue, and `tcp://HOST:PORT` otherwise. It
    /// consists of visible ASCII characters, and has no credentials and no fragment.
    pub url: String,
    /// The maximum number of concurrent requests, at least 1.
    pub concurrency: u32,
    /// The timeout of a request, or of a connection attempt for dial-back.
    pub timeout: Duration,
    /// The maximum number of requests per second, at least 1.
    pub rate: Option<u32>,
    /// The custom headers, sorted by name. Names are unique lowercase tokens that the broker does
    /// not set itself. Values consist of visible ASCII characters, spaces and tabs.
    pub headers: Vec<(String, String)>,
    /// The content type of messages that have none.
    pub content_type: Option<String>,
    /// How the headers of a message are sent.
    pub message_headers: MessageHeaders,
    /// Whether the subscription is paused.
    pub paused: bool,
    /// The reason why the sender paused it, if it did.
    pub pause_reason: Option<String>,
    /// The current secret, or `None` for dial-back.
    pub secret: Option<Secret>,
    /// The secret before the latest rotation.
    pub previous_secret: Option<Secret>,
    /// The time of the latest rotation in milliseconds since 1970, or 0.
    pub rotated_ms: u64,
}

impl PushDefinition {
    /// Returns true if the broker dials a consumer instead of sending HTTP requests.
    pub fn is_dial_back(&self) -> bool {
        self.queue.is_none()
    }

    pub(crate) fn timeout_ms(&self) -> u64 {
        u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the secrets that sign a request at the given time, the current one first.
    pub fn secrets(&self, now_ms: u64) -> impl Iterator<Item = &Secret> {
        let is_rotating = now_ms < self.rotated_ms.saturating_add(super::ROTATION_MS);
        self.secret.iter().chain(self.previous_secret.as_ref().filter(|_| is_rotating))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::push::ROTATION_MS;

    #[test]
    fn the_previous_secret_signs_for_a_day() {
        let [secret, previous_secret] = [(); 2].map(|()| Secret::generate().ok());
        let push = PushDefinition { secret, previous_secret, rotated_ms: 5, ..Default::default() };
        assert_eq!(push.secrets(ROTATION_MS + 4).count(), 2);
        let current: Vec<_> = push.secrets(ROTATION_MS + 5).map(Secret::reveal).collect();
        assert_eq!((current.len(), Secret::parse(&current[0])), (1, push.secret));
    }
}
