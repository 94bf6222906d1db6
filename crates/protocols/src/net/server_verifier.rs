//! Verifies the servers that the broker connects to.
//!
//! `openssl req -x509` creates a self-signed certificate that is marked as a CA and often has only
//! a common name. Like curl, this verifier accepts it if that very certificate is trusted, and
//! still checks its dates and its name.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    WantsVerifier,
};
use std::sync::Arc;

/// Makes a client trust these certificates, and those that they have signed.
pub(crate) fn trusting(
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    trusted: Vec<CertificateDer<'static>>,
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let algorithms = builder.crypto_provider().signature_verification_algorithms;
    let verifier = Verifier { trusted, roots, algorithms };
    builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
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
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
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
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let is_trusted = self.trusted.iter().any(|it| **it == **end_entity);
        let (roots, all) = (&self.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
            // rustls checks the dates first, and exposes this error only by name.
            Err(error) if is_trusted && format!("{error:?}").contains("CaUsedAsEndEntity") => {}
            result => result?,
        }
        if !(is_trusted && has_only_common_name(end_entity, server_name)) {
            verify_server_name(&parsed, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
