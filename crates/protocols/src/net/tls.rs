//! The TLS certificates of a listener, which are loaded from files and can be replaced at run time.
//!
//! A [`Certificate`] is validated when it is loaded, so an unusable one never replaces a working
//! one. An open connection keeps the certificate that it started with.
//!
//! With [`Authorities`], the listener also requests client certificates, and `name_in` returns the
//! name in one.

use crate::clock;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{
    AlertDescription as Alert, CertificateError as Invalid, InconsistentKeys, RootCertStore,
    ServerConfig, SignatureAlgorithm, SignatureScheme,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use x509_parser::asn1_rs::Any;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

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
    #[error("{} is larger than 1 MiB, the limit for a PEM file", file.display())]
    TooLong {
        /// Which.
        file: PathBuf,
    },
    /// A file has no certificate in it.
    #[error("{} contains no PEM certificate (-----BEGIN CERTIFICATE-----)", file.display())]
    NoCertificate {
        /// Which.
        file: PathBuf,
    },
    /// A certificate cannot be read.
    #[error("certificate {ordinal} in {} is corrupt: {cause}", file.display())]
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
        "the signature of certificate {ordinal} in {} does not match certificate {}. One of them \
         is corrupt",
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
        "{} contains no unencrypted PEM private key (-----BEGIN PRIVATE KEY-----)",
        file.display()
    )]
    NoKey {
        /// Which.
        file: PathBuf,
    },
    /// The key is that of another certificate of the chain.
    #[error(
        "the key {} belongs to certificate {ordinal} in {}. Move that certificate to the top of \
         the file",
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
        "the key {} does not match the certificate {}",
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
    #[error("{} contains no usable CA certificate: {cause}", file.display())]
    Authorities {
        /// Which.
        file: PathBuf,
        /// Why.
        cause: String,
    },
    /// Certificate or key are of a kind that is not known.
    #[error(
        "cannot use the certificate {} with the key {}: {cause}",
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
#[derive(Clone, derive_more::Debug)]
#[debug("Certificate")]
pub struct Certificate(pub(crate) Arc<ServerConfig>, Option<u64>);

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

    /// Returns the earliest `notAfter` date in the chain, in seconds since 1970. Returns
    /// `None` if no certificate has a date that can be parsed.
    pub fn expires_at(&self) -> Option<u64> {
        self.1
    }

    /// Like [`Self::load`], but clients are asked for certificates.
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
                Ok(Self(Arc::new(config), chain.iter().filter_map(not_after).min()))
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
    let provider = Arc::new(aws_lc_rs::default_provider());
    let key = match PssKey::load(&key, &provider)? {
        Some(key) => Arc::new(key),
        None => provider.key_provider.load_private_key(key)?,
    };
    let certified = CertifiedKey::new(chain, key);
    match is_own_key(&certified) {
        Some(true) => {}
        Some(false) => return Err(InconsistentKeys::KeyMismatch.into()),
        None => certified.keys_match()?,
    }
    Ok(ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::clone(&clients.0))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
}

/// Returns true if the key belongs to the first certificate. The check of rustls rejects version 1
/// certificates and RSA-PSS keys, which most clients accept.
fn is_own_key(certified: &CertifiedKey) -> Option<bool> {
    let (_, certificate) = X509Certificate::from_der(certified.cert.first()?).ok()?;
    let public_key = certified.key.public_key()?;
    let (_, public_key) = SubjectPublicKeyInfo::from_der(&public_key).ok()?;
    Some(public_key.subject_public_key.data == certificate.public_key().subject_public_key.data)
}

/// Returns when a certificate expires, in seconds since 1970.
fn not_after(certificate: &CertificateDer<'_>) -> Option<u64> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0))
}

/// The DER encoding of the algorithm identifier `id-RSASSA-PSS`.
const RSASSA_PSS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
/// The DER encoding of the identifiers of SHA-256, SHA-384 and SHA-512, without their last byte.
const SHA2: &[u8] = b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02";
/// For each hash: the last byte of its identifier, its `rsa_pss_pss_*` scheme (RFC 8446, section
/// 4.2.3), and the `rsa_pss_rsae_*` scheme that produces the same signature.
const PSS_SCHEMES: [(u8, u16, SignatureScheme); 3] = [
    (1, 0x0809, SignatureScheme::RSA_PSS_SHA256),
    (2, 0x080a, SignatureScheme::RSA_PSS_SHA384),
    (3, 0x080b, SignatureScheme::RSA_PSS_SHA512),
];

