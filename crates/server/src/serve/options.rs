//! Turns the settings of SQL storage, push subscriptions and UDP into their components' options.

use std::path::Path;

use courant::SqlOptions;
use courant_protocols::push::{Allowlist, PushOptions};
use courant_protocols::udp::UdpOptions;
use courant_sql::Url;

use crate::config::{Fault, Settings};

impl Settings {
    /// Returns the URL of the database that stores the write-ahead log, if there is one.
    pub(crate) fn storage_url(&self) -> Option<&str> {
        Some(self.storage_url.as_str()).filter(|url| !url.is_empty())
    }

    /// Returns false if the store is certainly new. A database server is not asked.
    pub(crate) fn has_store(&self) -> bool {
        match self.storage_url() {
            Some(url) => Url::parse(url).is_ok_and(|it| it.sqlite_path().is_none_or(Path::exists)),
            None => crate::drill::has_manifest(&self.data),
        }
    }

    /// Names the data directory or the database, without credentials.
    pub(crate) fn store_name(&self) -> String {
        match self.storage_url() {
            Some(url) => Url::parse(url).map_or_default(|url| url.to_string()),
            None => self.data.display().to_string(),
        }
    }

    /// Returns the options of a store in a database.
    pub(crate) fn sql(&self) -> SqlOptions {
        let mut options = SqlOptions::default();
        options.migrate = self.storage_migrate;
        options.standby = self.storage_standby;
        options.outage_max = self.storage_outage_max;
        options
    }

    /// Returns the options of push subscriptions, without those that depend on the listeners.
    pub(crate) fn push(&self) -> Result<PushOptions, Fault> {
        let allow = Allowlist::parse(&self.push.allow);
        let mut options = PushOptions::new(allow.map_err(|it| Fault::invalid("push.allow", it))?);
        options.ca_file.clone_from(&self.push.ca_file);
        Ok(options)
    }

    /// Returns the options of the UDP listener, unless it is off.
    pub(crate) fn udp(&self) -> Result<Option<UdpOptions>, Fault> {
        let Some(address) = self.udp.address else { return Ok(None) };
        let mut options = UdpOptions::new(address);
        let from = self.udp.from.join(",").parse();
        options.from = from.map_err(|error| Fault::invalid("udp.from", error))?;
        options.user = Some(self.udp.user.clone()).filter(|user| !user.is_empty());
        options.namespace.clone_from(&self.udp.namespace);
        options.rate = self.udp.rate;
        if self.access.users.is_empty() && !address.ip().is_loopback() {
            if self.has_store() {
                let reason = "can use only loopback addresses, unless udp.user is in [[users]]";
                return Err(Fault::invalid("udp.address", reason));
            }
            return Err(Fault::Exposed { key: "udp.address", address: address.to_string() });
        }
        self.check_user("udp.user", options.user.as_deref())?;
        Ok(Some(options))
    }

    /// Returns the errors in these settings.
    pub(crate) fn check_components(&self) -> Vec<Fault> {
        let users = self.outboxes.iter().enumerate().map(|(index, outbox)| {
            self.check_user(&format!("outboxes[{index}].user"), outbox.user.as_deref())
        });
        let outboxes = crate::sql::check(&self.outboxes);
        let outboxes = outboxes.map_err(|error| Fault::invalid("outboxes", format!("{error:#}")));
        let push = self.push().and_then(|options| {
            options.check().map_err(|error| Fault::invalid("push.ca_file", error))
        });
        let checks = [self.check_storage(), push, self.udp().map(drop), outboxes];
        checks.into_iter().chain(users).filter_map(Result::err).collect()
    }

    fn check_storage(&self) -> Result<(), Fault> {
        match self.storage_url() {
            Some(_) if !self.cluster_peers.is_empty() => Err(Fault::invalid(
                "storage.url",
                "cannot be used with cluster.peers, because each node stores its data in a \
                 directory. For failover with a database, use storage.standby",
            )),
            Some(url) => Url::parse(url).map(drop).map_err(|it| Fault::invalid("storage.url", it)),
            None if self.storage_standby => {
                Err(Fault::invalid("storage.standby", "requires storage.url"))
            }
            None => Ok(()),
        }
    }

    /// Checks the user of a component that publishes without a login.
    fn check_user(&self, key: &str, user: Option<&str>) -> Result<(), Fault> {
        let users = &self.access.users;
        match user {
            None if self.is_open() => Ok(()),
            None => Err(Fault::invalid(
                key,
                "must name the user whose permissions apply, because the broker has users",
            )),
            Some(name) if users.iter().any(|user| user.name == name) => Ok(()),
            Some(name) => Err(Fault::invalid(
                key,
                format!("there is no user {name:?} in [[users]], and a stored one cannot be used"),
            )),
        }
    }
}
