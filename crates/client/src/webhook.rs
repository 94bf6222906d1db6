//! Verifies the requests of a push subscription, which are signed as Standard Webhooks specifies.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::{constant_time, hmac};
use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

const ID: &str = "webhook-id";
const TIMESTAMP: &str = "webhook-timestamp";
const SIGNATURE: &str = "webhook-signature";

/// The shortest key that Standard Webhooks allows.
const KEY_BYTES_MIN: usize = 24;
const TIMESTAMP_DIGITS_MAX: usize = 11;
const TOLERANCE: Duration = Duration::from_mins(5);

/// Encodes with padding, and decodes with or without it.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The signed metadata of a verified request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Webhook {
    /// The ID, which is the same for every attempt. Use it to skip repeated requests.
    pub id: String,
    /// The time at which this attempt was signed.
    pub timestamp: SystemTime,
}

/// The reason that a request was not verified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WebhookError {
    /// There is no secret, or one is malformed. The fault is not in the request.
    #[error(
        "invalid webhook secret: it must be whsec_ followed by at least 24 bytes in base64, as \
         `courant push set` prints it"
    )]
    Secret,
    /// The named header is missing or malformed.
    #[error("cannot verify the webhook: its {0} header is missing or malformed")]
    Header(&'static str),
    /// No signature matches.
    #[error(
        "cannot verify the webhook: no signature matches. Check the secret, and pass the body \
         exactly as it was received"
    )]
    Signature,
    /// The signature is valid, but its timestamp is too far in the past or the future.
    #[error(
        "cannot verify the webhook: its timestamp is {} s from the current time, and the \
         tolerance is {} s. The request was replayed, or a clock is wrong",
        distance.as_secs(),
        tolerance.as_secs()
    )]
    Timestamp {
        /// The difference between the timestamp and the current time.
        distance: Duration,
        /// The largest accepted difference.
        tolerance: Duration,
    },
}

/// Verifies a request with one secret and a tolerance of five minutes. See [`WebhookVerifier`].
pub fn verify_webhook<N: AsRef<str>, V: AsRef<[u8]>>(
    secret: &str,
    headers: impl IntoIterator<Item = (N, V)>,
    body: &[u8],
) -> Result<Webhook, WebhookError> {
    WebhookVerifier::new([secret])?.verify(headers, body)
}

/// Verifies that requests come from a push subscription, and that they are recent.
///
/// The signature covers the ID, the timestamp and the body, but no other header.
///
/// ```
/// use courant_client::{WebhookError, WebhookVerifier};
/// let verifier = WebhookVerifier::new(["whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX"])?;
/// let verified = verifier.verify([("Webhook-Id", "msg_1")], b"{}");
/// assert_eq!(verified, Err(WebhookError::Header("webhook-timestamp")));
/// # Ok::<(), WebhookError>(())
/// ```
#[derive(Clone, derive_more::Debug)]
pub struct WebhookVerifier {
    #[debug(skip)]
    keys: Vec<hmac::Key>,
    tolerance: Duration,
}

impl WebhookVerifier {
    /// Creates a verifier that accepts a signature by any of the `whsec_` secrets.
    pub fn new<S: AsRef<str>>(secrets: impl IntoIterator<Item = S>) -> Result<Self, WebhookError> {
        let keys: Option<Vec<_>> = secrets.into_iter().map(|secret| key(secret.as_ref())).collect();
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or(WebhookError::Secret)?;
        Ok(Self { keys, tolerance: TOLERANCE })
    }

    /// Sets how far a timestamp may be from the current time. The default is five minutes.
    #[must_use]
    pub fn tolerance(mut self, tolerance: Duration) -> Self {
        self.tolerance = tolerance;
        self
    }

    /// Verifies a request. `headers` can be a `&http::HeaderMap`, or any pairs of names and values.
    /// `body` must be the bytes that were received.
    pub fn verify<N: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        headers: impl IntoIterator<Item = (N, V)>,
        body: &[u8],
    ) -> Result<Webhook, WebhookError> {
        self.verify_at(headers, body, SystemTime::now())
    }

    /// Verifies a request that was received at the time `now`.
    pub fn verify_at<N: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        headers: impl IntoIterator<Item = (N, V)>,
        body: &[u8],
        now: SystemTime,
    ) -> Result<Webhook, WebhookError> {
        let headers: Vec<_> = headers.into_iter().collect();
        let header = |name: &'static str, is_valid: fn(&str) -> bool| {
            let found = headers.iter().find(|(key, _)| key.as_ref().eq_ignore_ascii_case(name));
            let text = found.and_then(|(_, value)| std::str::from_utf8(value.as_ref()).ok());
            text.filter(|text| !text.is_empty() && is_valid(text)).ok_or(WebhookError::Header(name))
        };
        // A dot would make the boundaries of the signed fields ambiguous.
        let id = header(ID, |id| !id.contains('.'))?;
        let digits = header(TIMESTAMP, |digits| {
            digits.len() <= TIMESTAMP_DIGITS_MAX && digits.bytes().all(|it| it.is_ascii_digit())
        })?;
        let signatures = header(SIGNATURE, |_| true)?;

        let content = [id.as_bytes(), b".", digits.as_bytes(), b".", body];
        if !self.keys.iter().any(|key| is_signed(key, &content, signatures)) {
            return Err(WebhookError::Signature);
        }
        let seconds = digits.parse().map_err(|_| WebhookError::Header(TIMESTAMP))?;
        let timestamp = UNIX_EPOCH + Duration::from_secs(seconds);
        let distance = now.duration_since(timestamp).unwrap_or_else(|ahead| ahead.duration());
        if distance > self.tolerance {
            return Err(WebhookError::Timestamp { distance, tolerance: self.tolerance });
        }
        Ok(Webhook { id: id.to_owned(), timestamp })
    }
}

fn key(secret: &str) -> Option<hmac::Key> {
    let secret = secret.trim();
    let bytes = BASE64.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).ok()?;
    (bytes.len() >= KEY_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

fn is_signed(key: &hmac::Key, content: &[&[u8]], signatures: &str) -> bool {
    let mut context = hmac::Context::with_key(key);
    for part in content {
        context.update(part);
    }
    let expected = format!("v1,{}", BASE64.encode(context.sign()));
    signatures.split(' ').any(|given| {
        constant_time::verify_slices_are_equal(given.as_bytes(), expected.as_bytes()).is_ok()
    })
}
