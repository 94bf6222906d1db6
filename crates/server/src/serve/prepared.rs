//! The steps of applying a configuration that can fail before the broker opens its data directory
//! and its ports.
//!
//! `courant serve` and SIGHUP run these steps first, and `courant config check` runs only these.

use std::collections::HashSet;
use std::net::UdpSocket;
use std::path::Path;

use courant::Access;
use courant_protocols::Certificate;
use courant_protocols::jwt::Issuers;
use courant_protocols::otlp::{Collector, OtlpOptions};
use rustix::fs::{Access as Permission, access};

use crate::config::{Address, Config, Fault, Faults, Origin, missing_hash_file};

/// The objects that are built from a configuration.
#[derive(Debug)]
pub(crate) struct Prepared {
    /// Users and roles.
    pub(crate) access: Access,
    /// The identity providers.
    pub(crate) issuers: Issuers,
    /// The certificate for clients with TLS.
    pub(crate) certificate: Option<Certificate>,
    /// The keys of the listeners whose addresses were set. The broker fails if they cannot start.
    pub(crate) needed: Vec<&'static str>,
    /// The OpenTelemetry collector and what to export to it.
    pub(crate) export: Option<(Collector, OtlpOptions)>,
    /// The settings of a cluster node, or `None` for a standalone broker.
    pub(crate) cluster: Option<courant_cluster::ClusterOptions>,
    /// The errors that apply if the store turns out to have no users.
    pub(crate) without_users: Vec<Fault>,
}

impl Config {
    /// Builds what a start or a reload needs.
    pub(crate) fn prepare(&self) -> Result<Prepared, Faults> {
        let mut faults = Vec::new();
        let settings = &self.settings;
        let access = self.access().map_err(|fault| faults.push(fault));
        let certificate = settings.certificate().map_err(|error| faults.push(error.into()));
        let directory = settings.storage_url().is_none().then_some(&*settings.data);
        let issuers = Issuers::new(&settings.jwt, directory);
        let issuers =
            issuers.map_err(|it| faults.push(Fault::invalid("jwt", it))).unwrap_or_default();
        let mut without_users = self.faults_without_users();
        if !settings.has_store() {
            faults.extend(self.empty_references());
            faults.append(&mut without_users);
        }
        if let Err(error) = settings.trusted_proxies() {
            faults.push(Fault::Unusable {
                key: "proxy.trusted",
                what: "an entry".to_owned(),
                reason: std::io::Error::other(error),
            });
        }
        if settings
            .http_proxy
            .base_path
            .contains(|it: char| !it.is_ascii_alphanumeric() && !"/-_.~".contains(it))
        {
            faults.push(Fault::invalid(
                "http.base_path",
                "must be a path such as /mq, with only letters, digits and -_.~",
            ));
        }
        faults.extend(settings.check_components());
        let export = self.export().map_err(|fault| faults.push(fault));
        let cluster = settings.cluster().map_err(|fault| faults.push(fault));
        match (access, certificate, export, cluster) {
            (Ok(access), Ok(certificate), Ok(export), Ok(cluster)) if faults.is_empty() => {
                let keys = ["amqp.address", "mqtt.address", "http.address"].into_iter();
                let mut needed: Vec<_> = keys.filter(|key| self.is_set(key)).collect();
                // The TLS address is a part of the MQTT listener.
                needed.extend(settings.mqtt_tls_address.is_some().then_some("mqtt.address"));
                Ok(Prepared {
                    access,
                    issuers,
                    certificate,
                    needed,
                    export,
                    cluster,
                    without_users,
                })
            }
            _ => Err(Faults(faults)),
        }
    }

    /// Returns an error for each option that needs a user, unless the configuration has one.
    pub(crate) fn faults_without_users(&self) -> Vec<Fault> {
        let settings = &self.settings;
        if !settings.is_open() {
            return Vec::new();
        }
        let hash_file = settings.admin_hash_file.as_deref().map(missing_hash_file);
        let anonymous = settings.anonymous.faults_without_users();
        hash_file.into_iter().chain(self.exposed()).chain(anonymous).collect()
    }

