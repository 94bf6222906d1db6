//! Signs and sends one request, for one version of a webhook's definition.

use super::allowlist::DialError;
use super::connection::{Connection, Head, ResponseError};
use super::dialer::{CONNECT_TIME_MAX, Dialer, handshake_failure};
use super::mismatch;
use super::outcome::{Outcome, Reply};
use super::request::Content;
use super::signature::{self, Key, WebhookId};
use super::target::{Scheme, Target};
use crate::clock;
use courant::push::{PushDefinition, RESPONSE_TEXT_BYTES_MAX};
use rustls::AlertDescription as Alert;
use std::borrow::Borrow;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{timeout, timeout_at};

/// The longest wait for the body of a response. The outcome does not depend on the body.
const BODY_TIME_MAX: Duration = Duration::from_secs(1);
/// The capacity for the three `webhook-` headers.
const SIGNATURE_BYTES: usize = 256;
/// Masking a shorter secret would garble the text of a response.
const SECRET_BYTES_MIN: usize = 6;
/// The alerts that cannot have been caused by a message.
const HANDSHAKE_ALERTS: [Alert; 4] = [
    Alert::CertificateRequired,
    Alert::BadCertificate,
    Alert::HandshakeFailure,
    Alert::AccessDenied,
];
const REDIRECT: &str = "redirects are not followed, so use the final URL";

pub(super) struct Endpoint {
    pub(super) push: PushDefinition,
    pub(super) dialer: Arc<Dialer>,
    target: Target,
    /// The request line and the headers that all requests share.
    head: Vec<u8>,
    id_prefix: String,
    /// The current secret, and the previous one if there was a rotation.
    keys: Vec<Key>,
    /// Whether this URL has accepted a message, so that a dropped connection needs no probe.
    has_delivered: AtomicBool,
}

impl Endpoint {
    pub(super) fn new(push: &PushDefinition, target: &Target, dialer: &Arc<Dialer>) -> Self {
        let (mut head, version) = (Vec::new(), env!("CARGO_PKG_VERSION"));
        let Target { path, authority, .. } = target;
        let _ = write!(head, "POST {path} HTTP/1.1\r\nhost: {authority}\r\n");
        let _ = write!(head, "user-agent: courant/{version}\r\n");
        for (name, value) in &push.headers {
            let _ = write!(head, "{name}: {value}\r\n");
        }
        let secrets = push.secret.iter().chain(&push.previous_secret);
        Self {
            push: push.clone(),
            dialer: Arc::clone(dialer),
            target: target.clone(),
            head,
            id_prefix: format!("msg_{}_", push.id),
            keys: secrets.map(|secret| Key::new(secret.key())).collect(),
            has_delivered: AtomicBool::new(false),
        }
    }

    /// Returns an endpoint whose IDs cannot equal those of messages.
    pub(super) fn for_tests(self) -> Self {
        Self { id_prefix: format!("test_{}_", self.push.id), ..self }
    }

    /// Sends a request over `pooled` or a new connection.
    ///
    /// `content` is dropped as soon as it has been written, so that a slow endpoint holds no
    /// memory. The connection is returned if it can carry another request. `is_repeat` marks
    /// a message that was sent before without using an attempt.
    pub(super) async fn post(
        &self,
        pooled: Option<Connection>,
        content: impl Borrow<Content>,
        is_repeat: bool,
        now_ms: u64,
    ) -> (Reply, Option<Connection>) {
        let is_reused = pooled.is_some();
        let mut connection = match pooled {
            Some(connection) => connection,
            None => match Box::pin(self.connect()).await {
                Ok(connection) => connection,
                Err(error) => return (error.into(), None),
            },
        };
        let mut head = self.signed_head(content.borrow(), now_ms).await;
        if is_repeat && !content.borrow().is_redelivered {
            head.extend_from_slice(b"courant-redelivered: maybe\r\n");
        }
        let deadline = clock::ahead(self.push.timeout);
        let exchange = async {
            let is_sent = connection.send(&head, &content.borrow().bytes).await;
            drop((head, content));
            connection.head().await.map(|head| (head, is_sent))
        };
        let response = timeout_at(deadline, exchange).await;
        // In TLS 1.3, the endpoint rejects a handshake only after the client has completed it.
        if let (Ok(Err(_)), Some(alert), false) = (&response, connection.alert, is_reused)
            && HANDSHAKE_ALERTS.contains(&alert)
        {
            let error = io::Error::other(rustls::Error::AlertReceived(alert));
            return (DialError::Unreachable(handshake_failure(&self.target, &error)).into(), None);
        }
        let is_garbled = matches!(response, Ok(Err(ResponseError::Invalid(_))));
        let reply = match response {
            Ok(Ok((head, is_sent))) => {
                let (reply, is_done) = self.read_reply(&mut connection, head).await;
                let is_bad_request = reply.status == Some(400) && reply.outcome == Outcome::Failed;
                if is_reused || !is_bad_request || !mismatch::mentions_tls(&reply.text) {
                    return (reply, (is_sent && is_done).then_some(connection));
                }
                reply
            }
            Ok(Err(ResponseError::Dropped)) if is_reused => {
                return (Reply::without_status(Outcome::Stale, String::new()), None);
            }
            Ok(Err(error)) => Reply::without_status(Outcome::Failed, error.to_string()),
            Err(_) => {
                let text = format!("no response within {:?}", self.push.timeout);
                return (Reply::without_status(Outcome::Failed, text), None);
            }
        };
        // A request is counted as one socket.
        drop(connection);
        if !is_reused
            && (is_garbled || reply.status.is_some() || !self.has_delivered.load(Ordering::Relaxed))
            && let Some(problem) =
                Box::pin(mismatch::find(&self.dialer, &self.target, is_garbled)).await
        {
            return (DialError::Unreachable(problem).into(), None);
        }
        (reply, None)
    }

