//! Opens the outgoing connections of push subscriptions. It never uses a proxy.

use super::allowlist::{Allowlist, DialError, Resolver};
use super::target::{Denied, Target};
use crate::clock;
use crate::net::descriptors::{Descriptor, Holder, Purpose};
use crate::net::trust::Trust;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription as Alert, CertificateError};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The longest time for resolving a name, connecting and the TLS handshake.
pub(super) const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// The longest time for resolving a name when a subscription is set.
const CHECK_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) const NO_SOCKET: &str = "the namespace has used up its share of the broker's sockets. \
    Raise the broker's open file limit, or remove push subscriptions";

/// Counts the single socket of a test or a dial-back.
pub(super) fn reserve(purpose: Purpose, namespace: &str) -> Result<Descriptor, DialError> {
    let counted = Holder::outgoing(purpose, namespace).take();
    counted.ok_or_else(|| DialError::Unreachable(NO_SOCKET.to_owned()))
}

/// The resolver and the network interfaces of the operating system.
struct System;

impl Resolver for System {
    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        Ok(tokio::net::lookup_host((name, 0)).await?.map(|address| address.ip()).collect())
    }

    fn is_local(&self, address: IpAddr) -> bool {
        // Only a local address can be bound. Any other error counts as local, which is safer.
        let bound = UdpSocket::bind((address, 0));
        !bound.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    }
}

/// Connects to targets under one version of the allowlist.
#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) allow: Allowlist,
    /// The addresses of the broker's listeners.
    pub(super) own: Vec<SocketAddr>,
    pub(super) trust: Arc<Trust>,
}

impl Dialer {
    /// Checks a target without connecting. A name that does not resolve passes, since it may exist
    /// later and is checked again for every connection.
    pub(super) async fn check(&self, target: &Target) -> Result<(), Denied> {
        match timeout(CHECK_TIME_MAX, self.allow.addresses(target, &self.own, &System)).await {
            Ok(Err(DialError::Denied(denied))) => Err(denied),
            _ => Ok(()),
        }
    }

    /// Connects to the first permitted address of a target that accepts the connection.
    pub(super) async fn connect(
        &self,
        target: &Target,
        deadline: Instant,
    ) -> Result<(TcpStream, SocketAddr), DialError> {
        let failed = |cause: &dyn std::fmt::Display| {
            DialError::Unreachable(format!("cannot connect to {target}: {cause}"))
        };
        let addresses = timeout_at(deadline, self.allow.addresses(target, &self.own, &System));
        let addresses = addresses.await.map_err(|_| failed(&"the DNS query timed out"))??;
        let mut error = io::Error::from(ErrorKind::TimedOut);
        for (index, address) in addresses.iter().enumerate() {
            // An address that drops packets must leave time for the others.
            let left = u32::try_from(addresses.len() - index).unwrap_or(u32::MAX);
            let share = deadline.saturating_duration_since(clock::now()) / left;
            match timeout(share, open(*address)).await {
                Ok(Ok(stream)) => return Ok((stream, *address)),
                Ok(Err(cause)) => error = cause,
                Err(_) => error = ErrorKind::TimedOut.into(),
            }
        }
        Err(failed(&error))
    }

    /// Performs the TLS handshake, which verifies the certificate for the target's host.
    pub(super) async fn secure(
        &self,
        target: &Target,
        stream: TcpStream,
        deadline: Instant,
    ) -> Result<TlsStream<TcpStream>, DialError> {
        let handshake = async {
            let name = match target.address() {
                Some(address) => ServerName::from(address),
                None => ServerName::try_from(target.name().unwrap_or_default().to_owned())
                    .map_err(io::Error::other)?,
            };
            self.trust.config().await.cloned().map(TlsConnector::from)?.connect(name, stream).await
        };
        let secured = timeout_at(deadline, handshake).await;
        let secured = secured.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        secured.map_err(|error| DialError::Unreachable(handshake_failure(target, &error)))
    }
}

/// Explains why the TLS handshake with an endpoint failed, and how to fix it.
pub(super) fn handshake_failure(target: &Target, error: &io::Error) -> String {
    let cause = match error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(cause)) => {
            return format!("the certificate of {target} {}", invalid_certificate(cause));
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            "the endpoint does not use TLS. Check the port, or use http:// for a private host"
        }
        Some(
            rustls::Error::PeerIncompatible(_)
            | rustls::Error::AlertReceived(
                Alert::ProtocolVersion | Alert::HandshakeFailure | Alert::CertificateRequired,
            ),
        ) => "the endpoint must support TLS 1.2 or 1.3 without requiring a client certificate",
        Some(rustls::Error::AlertReceived(Alert::UnrecognisedName)) => {
            "the endpoint does not serve this host name. Check the URL"
        }
        None if error.kind() == ErrorKind::UnexpectedEof => {
            "the endpoint closed the connection. Check that this port uses TLS"
        }
        _ => &error.to_string(),
    };
    format!("the TLS handshake with {target} failed: {cause}")
}

/// Completes the sentence "the certificate of HOST …".
fn invalid_certificate(cause: &CertificateError) -> String {
    use CertificateError as Invalid;
    // rustls exposes the errors of webpki only by name.
    let is = |name: &str| matches!(cause, Invalid::Other(it) if format!("{it:?}").contains(name));
    let reason = match cause {
        Invalid::UnknownIssuer | Invalid::BadSignature => {
            "is not signed by a trusted CA. Add its CA to push.ca_file, and restart the broker"
        }
        Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => {
            "is not valid for this host. Use one of its names in the URL, or reissue it with this \
             host in subjectAltName"
        }
        Invalid::Expired | Invalid::ExpiredContext { .. } => "has expired. Renew it",
        Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => {
            "is not valid yet. Check the clocks"
        }
        Invalid::InvalidPurpose | Invalid::InvalidPurposeContext { .. } => {
            "does not allow server authentication. Reissue it with extendedKeyUsage=serverAuth"
        }
        _ if is("CaUsedAsEndEntity") => {
            "is self-signed or a CA certificate. Add it to push.ca_file, and restart the broker"
        }
        _ if is("UnsupportedCertVersion") => {
            "is X.509 version 1, which is not supported. Reissue it with subjectAltName"
        }
        _ => return format!("is not valid ({cause}). Reissue it"),
    };
    reason.to_owned()
}

async fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    // A socket connects to itself if it is given the port of a local listener that is down.
    if stream.local_addr()? == address {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_handshake_names_its_cause_and_a_fix() {
        let target = Target::parse("https://a.example/").unwrap();
        let plain = rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType);
        for (cause, part) in [
            (plain, "does not use TLS. Check the port"),
            (CertificateError::UnknownIssuer.into(), "push.ca_file, and restart"),
            (CertificateError::NotValidForName.into(), "in subjectAltName"),
        ] {
            let text = handshake_failure(&target, &io::Error::other(cause));
            assert!(text.contains("a.example") && text.contains(part), "{text}");
        }
    }
}
