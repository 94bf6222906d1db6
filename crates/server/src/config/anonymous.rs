//! The options that admit clients without credentials.

use courant::access::{Anonymous, ListenerKind, Networks};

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
    /// Returns those that are turned on, each with its two keys.
    fn enabled(&self) -> impl Iterator<Item = (&AnonymousUser, ListenerKind, [&'static str; 2])> {
        let all = [
            (
                &self.native,
                ListenerKind::Native,
                ["native.anonymous_user", "native.anonymous_networks"],
            ),
            (&self.amqp, ListenerKind::Amqp, ["amqp.anonymous_user", "amqp.anonymous_networks"]),
            (&self.mqtt, ListenerKind::Mqtt, ["mqtt.anonymous_user", "mqtt.anonymous_networks"]),
            (&self.http, ListenerKind::Http, ["http.anonymous_user", "http.anonymous_networks"]),
        ];
        all.into_iter().filter(|(it, ..)| !it.user.is_empty())
    }

    pub(crate) fn rules(&self) -> Vec<Anonymous> {
        let rules = self.enabled().filter_map(|(it, listener, _)| {
            Some(Anonymous { listener, user: it.user.clone(), networks: it.networks()? })
        });
        rules.collect()
    }

    /// Returns one line for each listener that has an anonymous user.
    pub(crate) fn describe(&self) -> impl Iterator<Item = String> {
        self.rules().into_iter().map(|Anonymous { listener, user, networks }| {
            let list = networks.list().join(", ");
            let list = if list.is_empty() { "no network" } else { &list };
            format!("{} clients from {list} act as {user}", listener.name())
        })
    }

    /// Returns the first invalid key, with the reason.
    pub(super) fn conflict(&self, is_open: bool) -> Option<(&'static str, &'static str)> {
        self.enabled().find_map(|(it, _, [user, networks])| {
            if is_open {
                return Some((user, "must name a user, but the configuration defines none"));
            }
            let reason = "must list the IP addresses or networks to admit, such as 10.0.0.0/8";
            it.networks().is_none().then_some((networks, reason))
        })
    }
}
