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

fn is_same(one: Option<&Listener>, other: &Listener) -> bool {
    one.is_some_and(|one| std::ptr::eq(one, other))
}

/// The listeners that are imported.
#[derive(Debug)]
pub(super) struct Selection<'a> {
    all: &'a [Listener],
    mqtt: Option<&'a Listener>,
    /// The TLS listener that accompanies a plaintext one.
    pub(super) tls: Option<&'a Listener>,
    websocket: Option<&'a Listener>,
}

impl<'a> Selection<'a> {
    /// Selects one listener for each protocol, and reports the others.
    pub(super) fn new(all: &'a [Listener], report: &mut Report) -> Self {
        let of = |protocol: &'static str| {
            all.iter().filter(move |it| it.protocol.as_deref().unwrap_or("mqtt") == protocol)
        };
        let preferred = |it: &&Listener| !it.is_public();
        let (mut mqtt, mut tls) = (of("mqtt").min_by_key(preferred), None);
        let websocket = of("websockets").min_by_key(preferred);
        // A public WebSocket listener with TLS is worth more than a local plaintext one.
        let has_wss = websocket.is_some_and(|it| it.is_public() && it.has_tls());
        let plain = of("mqtt").filter(|it| !it.has_tls()).min_by_key(preferred);
        let main = plain.filter(|it| it.is_public() || !has_wss).or(mqtt);
        let secure = of("mqtt").filter(|it| it.has_tls() && !is_same(main, it));
        if let (Some(main), Some(secure)) = (main, secure.min_by_key(preferred)) {
            if !secure.checks_more_than(main) && secure.restrictions.is_empty() {
                (mqtt, tls) = (Some(main), Some(secure));
            } else if secure.is_public() && (main.port, secure.port) == (Some(1883), Some(8883)) {
                mqtt = Some(secure);
            }
        }
        let selected = [mqtt, tls, websocket];
        for other in all {
            if !selected.into_iter().any(|it| is_same(it, other)) {
                let consequence = "not imported, because Courant has one address each for MQTT, \
                                   TLS and WebSocket, with the same access rules. \
                                   Point its clients at those";
                report.warn(&other.name(), consequence);
            }
        }
        Self { all, mqtt, tls, websocket }
    }

    /// Returns the listener whose users and TLS requirements are imported.
    pub(super) fn main(&self) -> Option<&'a Listener> {
        let selected = || self.mqtt.into_iter().chain(self.websocket);
        let has_public_tls = self.tls.is_some_and(Listener::is_public);
        selected().find(|it| has_public_tls || it.is_public()).or_else(|| selected().next())
    }

    /// Returns the listener whose CA for client certificates is imported.
    pub(super) fn verifier(&self) -> Option<&'a Listener> {
        let main = self.main()?;
        let is_compatible =
            |it: &&Listener| it.is_identity && it.rules == main.rules && it.restrictions.is_empty();
        let mut candidates = std::iter::once(main).chain(self.all.iter().filter(is_compatible));
        candidates.find(|it| it.needs_certificate && it.has_tls())
    }

    /// Appends the addresses of the `[mqtt]` section, and the `[http]` section. `anonymous` has the
    /// keys for clients without credentials, which a listener with stricter rules does not get.
    pub(super) fn write(
        &self,
        has_users: bool,
        anonymous: &str,
        text: &mut String,
        report: &mut Report,
    ) {
        let Some(main) = self.main() else { return text.push_str(anonymous) };
        let keys = ["address", "tls_address", "\n[http]\naddress"];
        for (key, listener) in keys.into_iter().zip([self.mqtt, self.tls, self.websocket]) {
            let Some(listener) = listener else { continue };
            let name = listener.name();
            let obstacle = if !listener.restrictions.is_empty() {
                let lines = listener.restrictions.join(" and ");
                let hint = if lines.contains("proxy_protocol") { PROXY_HINT } else { "" };
                Some(format!("Courant cannot enforce {lines}{hint}"))
            } else if listener.needs_certificate && !listener.has_tls() {
                Some("it requires client certificates, but has no certificate of its own".into())
            } else if listener.checks_more_than(main)
                || listener.is_stricter_than(main) && !is_same(self.tls, listener)
            {
                Some(format!("it would get the access rules of {}", main.address()))
            } else if !has_users && listener.is_public() {
                let obstacle = "remote clients must log in, and there are no users. To admit \
                    devices without credentials, import the file with --anonymous NETWORK, which \
                    sets mqtt.anonymous_user";
                Some(obstacle.to_owned())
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
            let _ = writeln!(text, "{key} = {}", literal(&address));
            if !anonymous.is_empty() && !is_same(self.tls, listener) {
                // The TLS address shares the section of the plaintext one.
                let tls = self.tls.filter(|_| is_same(self.mqtt, listener));
                let is_stricter = |it: &&Listener| {
                    it.checks_more_than(main)
                        || it.allows_anonymous != Some(true) && main.allows_anonymous == Some(true)
                };
                if let Some(stricter) = std::iter::once(listener).chain(tls).find(is_stricter) {
                    let other = stricter.address();
                    let cause = format!("admits no anonymous clients, which {other} would deny");
                    report.warn(&name, &cause);
                } else {
                    text.push_str(anonymous);
                }
            }
            if main.has_tls() && main.is_stricter_than(listener) {
                report.warn(&name, &format!("now has the TLS requirements of {}", main.address()));
            }
            if is_same(self.websocket, listener) {
                let consequence = format!(
                    "{address} also serves the whole HTTP API and the dashboard. WebSocket \
                     clients connect to /mqtt"
                );
                report.warn(&name, &consequence);
            }
        }
    }
}
