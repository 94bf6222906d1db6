//! Turns the `[cluster]` settings into the options of a cluster node.
//!
//! Loading a configuration does not check these settings, because commands such as `courant backup`
//! read a node's file without the flags and variables that complete it.

use std::collections::BTreeMap;

use courant_cluster::{ClusterOptions, ConfigError, Secret};

use crate::config::{Fault, OPTIONS, Settings};

impl Settings {
    /// Returns the options of a cluster node, or `None` for a standalone broker. It reads the
    /// secret file.
    pub(crate) fn cluster(&self) -> Result<Option<ClusterOptions>, Fault> {
        let (address, peers) = (&self.cluster_address, &self.cluster_peers);
        if peers.is_empty() {
            let is_standalone = address.is_empty()
                && self.cluster_shards == 1
                && self.cluster_listen.is_none()
                && self.cluster_secret_file.is_none();
            let reason = "must list the addresses of all nodes, because another cluster option is \
                          set. For a standalone broker, remove all cluster options";
            let fault = Fault::invalid("cluster.peers", reason);
            return if is_standalone { Ok(None) } else { Err(fault) };
        }
        if address.is_empty() {
            let reason = "must be set to this node's entry in cluster.peers";
            return Err(Fault::invalid("cluster.address", reason));
        }
        let file = self.cluster_secret_file.as_deref().ok_or(Fault::invalid(
            "cluster.secret_file",
            "must be set together with cluster.peers. Create the file once with `courant \
             cluster secret`, and copy it to all nodes",
        ))?;
        let fault = |error: ConfigError| Fault::Cluster(error.to_string());
        let secret = Secret::read(file).map_err(fault)?;
        let options = ClusterOptions::new(address, self.cluster_listen, peers, secret);
        let [shards, replicas] = [self.cluster_shards, self.cluster_replicas]
            .map(|count| u16::try_from(count).unwrap_or(u16::MAX));
        let mut options = options.and_then(|it| it.with_shards(shards, replicas)).map_err(fault)?;
        options.election_timeout = self.failover.election_timeout;
        Ok(Some(options))
    }

    /// Returns the settings with which the cluster's behavior would depend on who leads.
    pub(crate) fn shared(&self) -> BTreeMap<String, String> {
        const SHARED: [&str; 5] =
            ["limits.", "mqtt.session_", "native.auto_declare", "push.allow", "cluster.election_"];
        const OF_MACHINE: [&str; 2] = ["limits.memory_max_bytes", "limits.disk_free_min_bytes"];
        let mut settings = self.clone();
        let values =
            OPTIONS.iter().filter(|row| !OF_MACHINE.contains(&row.key)).filter_map(|row| {
                let text = row.field.text(&mut settings);
                let state = if text.is_empty() || text == "off" { "off" } else { "on" };
                match row.key.strip_suffix(".address") {
                    Some(listener) => Some((listener.to_owned(), state.to_owned())),
                    None => SHARED
                        .iter()
                        .any(|it| row.key.starts_with(it))
                        .then(|| (row.key.to_owned(), text)),
                }
            });
        values.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_option_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secret");
        let mut settings = Settings::default();
        let error = |settings: &Settings| settings.cluster().unwrap_err().to_string();
        assert!(settings.cluster().unwrap().is_none());

        let sharded = Settings { cluster_shards: 2, ..Settings::default() };
        assert!(error(&sharded).starts_with("cluster.peers: "));
        "a".clone_into(&mut settings.cluster_address);
        assert!(error(&settings).starts_with("cluster.peers: "));
        settings.cluster_peers = ["a", "b", "c:7533"].map(str::to_owned).into();
        assert!(error(&settings).starts_with("cluster.secret_file: "));
        settings.cluster_secret_file = Some(file.clone());
        assert!(error(&settings).contains(file.to_str().unwrap()));

        std::fs::write(&file, Secret::generate().unwrap()).unwrap();
        assert_eq!(settings.cluster().unwrap().unwrap().address, "a:7533");
        settings.cluster_replicas = 4;
        assert!(error(&settings).contains("cluster.replicas is 4, but must be 3 or 5"));
        settings.cluster_address.clear();
        assert!(error(&settings).starts_with("cluster.address: "));
    }
}
