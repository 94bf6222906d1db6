//! Recognizes a webhook whose URL has the wrong scheme or port, so that no message can succeed.
//!
//! A bad message can cause the same symptoms, so a second connection looks for proof. It carries no
//! HTTP request, and therefore never reaches the application.

use super::connection::Head;
use super::dialer::Dialer;
use super::target::{Scheme, Target};
use crate::clock;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout_at;

const TLS_TIME_MAX: Duration = Duration::from_secs(3);
const BANNER_TIME_MAX: Duration = Duration::from_secs(1);
/// The types of the TLS records with which a server can respond to a handshake.
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;

/// Returns true for a redirect that is permanent, or that leads from `http://` to `https://`.
pub(super) fn has_moved(target: &Target, head: &Head) -> bool {
    let to = head.location.as_deref().and_then(|it| Target::parse(it).ok());
    let is_secure = to.is_some_and(|it| it.scheme == Scheme::Https && it.host == target.host);
    matches!(head.status, 301 | 308) || (is_secure && target.scheme == Scheme::Http)
}

/// Returns true if an error page may be that of a TLS server for a plaintext request.
pub(super) fn mentions_tls(page: &str) -> bool {
    ["HTTPS", "SSL", "TLS"].iter().any(|word| page.contains(word))
}

/// Describes the problem if the port of an `http://` URL has another protocol. `is_garbled` means
/// that it has responded, but not in HTTP.
pub(super) async fn find(dialer: &Dialer, target: &Target, is_garbled: bool) -> Option<String> {
    if target.scheme != Scheme::Http {
        return None;
    }
    let response = first_bytes(dialer, target, &client_hello(target)?, TLS_TIME_MAX).await;
    if matches!(response, Some([ALERT | HANDSHAKE, 3])) {
        return Some(format!("{target} expects TLS. Change the URL from http:// to https://"));
    }
    // The servers of protocols such as SSH and SMTP speak first.
    (is_garbled && first_bytes(dialer, target, &[], BANNER_TIME_MAX).await? != *b"HT")
        .then(|| format!("{target} is not an HTTP/1.1 server. Check the port in the URL"))
}

async fn first_bytes(
    dialer: &Dialer,
    target: &Target,
    request: &[u8],
    time_max: Duration,
) -> Option<[u8; 2]> {
    let (deadline, mut first) = (clock::ahead(time_max), [0; 2]);
    let (mut stream, _) = dialer.connect(target, deadline).await.ok()?;
    timeout_at(deadline, stream.write_all(request)).await.ok()?.ok()?;
    timeout_at(deadline, stream.read_exact(&mut first)).await.ok()?.ok()?;
    Some(first)
}

fn client_hello(target: &Target) -> Option<Vec<u8>> {
    let name = match target.address() {
        Some(address) => ServerName::from(address),
        None => ServerName::try_from(target.name()?.to_owned()).ok()?,
    };
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .ok()?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let mut hello = Vec::new();
    ClientConnection::new(Arc::new(config), name).ok()?.write_tls(&mut hello).ok()?;
    Some(hello)
}
