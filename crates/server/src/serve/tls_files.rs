//! Detects changes to the certificate, key and client CA files.
//!
//! The files are compared by content. Timestamps and inotify would miss a symbolic link that is
//! swapped further up the path, which is how Kubernetes updates a secret.

use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use crate::config::Settings;

/// How often the files are read.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(2);
/// More than a file may contain, so that a longer one needs no complete comparison.
const FILE_BYTES_MAX: u64 = 2 << 20;

/// The contents of the TLS files at one moment. A file that cannot be read is `None`. It has no
/// `Debug`, because it contains the private key.
#[derive(PartialEq, Eq)]
pub(crate) struct TlsFiles(Vec<Option<Vec<u8>>>);

impl TlsFiles {
    /// Reads the files. Call this before loading them, so that no change goes unnoticed.
    pub(crate) fn read(settings: &Settings) -> Self {
        Self(settings.tls_files().map(|path| content(path)).collect())
    }
}

fn content(path: &Path) -> Option<Vec<u8>> {
    // Reading a pipe would consume its content, or block.
    if !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}
