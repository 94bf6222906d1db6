//! TLS: certificates of a door, read from files and replaced while it serves.
//!
//! A [`Certificate`] is checked when it is loaded: what cannot be used is never put in place of
//! what can. A connection keeps the certificate that it began with.
//!
//! With [`Authorities`] clients are asked for certificates, too, and `name_in` says whose one is.

use crate::clock;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError as Invalid, RootCertStore, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Longest file that is taken for a certificate or a key, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Makes the process use one TLS implementation. First thing in `main`; later calls do nothing.
pub fn install_provider() {
    // Somebody was first: then one is there.
    let _ = CryptoProvider::install_default(aws_lc_rs::default_provider());
}

/// Why a certificate cannot be used.
#[derive(Debug, Error)]
pub enum CertificateError {
    /// A file cannot be read.
    #[error("cannot read {}: {cause}", file.display())]
    Read {
        /// Which.
        file: PathBuf,
        /// Why.
        cause: std::io::Error,
    },
    /// A file is too long for what it should be.
    #[error("{} is longer than a mebibyte: it is no PEM file of this kind", file.display())]
    TooLong {
        /// Which.
        file: PathBuf,
    },
    /// A file has no certificate in it.
    #[error("{} has no certificate in PEM (-----BEGIN CERTIFICATE-----)", file.display())]
    NoCertificate {
        /// Which.
        file: PathBuf,
    },
    /// A certificate cannot be read.
    #[error("certificate {ordinal} in {} is damaged: {cause}", file.display())]
    Damaged {
        /// Which file.
        file: PathBuf,
        /// Which certificate in it, counted from 1.
        ordinal: usize,
        /// How it shows.
        cause: String,
    },
    /// A certificate was not signed by the next one, whose name it has as its issuer's.
    #[error(
        "certificate {ordinal} in {} is damaged, or certificate {} is: the signature does not fit",
        file.display(),
        ordinal + 1
    )]
    Signature {
        /// Which file.
        file: PathBuf,
        /// Which certificate in it, counted from 1.
        ordinal: usize,
    },
    /// A file has no key in it.
    #[error(
        "{} has no private key in PEM (-----BEGIN PRIVATE KEY-----, without a passphrase)",
        file.display()
    )]
    NoKey {
        /// Which.
        file: PathBuf,
    },
    /// The key is that of another certificate of the chain.
    #[error(
        "the key {} belongs to certificate {ordinal} in {}, which has to come first",
        key.display(),
        certificate.display()
    )]
    Order {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// Which certificate in its file, counted from 1.
        ordinal: usize,
    },
    /// The key is that of another certificate.
    #[error(
        "the key {} does not belong to the certificate {}",
        key.display(),
        certificate.display()
    )]
    OtherKey {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// A file has no certificates of authorities, but others.
    #[error("{} has no certificate of an authority that can be used: {cause}", file.display())]
    Authorities {
        /// Which.
        file: PathBuf,
        /// Why.
        cause: String,
    },
    /// Certificate or key are of a kind that is not known.
    #[error(
        "the certificate {} and the key {} cannot be used: {cause}",
        certificate.display(),
        key.display()
    )]
    Unusable {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// Why.
        cause: rustls::Error,
    },
}

/// A chain of certificates and its key, ready to be shown.
#[derive(Clone)]
pub struct Certificate(pub(crate) Arc<ServerConfig>);

impl std::fmt::Debug for Certificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Certificate")
    }
}

/// Who signs the certificates of clients.
#[derive(Debug, Clone)]
pub struct Authorities(Arc<dyn ClientCertVerifier>);

impl Authorities {
    /// Reads them from a PEM file. Clients are asked for a certificate that one of them signed; if
    /// `is_required`, there is no TLS without it.
    pub fn load(file: &Path, is_required: bool) -> Result<Self, CertificateError> {
        let failed = |cause| CertificateError::Authorities { file: file.to_owned(), cause };
        let mut trusted = RootCertStore::empty();
        for authority in read_chain(file)? {
            trusted.add(authority).map_err(|error| failed(error.to_string()))?;
        }
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(trusted), provider);
        let verifier = if is_required { verifier } else { verifier.allow_unauthenticated() };
        verifier.build().map(Self).map_err(|error| failed(error.to_string()))
    }
}

/// Whose certificate it is: the common name or, if it has none, the first DNS name or e-mail
/// address.
pub(crate) fn name_in(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    if let Some(name) = certificate.subject().iter_common_name().next() {
        return name.as_str().ok().map(str::to_owned);
    }
    let others = certificate.subject_alternative_name().ok()??;
    others.value.general_names.iter().find_map(|name| match name {
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) => Some((*name).to_owned()),
        _ => None,
    })
}

