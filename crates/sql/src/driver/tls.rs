//! TLS configuration, with the levels of verification that libpq defines.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use crate::error::{Error, ErrorKind};
use crate::url::{Tls, TlsMode};

fn unreadable(what: &str, path: &Path, cause: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Tls, format!("cannot read the {what} {}: {cause}", path.display()))
        .with_fix("Check the path in the URL, and that it names a PEM file that is readable")
}

/// Returns the error for a server without TLS. `disable` is the parameter that allows plaintext.
pub(super) fn not_offered(disable: &str) -> Error {
    Error::new(ErrorKind::Tls, "the server does not support TLS").with_fix(format!(
        "Enable TLS on the server. On a trusted network, you can use {disable} instead"
    ))
}

/// Describes a failed handshake. The messages of rustls contain debug output.
pub(super) fn handshake_failed(cause: &rustls::Error) -> Error {
    use CertificateError as Invalid;
    const REPLACE: &str = "Give the server a new certificate";
    let failed = |why: &str| Error::new(ErrorKind::Tls, format!("the TLS handshake failed: {why}"));
    let invalid = match cause {
        rustls::Error::InvalidCertificate(invalid) => invalid,
        rustls::Error::InvalidMessage(_) => return failed("the server does not use TLS"),
        other => return failed(&other.to_string()),
    };
    let (why, fix) = match invalid {
        Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => (
            "is not valid for the URL's host",
            "Use a host that it lists as a subject alternative name, or reissue it with this host \
             in subjectAltName",
        ),
        Invalid::Expired | Invalid::ExpiredContext { .. } => ("has expired", REPLACE),
        Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => {
            ("is not valid yet", "Check this machine's clock")
        }
        Invalid::UnknownIssuer | Invalid::BadSignature => {
            ("is not signed by a trusted CA", "Name the server's CA with sslrootcert=FILE")
        }
        _ if is_ca_certificate(cause) => {
            ("is self-signed or a CA certificate", "Name that certificate with sslrootcert=FILE")
        }
        _ if is_named(cause, "UnsupportedCertVersion") => {
            ("is X.509 version 1, not version 3", REPLACE)
        }
        _ => ("is not a valid server certificate", REPLACE),
    };
    failed(&format!("the server's certificate {why}")).with_fix(fix)
}

/// Returns true if the server has presented a certificate that is marked as a CA.
pub(super) fn is_ca_certificate(cause: &rustls::Error) -> bool {
    is_named(cause, "CaUsedAsEndEntity")
}

/// Some causes exist only as the debug text of an error type that rustls does not export.
fn is_named(cause: &rustls::Error, name: &str) -> bool {
    format!("{cause:?}").contains(name)
}

fn certificates(what: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match all {
        Ok(all) if all.is_empty() => Err(unreadable(what, path, "it has no PEM certificate")),
        Ok(all) => Ok(all),
        Err(error) => Err(unreadable(what, path, error)),
    }
}

/// Returns the trusted CAs, or none if the mode verifies nothing.
pub(super) fn roots(tls: &Tls) -> Result<Vec<CertificateDer<'static>>, Error> {
    if !matches!(tls.mode, TlsMode::VerifyCa | TlsMode::VerifyFull) {
        return Ok(Vec::new());
    }
    if let Some(path) = &tls.ca_file {
        return certificates("CA file", path);
    }
    let mut system = rustls_native_certs::load_native_certs().certs;
    system.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());
    if system.is_empty() {
        let message = "this system has no trusted CAs (package ca-certificates)";
        return Err(Error::new(ErrorKind::Tls, message));
    }
    Ok(system)
}

pub(super) fn config(tls: &Tls) -> Result<ClientConfig, Error> {
    let failed = |error: rustls::Error| Error::new(ErrorKind::Tls, error.to_string());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let listed = roots(tls)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(listed.iter().cloned());
    let algorithms = provider.signature_verification_algorithms;
    let verifier = Verifier { mode: tls.mode, roots, listed, algorithms };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let (Some(chain), Some(key)) = (&tls.certificate_file, &tls.key_file) else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = certificates("client certificate", chain)?;
    let key = PrivateKeyDer::from_pem_file(key).map_err(|e| unreadable("private key", key, e))?;
    builder.with_client_auth_cert(chain, key).map_err(failed)
}

/// Returns the TLS error among the causes. A handshake that only lost its socket has none.
pub(super) fn cause<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(found) = error.downcast_ref() {
        return Some(found);
    }
    // `io::Error::source` skips the error that it wraps.
    match error.downcast_ref::<std::io::Error>() {
        Some(io) => cause(io.get_ref()?),
        None => cause(error.source()?),
    }
}

/// Returns true if a certificate has this common name and no alternative names (RFC 6125, 6.4.4).
fn has_only_common_name(der: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    x509_parser::parse_x509_certificate(der).is_ok_and(|(_, certificate)| {
        let mut names = certificate.subject().iter_common_name().filter_map(|it| it.as_str().ok());
        matches!(certificate.subject_alternative_name(), Ok(None))
            && names.any(|it| it.eq_ignore_ascii_case(&name.to_str()))
    })
}

#[derive(Debug)]
struct Verifier {
    mode: TlsMode,
    roots: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if !matches!(self.mode, TlsMode::VerifyCa | TlsMode::VerifyFull) {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let is_listed = self.listed.iter().any(|root| root.as_ref() == end_entity.as_ref());
        let (roots, all) = (&self.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
            // `openssl req -x509` marks a self-signed certificate as a CA, which rustls rejects for
            // a server after it has checked the dates. libpq accepts it if it is in the CA file.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) if is_listed => {}
            result => result?,
        }
        let is_named = is_listed && has_only_common_name(end_entity, server_name);
        if self.mode == TlsMode::VerifyFull && !is_named {
            verify_server_name(&parsed, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