    /// Fails if a reload needs users that the broker lacks, or has a new empty reference.
    pub(crate) fn check_reload(&self, in_force: &Self, has_users: bool) -> Result<(), Faults> {
        let mut faults = if has_users { Vec::new() } else { self.faults_without_users() };
        let known: HashSet<_> = in_force.empty_references().iter().map(Fault::to_string).collect();
        let empty = self.empty_references().into_iter();
        faults.extend(empty.filter(|it| !known.contains(&it.to_string())));
        if faults.is_empty() { Ok(()) } else { Err(Faults(faults)) }
    }

    /// Returns each address with the key that determines it and that key's value.
    fn listeners(&self) -> impl Iterator<Item = (&'static str, String, &Address)> {
        let mut has_listen = false;
        self.settings.addresses().filter_map(move |(key, address)| {
            if *self.origin(key) != Origin::Listen {
                return Some((key, address.to_string(), address));
            }
            // These differ only in their ports, so one of them represents all.
            let is_first = !std::mem::replace(&mut has_listen, true);
            is_first.then(|| ("listen", self.settings.listen.clone(), address))
        })
    }

    /// Returns an error for each option that makes the broker reachable from other hosts.
    fn exposed(&self) -> impl Iterator<Item = Fault> {
        let listeners = self.listeners();
        let exposed = listeners.filter(|(_, _, it)| !it.all().all(|it| it.ip().is_loopback()));
        exposed.map(|(key, address, _)| Fault::Exposed { key, address })
    }

    fn export(&self) -> Result<Option<(Collector, OtlpOptions)>, Fault> {
        let settings = &self.settings;
        if settings.otel_endpoint.is_empty() {
            return Ok(None);
        }
        let headers = pairs("otel.headers", &settings.otel_headers)?;
        let mut options = settings.otel.clone();
        // The instance ID keeps the metrics of several brokers apart.
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let instance = format!("{host}:{}", settings.native_address.first.port());
        options.attributes = vec![("service.instance.id".to_owned(), instance)];
        options.attributes.extend(pairs("otel.attributes", &settings.otel_attributes)?);
        Ok(Some((Collector::new(&settings.otel_endpoint, &headers)?, options)))
    }

    /// Checks the data directory and the addresses without opening them.
    pub(crate) fn check_resources(&self) -> Result<(), Faults> {
        let mut faults = Vec::new();
        let mut unusable = |key, what: String, reason| {
            faults.push(Fault::Unusable { key, what, reason });
        };
        let data = &self.settings.data;
        if self.settings.storage_url().is_none()
            && let Err(reason) = check_data_directory(data)
        {
            unusable("data", data.display().to_string(), reason);
        }
        // A UDP port does not conflict with a broker that is running with this configuration.
        for (key, _, address) in self.listeners() {
            let address = address.first.ip();
            if let Err(reason) = UdpSocket::bind((address, 0)) {
                unusable(key, address.to_string(), reason);
            }
        }
        if faults.is_empty() { Ok(()) } else { Err(Faults(faults)) }
    }
}

/// Splits a list of `NAME=VALUE`, and decodes the values as OpenTelemetry specifies.
fn pairs(key: &'static str, list: &[String]) -> Result<Vec<(String, String)>, Fault> {
    let pairs = list.iter().map(|pair| {
        let (name, value) = pair.split_once('=').filter(|(name, _)| !name.is_empty())?;
        Some((name.trim().to_owned(), percent_decoded(value.trim())))
    });
    pairs
        .collect::<Option<_>>()
        .ok_or(Fault::invalid(key, "each entry must have the form NAME=VALUE"))
}

/// Returns the value unchanged if it is not validly encoded, so that `100%` keeps its meaning.
fn percent_decoded(value: &str) -> String {
    let mut bytes = Vec::new();
    let decoded = courant_wire::unescape_into(value.as_bytes(), &mut bytes).ok();
    decoded.and_then(|()| String::from_utf8(bytes).ok()).unwrap_or_else(|| value.to_owned())
}

/// Fails if the directory can be neither written to nor created.
fn check_data_directory(path: &Path) -> std::io::Result<()> {
    let there = path.ancestors().find(|directory| directory.exists()).unwrap_or(Path::new("."));
    if !there.is_dir() {
        return Err(std::io::ErrorKind::NotADirectory.into());
    }
    let all = Permission::READ_OK | Permission::WRITE_OK | Permission::EXEC_OK;
    Ok(access(there, all)?)
}
