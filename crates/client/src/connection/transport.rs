//! A plaintext or TLS socket. Only [`Transport::connect`] and [`Transport::ready`] wait. The TLS
//! handshake runs as part of the first reads and writes.

use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;

use crate::connection::trust::CaFileVerifier;
use crate::error::{ConnectError, TlsError};
use crate::limits::READ_BYTES;
use crate::options::{Identity, Options};

/// The maximum number of bytes encrypted at a time.
const SEALED_BYTES_MAX: usize = 32 * 1024;

/// The common locations of the system's CA bundle.
const TRUSTED: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A socket connected to a broker.
#[derive(Debug)]
pub(crate) struct Transport {
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

/// Adapts the socket to the I/O traits that rustls uses.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(bytes)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Transport {
    pub(crate) async fn connect(options: &Options, address: &str) -> Result<Self, ConnectError> {
        let tls = tls_for(options, address)?;
        let stream = tokio::time::timeout(options.timeouts.dial, TcpStream::connect(address)).await;
        let stream = stream.map_err(|_| ConnectError::TimedOut)??;
        stream.set_nodelay(true)?;
        Ok(Self { stream, tls })
    }

    /// Takes a socket that the broker opened. This side is still the TLS client, and verifies the
    /// certificate for the host in `address`.
    pub(crate) fn accepted(
        options: &Options,
        address: &str,
        stream: TcpStream,
    ) -> Result<Self, ConnectError> {
        stream.set_nodelay(true)?;
        Ok(Self { stream, tls: tls_for(options, address)? })
    }

    pub(crate) fn local_ip(&self) -> Option<IpAddr> {
        self.stream.local_addr().ok().map(|address| address.ip())
    }

    /// Waits until the socket is readable, or writable if there is data to write.
    pub(crate) async fn ready(&self, has_outgoing: bool) -> io::Result<Ready> {
        let wants_room = match &self.tls {
            None => has_outgoing,
            Some(tls) => tls.wants_write() || has_outgoing && !tls.is_handshaking(),
        };
        let both = Interest::READABLE | Interest::WRITABLE;
        self.stream.ready(if wants_room { both } else { Interest::READABLE }).await
    }

    /// Appends the available data to `bytes`. Returns 0 at the end of the stream.
    pub(crate) fn try_read(&mut self, bytes: &mut BytesMut) -> io::Result<usize> {
        bytes.reserve(READ_BYTES);
        let Some(tls) = &mut self.tls else { return self.stream.try_read_buf(bytes) };
        let before = bytes.len();
        // Data that is already decrypted does not make the socket readable, so drain all of it.
        loop {
            let mut part = [0; 8 * 1024];
            match tls.reader().read(&mut part) {
                Ok(0) => return Ok(bytes.len() - before),
                Ok(count) => {
                    bytes.extend_from_slice(part.get(..count).unwrap_or_default());
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return Ok(bytes.len() - before);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            if bytes.len() > before {
                return Ok(bytes.len() - before);
            }
            if tls.read_tls(&mut Socket(&self.stream))? == 0 {
                return Ok(0);
            }
            let opened = tls.process_new_packets();
            let sent = finish(&self.stream, tls);
            opened.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            sent?;
        }
    }

    /// Writes as much as possible without blocking. Returns `WouldBlock` if nothing can be written.
    pub(crate) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return if bytes.is_empty() { Ok(0) } else { self.stream.try_write(bytes) };
        };
        finish(&self.stream, tls)?;
        if tls.wants_write() || tls.is_handshaking() {
            return Err(ErrorKind::WouldBlock.into());
        }
        let part = bytes.get(..bytes.len().min(SEALED_BYTES_MAX)).unwrap_or_default();
        let count = tls.writer().write(part)?;
        finish(&self.stream, tls)?;
        Ok(count)
    }
}

/// Writes as much pending encrypted data as the socket accepts.
fn finish(stream: &TcpStream, tls: &mut ClientConnection) -> io::Result<()> {
    while tls.wants_write() {
        match tls.write_tls(&mut Socket(stream)) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn tls_for(options: &Options, address: &str) -> Result<Option<Box<ClientConnection>>, TlsError> {
    let Some(tls) = &options.tls else { return Ok(None) };
    let read = config_with(tls.ca.as_deref(), options.identity.as_ref());
    let mut last = options.last_tls.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    // The files can be missing or incomplete while a certificate is being renewed.
    let config = read.or_else(|error| last.clone().ok_or(error))?;
    *last = Some(Arc::clone(&config));
    Ok(Some(Box::new(secure(address, config)?)))
}

fn secure(address: &str, config: Arc<ClientConfig>) -> Result<ClientConnection, TlsError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(host.clone()).map_err(|_| TlsError::Host(host))?;
    Ok(ClientConnection::new(config, name)?)
}

/// Builds the client's TLS configuration, for callers that manage their own sockets. `ca` is a file
/// of trusted certificates, and `None` uses the system's trust store.
pub fn tls_config(ca: Option<&Path>) -> Result<Arc<ClientConfig>, TlsError> {
    config_with(ca, None)
}

fn config_with(
    ca: Option<&Path>,
    identity: Option<&Identity>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let certificates = trusted(ca)?;
    let mut roots = RootCertStore::empty();
    // A certificate that cannot be parsed is not trusted.
    roots.add_parsable_certificates(certificates.iter().cloned());
    let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let chains = chains.map_err(|_| TlsError::NoRoots)?;
    let builder = if ca.is_some() {
        let verifier = Arc::new(CaFileVerifier { certificates, chains });
        builder.dangerous().with_custom_certificate_verifier(verifier)
    } else {
        builder.with_webpki_verifier(chains)
    };
    let Some(Identity { certificate, key }) = identity else {
        return Ok(Arc::new(builder.with_no_client_auth()));
    };
    let missing = |file: &Path, what: &str| {
        let error = io::Error::new(ErrorKind::InvalidData, format!("it contains no PEM {what}"));
        TlsError::Ca { file: file.display().to_string(), error }
    };
    let chain: Vec<CertificateDer<'static>> = read_pem(certificate)?;
    if chain.is_empty() {
        return Err(missing(certificate, "certificate"));
    }
    let keys: Vec<PrivateKeyDer<'static>> = read_pem(key)?;
    let key = keys.into_iter().next().ok_or_else(|| missing(key, "private key"))?;
    Ok(Arc::new(builder.with_client_auth_cert(chain, key)?))
}

/// Reads the certificates of the CA file, or else those that the system trusts.
fn trusted(ca: Option<&Path>) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let system = || TRUSTED.iter().map(PathBuf::from).find(|file| file.exists());
    let file = ca.map(Path::to_owned).or_else(system).ok_or(TlsError::NoRoots)?;
    read_pem(&file)
}

/// Reads the valid items of one type from a PEM file.
fn read_pem<T: PemObject>(file: &Path) -> Result<Vec<T>, TlsError> {
    let text = std::fs::read(file)
        .map_err(|error| TlsError::Ca { file: file.display().to_string(), error })?;
    // A byte-order mark would hide the first certificate.
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&text);
    Ok(T::pem_slice_iter(text).filter_map(Result::ok).collect())
}
