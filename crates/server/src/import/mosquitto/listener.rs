//! Selects the Mosquitto listeners that become Courant's MQTT and HTTP addresses.
//!
//! Courant has one address for each protocol, and one set of users and TLS requirements. It takes
//! them from one main listener. A listener that would lose a restriction is bound to loopback.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::Report;
use super::source::Rule;
use crate::import::output::literal;

const PROXY_HINT: &str =
    " (to accept the PROXY protocol, list the addresses of your load balancers in proxy.trusted)";

/// A listener of Mosquitto.
#[derive(Debug, Default)]
pub(super) struct Listener {
    /// The line that defines it.
    pub(super) place: String,
    pub(super) host: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) protocol: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
    pub(super) ca_file: Option<String>,
    pub(super) needs_certificate: bool,
    /// Whether a client's certificate replaces its user name and password.
    pub(super) is_identity: bool,
    pub(super) is_client_id_the_user: bool,
    pub(super) allows_anonymous: Option<bool>,
    pub(super) connections_max: Option<u64>,
    pub(super) rules: BTreeSet<Rule>,
    /// The names in `plugin_use`.
    pub(super) plugins: Vec<String>,
    /// The lines with restrictions that Courant cannot enforce.
    pub(super) restrictions: Vec<String>,
}

impl Listener {
    /// Adds the settings that apply to all listeners.
    pub(super) fn inherit(&mut self, global: &Self) {
        self.rules.extend(global.rules.iter().cloned());
        self.restrictions.extend(global.restrictions.iter().cloned());
        self.allows_anonymous = self.allows_anonymous.or(global.allows_anonymous);
        self.connections_max = self.connections_max.or(global.connections_max);
        self.is_client_id_the_user |= global.is_client_id_the_user;
    }

    pub(super) fn has_tls(&self) -> bool {
        self.certificate.is_some() && self.key.is_some()
    }

    /// Returns how the report refers to this listener.
    pub(super) fn name(&self) -> String {
        format!("{} {}", self.place, self.address())
    }

    fn address(&self) -> String {
        let host = self.host.as_deref().unwrap_or("0.0.0.0");
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        format!("{host}:{}", self.port.unwrap_or(1883))
    }

    fn is_public(&self) -> bool {
        let host = self.host.as_deref().unwrap_or_default();
        !(host == "localhost" || host == "::1" || host.starts_with("127."))
    }

    /// Returns true if this listener demands something from its clients that `other` does not.
    fn is_stricter_than(&self, other: &Self) -> bool {
        self.has_tls() && !other.has_tls() || self.checks_more_than(other)
    }

    /// Like [`Self::is_stricter_than`], but without regard to encryption.
    fn checks_more_than(&self, other: &Self) -> bool {
        self.needs_certificate && (!other.needs_certificate || self.ca_file != other.ca_file)
            || self.is_client_id_the_user && !other.is_client_id_the_user
            || self.rules != other.rules
    }
}

/// The listeners that are imported.
#[derive(Debug)]
pub(super) struct Selection<'a> {
    all: &'a [Listener],
    mqtt: Option<&'a Listener>,
    websocket: Option<&'a Listener>,
}

impl<'a> Selection<'a> {
    /// Selects one listener for each protocol, and reports the others.
    pub(super) fn new(all: &'a [Listener], report: &mut Report) -> Self {
        let of = |protocol: &'static str| {
            all.iter().filter(move |it| it.protocol.as_deref().unwrap_or("mqtt") == protocol)
        };
        let first = |name| of(name).find(|it| it.is_public()).or_else(|| of(name).next());
        let mut mqtt = first("mqtt");
        // With a certificate, port 1883 also opens port 8883, with the requirements of 1883.
        let mut companion = of("mqtt").find(|it| it.port == Some(8883) && it.has_tls());
        companion = companion.filter(|_| mqtt.is_some_and(|it| it.port == Some(1883)));
        if let (Some(plain), Some(secure)) = (mqtt, companion) {
            let is_weakened = secure.checks_more_than(plain) || !secure.restrictions.is_empty();
            if is_weakened && secure.is_public() {
                (mqtt, companion) = (Some(secure), None);
            } else if plain.host != secure.host {
                companion = None;
            } else if !plain.has_tls() {
                report.warn(&secure.name(), "like port 1883, it now also accepts plaintext");
            }
        }
        let websocket = first("websockets");
        let selected = [mqtt, companion, websocket];
        for other in all {
            if !selected.into_iter().flatten().any(|it| std::ptr::eq(it, other)) {
                let consequence = "not imported, because Courant has one MQTT and one WebSocket \
                                   address. Point its clients at those";
                report.warn(&other.name(), consequence);
            }
        }
        Self { all, mqtt, websocket }
    }

    /// Returns the listener whose users and TLS requirements are imported.
    pub(super) fn main(&self) -> Option<&'a Listener> {
        let selected = || self.mqtt.into_iter().chain(self.websocket);
        selected().find(|it| it.is_public()).or_else(|| selected().next())
    }

    /// Returns the listener whose CA for client certificates is imported.
    pub(super) fn verifier(&self) -> Option<&'a Listener> {
        let main = self.main()?;
        let is_compatible =
            |it: &&Listener| it.is_identity && it.rules == main.rules && it.restrictions.is_empty();
        let mut candidates = std::iter::once(main).chain(self.all.iter().filter(is_compatible));
        candidates.find(|it| it.needs_certificate && it.has_tls())
    }

    /// Appends the `[mqtt]` and `[http]` sections.
    pub(super) fn write(&self, has_users: bool, text: &mut String, report: &mut Report) {
        let Some(main) = self.main() else { return };
        for (section, listener) in [("mqtt", self.mqtt), ("http", self.websocket)] {
            let Some(listener) = listener else { continue };
            let name = listener.name();
            let obstacle = if !listener.restrictions.is_empty() {
                let lines = listener.restrictions.join(" and ");
                let hint = if lines.contains("proxy_protocol") { PROXY_HINT } else { "" };
                Some(format!("Courant cannot enforce {lines}{hint}"))
            } else if listener.needs_certificate && !listener.has_tls() {
                Some("it requires client certificates, but has no certificate of its own".into())
            } else if listener.is_stricter_than(main) {
                Some(format!("it would get the access rules of {}", main.address()))
            } else if !has_users && listener.is_public() {
                Some("remote clients must log in, and there are no users".to_owned())
            } else {
                None
            };
            let mut address = listener.address();
            if let Some(obstacle) = obstacle {
                if listener.is_public() {
                    address = format!("127.0.0.1:{}", listener.port.unwrap_or(1883));
                }
                report.warn(&name, &format!("listens only on {address}, because {obstacle}"));
            }
            let _ = write!(text, "\n[{section}]\naddress = {}\n", literal(&address));
            if main.has_tls() && main.is_stricter_than(listener) {
                report.warn(&name, &format!("now has the TLS requirements of {}", main.address()));
            }
            if section == "http" {
                let consequence = format!(
                    "{address} also serves the whole HTTP API and the dashboard. WebSocket \
                     clients connect to /mqtt"
                );
                report.warn(&name, &consequence);
            }
        }
    }
}