/// An RSA key that is restricted to PSS signatures. Clients expect other scheme numbers for it than
/// rustls knows, and rustls passes unknown schemes on only in TLS 1.3.
#[derive(Debug)]
struct PssKey {
    rsa: Arc<dyn SigningKey>,
    /// The hash that the key's parameters require, as in [`PSS_SCHEMES`].
    hash: Option<u8>,
}

impl PssKey {
    /// Returns `None` for any other type of key.
    fn load(
        key: &PrivateKeyDer<'_>,
        provider: &CryptoProvider,
    ) -> Result<Option<Self>, rustls::Error> {
        let PrivateKeyDer::Pkcs8(key) = key else { return Ok(None) };
        let Some((parameters, pkcs1)) = Self::split(key.secret_pkcs8_der()) else {
            return Ok(None);
        };
        let rsa = PrivateKeyDer::Pkcs1(pkcs1.to_vec().into());
        let mut identifiers = parameters.windows(SHA2.len() + 1);
        let hash = identifiers.find_map(|it| it.strip_prefix(SHA2)?.first().copied());
        Ok(Some(Self { rsa: provider.key_provider.load_private_key(rsa)?, hash }))
    }

    /// Returns the algorithm parameters and the PKCS #1 key inside a PKCS #8 RSA-PSS key.
    fn split(pkcs8: &[u8]) -> Option<(&[u8], &[u8])> {
        let (_, fields) = Any::from_der(pkcs8).ok()?;
        let (rest, _version) = Any::from_der(fields.data).ok()?;
        let (rest, algorithm) = Any::from_der(rest).ok()?;
        let (_, key) = Any::from_der(rest).ok()?;
        Some((algorithm.data.strip_prefix(RSASSA_PSS)?, key.data))
    }
}

impl SigningKey for PssKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (_, number, equivalent) = PSS_SCHEMES.into_iter().find(|(hash, number, _)| {
            self.hash.is_none_or(|required| required == *hash)
                && offered.contains(&SignatureScheme::from(*number))
        })?;
        let rsa = self.rsa.choose_scheme(&[equivalent])?;
        Some(Box::new(PssSigner { rsa, scheme: number.into() }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        self.rsa.public_key()
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.rsa.algorithm()
    }
}

#[derive(Debug)]
struct PssSigner {
    rsa: Box<dyn Signer>,
    scheme: SignatureScheme,
}

impl Signer for PssSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        self.rsa.sign(message)
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

/// Explains why a client's TLS handshake failed, for the log.
pub(crate) fn handshake_failure(error: &std::io::Error) -> String {
    let Some(cause) = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) else {
        return error.to_string();
    };
    let reason = match cause {
        rustls::Error::InvalidCertificate(cause) => match invalid_certificate(cause) {
            Some(reason) => return format!("the client's certificate {reason}"),
            None => return format!("the client's certificate is not valid: {cause}"),
        },
        rustls::Error::NoCertificatesPresented => {
            "the client sent no certificate, but tls.client_certificate_required is set"
        }
        rustls::Error::AlertReceived(Alert::UnknownCA) => {
            "the client does not trust the CA of the broker's certificate"
        }
        rustls::Error::AlertReceived(Alert::CertificateExpired) => {
            "the client rejected the broker's certificate as expired"
        }
        rustls::Error::AlertReceived(
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::UnsupportedCertificate,
        ) => "the client rejected the broker's certificate; check its names and its CA",
        rustls::Error::PeerIncompatible(detail) => {
            return format!(
                "the client has no TLS version, cipher suite or signature scheme in common with \
                 the broker ({detail:?})"
            );
        }
        _ => return cause.to_string(),
    };
    reason.to_owned()
}

