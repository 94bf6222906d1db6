//! Configuration errors. Each message states the location, the problem and what is allowed.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::visible::one_line;

/// One configuration error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// The file can't be read.
    #[error("cannot read {}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        reason: std::io::Error,
    },
    /// The file exceeds the size limit.
    #[error("{} is longer than {} bytes", path.display(), super::FILE_BYTES_MAX)]
    TooLong {
        /// The file.
        path: PathBuf,
    },
    /// The name or the content of a file is not valid.
    #[error("{}: {reason}", path.display())]
    InFile {
        /// The file.
        path: PathBuf,
        /// The problem, without any credential.
        reason: String,
    },
    /// An invalid file that another broker could read.
    #[error(
        "{} looks like a {broker} file. To import it, run: courant {command} {}",
        path.display(),
        crate::shell::path(path)
    )]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The name of the other broker.
        broker: &'static str,
        /// The subcommand that imports the file.
        command: &'static str,
    },
    /// An unknown key.
    #[error("{place}: unknown key {}{}", one_line(key), meant(nearest.as_deref()))]
    UnknownKey {
        /// The file.
        place: String,
        /// The key in full.
        key: String,
        /// The known key that looks most like it.
        nearest: Option<String>,
    },
    /// An invalid value.
    #[error("{place}: {key} = {}: must be {allowed}", one_line(value))]
    Value {
        /// Where it was set.
        place: String,
        /// The key in full.
        key: String,
        /// What was written there.
        value: String,
        /// What is right.
        allowed: String,
    },
    /// A value that its component has rejected, or that conflicts with another option.
    #[error("{key}: {}", one_line(reason))]
    Invalid {
        /// The key in full, or the variable.
        key: String,
        /// The problem, without any credential.
        reason: String,
    },
    /// One source sets an option under both of its names.
    #[error("{place}: {older} is an older name for {name}, and both are set. Remove {older}")]
    BothNames {
        /// The file, or the environment.
        place: String,
        /// The current key or variable.
        name: String,
        /// The older key or variable.
        older: String,
    },
    /// A broker without users would be reachable from other hosts.
    #[error(
        "{key}: cannot listen on {address}: a broker without users can use only loopback \
         addresses, such as 127.0.0.1. Set COURANT_ADMIN_USER and COURANT_ADMIN_PASSWORD, or \
         define a user in the configuration file. If the users are stored, set data or \
         COURANT_DATA to their data directory"
    )]
    Exposed {
        /// The key in full.
        key: &'static str,
        /// Its value.
        address: String,
    },
    /// A directory or address that the broker could not open.
    #[error("{key}: cannot use {what}: {reason}")]
    Unusable {
        /// The key in full.
        key: &'static str,
        /// What it names.
        what: String,
        /// Why.
        reason: std::io::Error,
    },
    /// A certificate that cannot be used.
    #[error("tls.certificate: {0}")]
    Certificate(#[from] courant_protocols::CertificateError),
    /// An invalid collector URL or header.
    #[error("otel: {0}")]
    Collector(#[from] courant_protocols::otlp::CollectorError),
    /// An invalid cluster address or secret. The message names the key or the file.
    #[error("{}", one_line(.0))]
    Cluster(String),
    /// A variable that is not UTF-8.
    #[error("environment {0}: the value is not UTF-8")]
    NotText(String),
}

impl Fault {
    /// Returns the error for a file whose name or content is not valid.
    pub(crate) fn in_file(path: &Path, reason: impl fmt::Display) -> Self {
        Self::InFile { path: path.to_owned(), reason: reason.to_string() }
    }

    /// Returns the error for a value that its component has rejected.
    pub(crate) fn invalid(key: &str, reason: impl std::fmt::Display) -> Self {
        Self::Invalid { key: key.to_owned(), reason: reason.to_string() }
    }

    /// Returns the error for a value that is not allowed. `place` is where it was set.
    pub(super) fn value(place: impl fmt::Display, key: &str, value: &str, allowed: &str) -> Self {
        let [key, value, allowed] = [key, value, allowed].map(str::to_owned);
        Self::Value { place: place.to_string(), key, value, allowed }
    }

    /// Returns the error for a key that is not in `known`.
    pub(super) fn unknown<'a>(
        place: String,
        key: &str,
        known: impl Iterator<Item = &'a str>,
    ) -> Self {
        let nearest = nearest(key, known).map(str::to_owned);
        Self::UnknownKey { place, key: key.to_owned(), nearest }
    }
}

fn meant(nearest: Option<&str>) -> String {
    match nearest {
        Some(nearest) => format!("; did you mean {nearest}?"),
        None => ". Run `courant config show` to list the options".to_owned(),
    }
}

/// The known word that looks most like `word`, if one does.
pub(crate) fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    /// The lowest similarity that is worth a suggestion.
    const ALIKE: f64 = 0.75;
    let last = |key: &str| key.rsplit('.').next().unwrap_or_default().to_owned();
    let alike = |known: &str| {
        let whole = strsim::jaro_winkler(word, known);
        // The right name in the wrong section is as good.
        let part = strsim::normalized_damerau_levenshtein(&last(word), &last(known));
        whole.max(part)
    };
    let scored = known.map(|known| (alike(known), known)).filter(|(score, _)| *score >= ALIKE);
    scored.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, known)| known)
}

/// All errors of a configuration, displayed one per line.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.0.iter().map(Fault::to_string).collect::<Vec<_>>().join("\n"))]
pub(crate) struct Faults(pub(crate) Vec<Fault>);