    async fn connect(&self) -> Result<Connection, DialError> {
        let deadline = clock::ahead(self.push.timeout.min(CONNECT_TIME_MAX));
        let (stream, _) = self.dialer.connect(&self.target, deadline).await?;
        if self.target.scheme == Scheme::Https {
            let stream = self.dialer.secure(&self.target, stream, deadline).await?;
            return Ok(Connection::new(Box::new(stream)));
        }
        Ok(Connection::new(Box::new(stream)))
    }

    async fn signed_head(&self, content: &Content, now_ms: u64) -> Vec<u8> {
        let mut head = Vec::with_capacity(self.head.len() + SIGNATURE_BYTES);
        head.extend_from_slice(&self.head);
        let keys = &self.keys[..self.push.secrets(now_ms).count().min(self.keys.len())];
        let Content { number, checksum, .. } = *content;
        let id = WebhookId { prefix: &self.id_prefix, number, checksum };
        signature::write_headers(&mut head, keys, id, now_ms / 1000, content.body()).await;
        head
    }

    /// Reads the body of a response. Returns true as well if the connection can be reused.
    async fn read_reply(&self, connection: &mut Connection, head: Head) -> (Reply, bool) {
        let (mut outcome, mut excerpt) = (Outcome::of(&head), Vec::new());
        if outcome == Outcome::Delivered {
            self.has_delivered.store(true, Ordering::Relaxed);
        }
        let is_redirect = head.is_redirect();
        let has_moved = outcome == Outcome::Failed && mismatch::has_moved(&self.target, &head);
        let wants_text = !is_redirect && !matches!(outcome, Outcome::Delivered | Outcome::Rejected);
        let mut is_done = false;
        if wants_text || head.keeps_alive {
            let body = connection.body(head.framing, wants_text.then_some(&mut excerpt));
            is_done = timeout(BODY_TIME_MAX.min(self.push.timeout), body).await == Ok(Some(()));
        }
        let mut text = match (head.reject, head.location) {
            (Some(reason), _) => reason,
            (None, Some(location)) => format!("{REDIRECT}. Location: {location}"),
            (None, None) if is_redirect => REDIRECT.to_owned(),
            (None, None) => String::from_utf8_lossy(&excerpt).into(),
        };
        if !text.is_empty() {
            // Error pages may repeat the request. The last word of `Bearer TOKEN` is the secret.
            let secrets = self.push.headers.iter().filter_map(|it| it.1.split(' ').next_back());
            let secrets = secrets.chain(self.target.secrets());
            for secret in secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN) {
                let decoded = percent_encoding::percent_decode_str(secret).decode_utf8_lossy();
                for form in [secret, &decoded, &decoded.replace('/', "\\/")] {
                    text = text.replace(form, "(hidden)");
                }
                // JSON, HTML and URLs escape the signs of Base64 in many ways.
                let parts = decoded
                    .split(['/', '+', '='])
                    .filter(|_| !self.target.path.starts_with(secret));
                for part in parts.filter(|part| part.len() >= SECRET_BYTES_MIN) {
                    text = text.replace(part, "(hidden)");
                }
            }
        }
        if has_moved {
            let end = text.floor_char_boundary(RESPONSE_TEXT_BYTES_MAX);
            let problem = text[..end].replace(char::is_control, " ");
            outcome = Outcome::NotConnected(DialError::Unreachable(problem));
        }
        (Reply { outcome, status: Some(head.status), text }, is_done && head.keeps_alive)
    }
}
