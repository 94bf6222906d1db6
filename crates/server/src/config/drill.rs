//! The settings through which a broker acts outside its data directory, which a drill ignores.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use super::node::Node;
use super::{Address, Config, Fault, Faults, Origin, file};

/// The keys that [`Config::isolate`] turns off besides the outboxes, and what each of them starts.
const OUTSIDE: [(&str, &str); 4] = [
    ("storage.url", "writes to the database in storage.url, in place of this directory"),
    ("cluster.peers", "connections to the nodes in cluster.peers"),
    ("otel.endpoint", "the telemetry export to otel.endpoint"),
    ("audit.file", "the audit log in audit.file"),
];

impl Config {
    /// Changes the settings, which are often production's, to those of a drill.
    pub(crate) fn isolate(&mut self) -> Result<(), Faults> {
        // Production must not leave its database because someone has put a drill in `data`.
        if self.settings.storage_url().is_some() && !matches!(self.origin("data"), Origin::Flag(_))
        {
            let reason = format!(
                "is set, but the data directory {} is a drill. To run the drill, pass it with \
                 --data. To use the database, move that directory away",
                self.settings.data.display()
            );
            return Err(Faults(vec![Fault::invalid("storage.url", reason)]));
        }
        self.move_listeners();
        let settings = &mut self.settings;
        settings.is_drill = true;
        settings.outboxes.clear();
        settings.storage_url.clear();
        settings.storage_standby = false;
        settings.cluster_peers.clear();
        settings.cluster_address.clear();
        (settings.cluster_listen, settings.cluster_secret_file) = (None, None);
        settings.cluster_shards = 1;
        settings.otel_endpoint.clear();
        settings.audit_file = None;
        Ok(())
    }

    /// Moves the listeners to free ports, unless their own flag or variable places them. On
    /// production's ports, a drill would get production's clients while that broker restarts.
    fn move_listeners(&mut self) {
        let is_shared =
            |key: &&str| !matches!(self.origin(key), Origin::Flag(_) | Origin::Variable(_));
        let host = (!is_shared(&"listen")).then_some(&self.settings.listen);
        let on_host = host.and_then(|host| Address::resolve(&format!("{host}:0")));
        let free = on_host.map_or(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), |it| it.first);
        let keys = self.settings.addresses().map(|(key, _)| key).chain(["udp.address"]);
        let shared: Vec<_> = keys.filter(is_shared).collect();
        let settings = &mut self.settings;
        for (_, address) in settings.addresses_mut().filter(|(key, _)| shared.contains(key)) {
            *address = free.into();
        }
        if shared.contains(&"mqtt.tls_address") {
            settings.mqtt_tls_address = Some(free.into());
        }
        if shared.contains(&"udp.address") {
            settings.udp.address = settings.udp.address.and(Some(free));
        }
    }
}

/// Lists what a file starts outside the broker, or returns `None` if it cannot be read. The file is
/// not loaded, because its variables may be set only for the broker.
pub(crate) fn outside_effects(path: &Path) -> Option<Vec<String>> {
    let (table, mut effects) = (file::read(path).ok()?.table, Vec::new());
    if let Some(Node::List(outboxes)) = find(&table, "outboxes") {
        for outbox in outboxes {
            let Node::Table(keys) = outbox else { continue };
            let name = find(keys, "name").map_or_default(Node::to_text);
            effects.push(format!("the outbox relay {name:?}, which takes and deletes rows"));
        }
    }
    let is_set = |key| match find(&table, key) {
        Some(Node::List(values)) => !values.is_empty(),
        other => other.is_some_and(|it| !it.to_text().is_empty()),
    };
    effects.extend(OUTSIDE.iter().filter(|it| is_set(it.0)).map(|it| it.1.to_owned()));
    Some(effects)
}

fn find<'a>(table: &'a [(String, Node)], key: &str) -> Option<&'a Node> {
    table.iter().find_map(|(name, node)| match (key.strip_prefix(name.as_str())?, node) {
        ("", _) => Some(node),
        (rest, Node::Table(inner)) => find(inner, rest.strip_prefix('.')?),
        _ => None,
    })
}
