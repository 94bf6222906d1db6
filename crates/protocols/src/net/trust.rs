//! The TLS settings of outgoing connections.

use super::server_verifier::trusting;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The CAs that sign the certificates of servers that the broker connects to.
pub(crate) struct Trust {
    configured: Vec<CertificateDer<'static>>,
    /// The system's CAs are read for the first HTTPS connection, not at every start.
    config: OnceCell<Arc<ClientConfig>>,
}

impl Trust {
    /// Reads the CAs that are trusted in addition to the system's. An error names the
    /// configuration `key`.
    pub(crate) fn load(ca_file: Option<&Path>, key: &str) -> io::Result<Self> {
        let mut configured = Vec::new();
        if let Some(file) = ca_file {
            let invalid = |cause: &dyn std::fmt::Display| {
                let text = format!("cannot use {} as {key}: {cause}", file.display());
                io::Error::new(ErrorKind::InvalidInput, text)
            };
            let text = std::fs::read(file).map_err(|it| invalid(&it))?;
            // A byte order mark would hide the first certificate.
            let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&text);
            for certificate in CertificateDer::pem_slice_iter(text) {
                let certificate = certificate.map_err(|it| invalid(&it))?;
                RootCertStore::empty().add(certificate.clone()).map_err(|it| invalid(&it))?;
                configured.push(certificate);
            }
            if configured.is_empty() {
                return Err(invalid(&"it contains no PEM certificate"));
            }
        }
        Ok(Self { configured, config: OnceCell::new() })
    }

    pub(crate) async fn config(&self) -> io::Result<&Arc<ClientConfig>> {
        let build = || async {
            let system =
                tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await?;
            let mut roots = self.configured.clone();
            roots.extend(system.certs);
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let builder = ClientConfig::builder_with_provider(provider);
            let builder =
                builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
            let config = trusting(builder, roots).with_no_client_auth();
            Ok::<_, io::Error>(Arc::new(config))
        };
        self.config.get_or_try_init(build).await
    }
}
