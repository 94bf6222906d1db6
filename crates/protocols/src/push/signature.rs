//! Signs requests as the Standard Webhooks specification describes.
//!
//! The signature is the HMAC-SHA256 of `ID.TIMESTAMP.BODY`, in Base64 and prefixed with `v1,`.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::io::Write as _;

/// The number of bytes that are hashed before other tasks get a turn.
const SLICE_BYTES: usize = 256 << 10;
/// The length of a SHA-256 digest in Base64.
const ENCODED_BYTES: usize = 44;

/// A secret that is prepared for signing.
pub(super) struct Key(hmac::Key);

impl Key {
    pub(super) fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }
}

/// The value of `webhook-id`, which is the same for every attempt and contains no dot.
#[derive(Debug, Clone, Copy)]
pub(super) struct WebhookId<'a> {
    pub(super) prefix: &'a str,
    pub(super) number: u64,
    /// A broker that starts from a disk snapshot can use a number again for another message.
    pub(super) checksum: u32,
}

/// Appends the three `webhook-` headers, with one signature per key.
pub(super) async fn write_headers(
    out: &mut Vec<u8>,
    keys: &[Key],
    id: WebhookId<'_>,
    timestamp_s: u64,
    body: &[u8],
) {
    out.extend_from_slice(b"webhook-id: ");
    let id_start = out.len();
    let _ = write!(out, "{}{}_{:08x}", id.prefix, id.number, id.checksum);
    let id = id_start..out.len();
    out.extend_from_slice(b"\r\nwebhook-timestamp: ");
    let timestamp_start = out.len();
    let _ = write!(out, "{timestamp_s}");
    let timestamp = timestamp_start..out.len();
    out.extend_from_slice(b"\r\nwebhook-signature:");
    for key in keys {
        let mut context = hmac::Context::with_key(&key.0);
        for part in [&out[id.clone()], b".", &out[timestamp.clone()], b"."] {
            context.update(part);
        }
        for (index, slice) in body.chunks(SLICE_BYTES).enumerate() {
            if index > 0 {
                tokio::task::yield_now().await;
            }
            context.update(slice);
        }
        let mut encoded = [0; ENCODED_BYTES];
        let length = STANDARD.encode_slice(context.sign(), &mut encoded).unwrap_or_default();
        out.extend_from_slice(b" v1,");
        out.extend_from_slice(&encoded[..length]);
    }
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values were computed with Python's `hmac` module.
    #[tokio::test]
    async fn each_key_signs_the_id_the_timestamp_and_the_body() {
        let (mut out, keys) = (Vec::new(), [Key::new(b"new"), Key::new(b"old")]);
        let id = WebhookId { prefix: "msg_", number: 7, checksum: 10 };
        let body = vec![b'x'; SLICE_BYTES + 1];
        write_headers(&mut out, &keys, id, 1_700_000_000, &body).await;
        let expected = "webhook-id: msg_7_0000000a\r\nwebhook-timestamp: 1700000000\r\n\
            webhook-signature: v1,xxJr8bgWQJWFxW+W8W8yBcAcQgO5C7n0MtTksDYU9Gs= \
            v1,+6JM31BQbwz86xy4QDwyxEGrc53U6oxl0DYSh3Uergo=\r\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
