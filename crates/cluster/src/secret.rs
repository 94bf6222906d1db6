//! The shared secret, from which all nodes derive the same TLS key.

use crate::error::ConfigError;
use aws_lc_rs::hmac;
use base64::Engine as _;
use std::io::{self, Read as _};
use std::path::Path;

const CHARACTERS_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 64 << 10;

/// The secret that a node presents, and possibly a second one that it also accepts.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Secret")]
pub struct Secret {
    /// The seeds of the Ed25519 keys.
    pub(crate) seeds: Vec<Vec<u8>>,
}

impl Secret {
    /// Returns a new random secret as one line of text.
    pub fn generate() -> io::Result<String> {
        let mut bytes = [0; 33];
        getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Returns a secret that no other node has.
    pub fn random() -> io::Result<Self> {
        Self::parse(&Self::generate()?).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Reads a file with one or two secrets, one per line.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let mut text = String::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX as u64).read_to_string(&mut text))
            .map_err(|cause| ConfigError::ReadSecret { path: path.to_owned(), cause })?;
        let secret = Self::parse(&text).filter(|_| text.len() < FILE_BYTES_MAX);
        secret.ok_or_else(|| ConfigError::WeakSecret(path.to_owned()))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let lines = text.trim_start_matches('\u{feff}').split(['\r', '\n']).map(str::trim);
        let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
        let is_strong = lines.iter().all(|line| line.len() >= CHARACTERS_MIN);
        let seed = |line: &&str| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, line.as_bytes());
            hmac::sign(&key, b"courant cluster key 1").as_ref().to_vec()
        };
        (is_strong && matches!(lines.len(), 1 | 2))
            .then(|| Self { seeds: lines.iter().map(seed).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_endings_and_a_byte_order_mark_do_not_change_a_secret() {
        let line = Secret::generate().unwrap();
        let plain = Secret::parse(&line).unwrap();
        for text in [format!("{line}\n"), format!("\u{feff}{line}\r\n\r\n"), format!("\n {line} ")]
        {
            assert_eq!(Secret::parse(&text), Some(plain.clone()), "{text:?}");
        }
        assert_ne!(Secret::parse(&Secret::generate().unwrap()), Some(plain));
    }

    #[test]
    fn a_file_needs_one_or_two_long_lines() {
        let line = Secret::generate().unwrap() + "\n";
        assert_eq!(Secret::parse(&line.repeat(2)).unwrap().seeds.len(), 2);
        for text in [String::new(), "password".into(), line.repeat(3), line + "short"] {
            assert_eq!(Secret::parse(&text), None, "{text:?}");
        }
    }
}