/// Completes the sentence "the client's certificate …" for the common causes.
fn invalid_certificate(cause: &Invalid) -> Option<&'static str> {
    // rustls exposes the errors of webpki only by name.
    let is = |name: &str| matches!(cause, Invalid::Other(it) if format!("{it:?}").contains(name));
    Some(match cause {
        Invalid::Expired | Invalid::ExpiredContext { .. } => "has expired",
        Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => {
            "is not valid yet; check the clocks"
        }
        Invalid::UnknownIssuer | Invalid::BadSignature => {
            "is not signed by a CA in tls.client_ca_file"
        }
        Invalid::InvalidPurpose | Invalid::InvalidPurposeContext { .. } => {
            "does not allow client authentication; reissue it with extendedKeyUsage=clientAuth"
        }
        _ if is("UnsupportedCertVersion") => {
            "is X.509 version 1, which is not supported; reissue it with an extension such as \
             extendedKeyUsage=clientAuth"
        }
        _ if is("CaUsedAsEndEntity") => {
            "is a CA certificate; reissue it with basicConstraints=CA:FALSE"
        }
        _ => return None,
    })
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
            return Err(damaged("it is not a valid X.509 certificate".to_owned()));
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
    let Ok(own) = ParsedCertificate::try_from(&chain[0]) else {
        // A version 1 certificate cannot be verified here, but its date can be checked.
        if not_after(&chain[0]).is_some_and(|end| end < clock::unix_now().as_secs()) {
            tracing::warn!(file = %file.display(), "clients will reject this expired certificate");
        }
        return Ok(());
    };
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
                    "certificate {} did not sign the one before it; some clients reject a chain \
                     in this order",
                    place + 1
                );
                return Ok(());
            }
            Invalid::ExpiredContext { .. } | Invalid::NotValidYetContext { .. } => {
                tracing::warn!(
                    file = %file.display(),
                    "clients will reject this certificate: {cause}"
                );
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

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd,
    };

    /// Made by `openssl x509 -req` without extensions.
    const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----
MIIBJDCBywIUcZUlKy/o025StkBfzfUZ7DxbSi4wCgYIKoZIzj0EAwIwFDESMBAG
A1UEAwwJbG9jYWxob3N0MCAXDTI2MTIyNTIzMTc1M1oYDzIxMjYxMjAxMjMxNzUz
WjAUMRIwEAYDVQQDDAlsb2NhbGhvc3QwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNC
AAR0cujRyeaDqGcGIFQj8Dase7/JyAA8jh0BKwkmc3bI4SsRhPWIlDgR9xbF4SaR
3mRzQiJbKu8OQKL4m6IOZVK7MAoGCCqGSM49BAMCA0gAMEUCIEHHlLhPTMH1niqJ
14Z/7+TpkIIqb4x2eS7toPaKATNkAiEAkC/9I7X1J3Bm1Cxq+9tamJX5nSgNCW3E
6yOyPJ7UypI=
-----END CERTIFICATE-----
";

    fn file(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        file
    }

    /// Returns a CA that expires at the start of 2100, and its certificate.
    fn ca(name: &str) -> (Issuer<'static, KeyPair>, String) {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(2100, 1, 1);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        (Issuer::new(params, key), pem)
    }

    fn issue(ca: &Issuer<'_, KeyPair>, until_year: i32) -> (rcgen::Certificate, KeyPair) {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(until_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, ca).unwrap(), key)
    }

    #[test]
    fn a_chain_expires_with_its_earliest_certificate() {
        let (ca, ca_pem) = ca("ca");
        for (until_year, seconds) in [(2000, 946_684_800), (2200, 4_102_444_800)] {
            let (own, key) = issue(&ca, until_year);
            let file = file(&[own.pem(), ca_pem.clone(), key.serialize_pem()].concat());
            let certificate = Certificate::load(file.path(), file.path()).unwrap();
            assert_eq!(certificate.expires_at(), Some(seconds));
        }
    }

    #[test]
    fn a_rejected_client_certificate_is_explained() {
        let ((trusted, pem), (unknown, _)) = (ca("trusted"), ca("unknown"));
        let clients = Authorities::load(file(&pem).path(), true).unwrap();
        for (certificate, reason) in [
            (issue(&trusted, 2000).0.der().clone(), "has expired"),
            (issue(&unknown, 2200).0.der().clone(), "is not signed by a CA"),
            (CertificateDer::from_pem_slice(pem.as_bytes()).unwrap(), "is a CA certificate"),
            (CertificateDer::from_pem_slice(VERSION_1.as_bytes()).unwrap(), "X.509 version 1"),
        ] {
            let error = clients.0.verify_client_cert(&certificate, &[], clock::unix_now());
            let explained = handshake_failure(&std::io::Error::other(error.unwrap_err()));
            assert!(explained.contains(reason), "{explained}");
        }
    }
}
