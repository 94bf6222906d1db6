//! The data directory of a broker in test mode, which must never be one with real data.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use tempfile::TempDir;

use crate::config::{Config, Fault, Faults, Origin};
use crate::serve::backend::Backend;

/// An empty file that marks a data directory which test mode has created.
const MARK: &str = "test-mode";

/// Fails for a directory from test mode, because a copy of it would pass for real data.
pub(crate) fn reject_copy(data: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        !data.join(MARK).is_file(),
        "{} is from a broker in test mode, whose clock can be ahead of the real one. To keep it, \
         stop that broker and copy the directory",
        data.display()
    );
    Ok(())
}

impl Config {
    /// Enters test mode, or else fails if the data directory is from a broker in test mode.
    pub(crate) fn choose_mode(&mut self, is_test_mode: bool) -> anyhow::Result<Option<TempDir>> {
        if is_test_mode {
            return self.enter_test_mode();
        }
        let data = &self.settings.data;
        anyhow::ensure!(
            !data.join(MARK).is_file(),
            "{} is from a broker in test mode, whose clock can be ahead of the real one. Add \
             --test-mode, or name another directory with --data",
            data.display()
        );
        Ok(None)
    }

    /// Makes these the settings of a broker in test mode. Unless they name a data directory, this
    /// creates one that is deleted when the result is dropped.
    fn enter_test_mode(&mut self) -> anyhow::Result<Option<TempDir>> {
        let create = || tempfile::Builder::new().prefix("courant-test-").tempdir();
        let temporary = (!self.is_set("data")).then(create).transpose();
        let temporary = temporary
            .context("cannot create a temporary directory; set TMPDIR to a writable one")?;
        if let Some(directory) = &temporary {
            directory.path().clone_into(&mut self.settings.data);
        }
        self.settings.is_test_mode = true;
        self.check_test_mode().context("invalid configuration")?;
        Ok(temporary)
    }

    fn check_test_mode(&self) -> Result<(), Faults> {
        let settings = &self.settings;
        let data = &settings.data;
        let not_allowed = "cannot be used with --test-mode, whose data and clock are not real";
        let outside = [
            ("storage.url", settings.storage_url().is_some()),
            ("cluster.peers", !settings.cluster_peers.is_empty()),
            ("outboxes", !settings.outboxes.is_empty()),
            ("otel.endpoint", !settings.otel_endpoint.is_empty()),
            ("audit.file", settings.audit_file.is_some()),
        ];
        let outside = outside.into_iter().filter(|(_, is_set)| *is_set);
        let mut faults: Vec<_> = outside.map(|(key, _)| Fault::invalid(key, not_allowed)).collect();
        let problem = match std::fs::read_dir(data).map(|mut it| it.next().is_some()) {
            Ok(true) if !data.join(MARK).is_file() => {
                Some("has files that --test-mode has not created".to_owned())
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Some(format!("cannot be read: {error}"))
            }
            _ => None,
        };
        if let Some(problem) = problem {
            let reason =
                format!("{} {problem}. Omit --data, or name an empty directory", data.display());
            faults.push(Fault::invalid("data", reason));
        }
        let udp = settings.udp.address.map(|address| ("udp.address", address));
        let tcp = settings.addresses().flat_map(|(key, it)| it.all().map(move |it| (key, it)));
        let exposed = tcp.chain(udp).find(|(_, address)| !address.ip().is_loopback());
        if let Some((key, address)) = exposed {
            let key = if *self.origin(key) == Origin::Listen { "listen" } else { key };
            let reason =
                format!("--test-mode listens only on loopback, so it cannot use {address}");
            faults.push(Fault::invalid(key, reason));
        }
        if faults.is_empty() { Ok(()) } else { Err(Faults(faults)) }
    }
}

/// Marks the data directory of a broker that has just been opened, and lets tests control it.
pub(crate) fn enable(backend: &Backend, data: &Path) -> anyhow::Result<()> {
    let mark = data.join(MARK);
    std::fs::write(&mark, "").with_context(|| format!("cannot write {}", mark.display()))?;
    for broker in backend.brokers() {
        broker.enable_test_mode();
    }
    Ok(())
}
