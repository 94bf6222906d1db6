//! The options that admit clients without credentials.

use courant::access::{Anonymous, ListenerKind, Networks};

use super::fault::Fault;

/// The anonymous user of one listener. An empty name turns it off.
#[derive(Clone, Debug, Default)]
pub(crate) struct AnonymousUser {
    pub(super) user: String,
    pub(super) networks: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AnonymousUsers {
    pub(super) native: AnonymousUser,
    pub(super) amqp: AnonymousUser,
    pub(super) mqtt: AnonymousUser,
    pub(super) http: AnonymousUser,
}

impl AnonymousUser {
    /// Returns `None` if the list is invalid. An empty list admits nobody.
    fn networks(&self) -> Option<Networks> {
        self.networks.join(",").parse().ok()
    }
}

impl AnonymousUsers {
    /// Returns the listeners that have an anonymous user.
    fn enabled(&self) -> impl Iterator<Item = (&AnonymousUser, ListenerKind)> {
        let all = [
            (&self.native, ListenerKind::Native),
            (&self.amqp, ListenerKind::Amqp),
            (&self.mqtt, ListenerKind::Mqtt),
            (&self.http, ListenerKind::Http),
        ];
        all.into_iter().filter(|(it, _)| !it.user.is_empty())
    }

    pub(crate) fn rules(&self) -> Vec<Anonymous> {
        let rules = self.enabled().filter_map(|(it, listener)| {
            Some(Anonymous { listener, user: it.user.clone(), networks: it.networks()? })
        });
        rules.collect()
    }

    /// Returns one line for each listener that has an anonymous user.
    pub(crate) fn describe(&self) -> impl Iterator<Item = String> {
        self.rules().into_iter().map(|Anonymous { listener, user, networks }| {
            let list = networks.list().join(", ");
            let list = if list.is_empty() { "no network" } else { &list };
            format!("{} clients from {list} act as {user}", listener.as_str())
        })
    }

    /// Returns the error for the first listener whose networks are not valid.
    pub(super) fn conflict(&self) -> Option<Fault> {
        let (_, listener) = self.enabled().find(|(it, _)| it.networks().is_none())?;
        let reason = "must list the IP addresses or networks to admit, such as 10.0.0.0/8";
        Some(Fault::invalid(&format!("{}.anonymous_networks", listener.as_str()), reason))
    }

    /// Returns the errors that apply if the broker has no users.
    pub(crate) fn faults_without_users(&self) -> impl Iterator<Item = Fault> {
        let reason = "must name a user, but the broker has none. Define it in the configuration \
                      file, or set COURANT_ADMIN_USER and COURANT_ADMIN_PASSWORD and store it";
        self.enabled().map(move |(_, listener)| {
            Fault::invalid(&format!("{}.anonymous_user", listener.as_str()), reason)
        })
    }
}