impl Certificate {
    /// Reads a chain and its key from PEM files. The chain begins with the broker's own; of several
    /// keys the one that belongs to it is taken. What clients may refuse is said in the log.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, CertificateError> {
        Self::load_asking(certificate, key, &Authorities(WebPkiClientVerifier::no_client_auth()))
    }

    /// The same, and clients are asked for certificates.
    pub fn load_asking(
        certificate: &Path,
        key: &Path,
        clients: &Authorities,
    ) -> Result<Self, CertificateError> {
        let chain = read_chain(certificate)?;
        let text = read(key)?;
        let keys = || PrivateKeyDer::pem_slice_iter(&text).filter_map(Result::ok);
        if keys().next().is_none() {
            return Err(CertificateError::NoKey { file: key.to_owned() });
        }
        // Of the chain from a place on: the first key that fits, or why the last one does not.
        let config = |chain: &[CertificateDer<'static>]| {
            let mut config = Err(rustls::Error::General("no key".to_owned()));
            for key in keys() {
                config = config.or_else(|_| server_config(chain.to_vec(), key, clients));
            }
            config
        };
        let (certificate, key) = (certificate.to_owned(), key.to_owned());
        match config(&chain) {
            Ok(config) => {
                check_chain(&chain, &certificate)?;
                Ok(Self(Arc::new(config)))
            }
            Err(rustls::Error::InconsistentKeys(_)) => {
                let place = (1..chain.len()).find(|place| config(&chain[*place..]).is_ok());
                Err(match place {
                    Some(place) => CertificateError::Order { certificate, key, ordinal: place + 1 },
                    None => CertificateError::OtherKey { certificate, key },
                })
            }
            Err(cause) => Err(CertificateError::Unusable { certificate, key, cause }),
        }
    }
}

fn server_config(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    clients: &Authorities,
) -> Result<ServerConfig, rustls::Error> {
    ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::clone(&clients.0))
        .with_single_cert(chain, key)
}

/// Reads the certificates of a file. One that cannot be read is an error, not a gap.
fn read_chain(file: &Path) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let text = read(file)?;
    let mut chain = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(&text) {
        let ordinal = chain.len() + 1;
        let damaged = |cause| CertificateError::Damaged { file: file.to_owned(), ordinal, cause };
        let certificate = certificate.map_err(|cause| damaged(cause.to_string()))?;
        // Old kinds that are sound, such as those of version 1, are none of our business.
        if let Err(rustls::Error::InvalidCertificate(Invalid::BadEncoding)) =
            ParsedCertificate::try_from(&certificate)
        {
            return Err(damaged("it is no X.509 certificate".to_owned()));
        }
        chain.push(certificate);
    }
    if chain.is_empty() {
        return Err(CertificateError::NoCertificate { file: file.to_owned() });
    }
    Ok(chain)
}

/// Checks a chain as a client does, a certificate more at a time. A wrong signature is an error.
/// What only some clients mind, or what time brings, is a warning: it must not stop the broker.
fn check_chain(chain: &[CertificateDer<'_>], file: &Path) -> Result<(), CertificateError> {
    let Ok(own) = ParsedCertificate::try_from(&chain[0]) else { return Ok(()) };
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    for (place, issuer) in chain.iter().enumerate() {
        let mut trusted = RootCertStore::empty();
        if trusted.add(issuer.clone()).is_err() {
            return Ok(());
        }
        let between = chain.get(1..place).unwrap_or_default();
        let now = clock::unix_now();
        let checked =
            verify_server_cert_signed_by_trust_anchor(&own, &trusted, between, now, algorithms);
        let Err(rustls::Error::InvalidCertificate(cause)) = checked else { continue };
        match cause {
            Invalid::BadSignature if place > 0 => {
                let (file, ordinal) = (file.to_owned(), place);
                return Err(CertificateError::Signature { file, ordinal });
            }
            Invalid::UnknownIssuer if place > 0 => {
                tracing::warn!(
                    file = %file.display(),
                    "certificate {} did not sign the one before it: some clients refuse this order",
                    place + 1
                );
                return Ok(());
            }
            Invalid::ExpiredContext { .. } | Invalid::NotValidYetContext { .. } => {
                tracing::warn!(file = %file.display(), "clients refuse this certificate: {cause}");
                return Ok(());
            }
            _ => {}
        }
    }
    Ok(())
}

fn read(file: &Path) -> Result<Vec<u8>, CertificateError> {
    let failed = |cause| CertificateError::Read { file: file.to_owned(), cause };
    if std::fs::metadata(file).map_err(failed)?.len() > FILE_BYTES_MAX {
        return Err(CertificateError::TooLong { file: file.to_owned() });
    }
    let text = std::fs::read(file).map_err(failed)?;
    // A byte-order mark would hide the first line.
    Ok(text.strip_prefix(b"\xef\xbb\xbf").map(<[u8]>::to_vec).unwrap_or(text))
}
