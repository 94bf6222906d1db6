//! The listener of an imported broker that had no logins.

use courant::access::Networks;

use crate::import::output::quoted;

const ANONYMOUS_USER: &str = r##"
# Clients without credentials act as this user. Limit its role to what they need.
# The dashboard and the other listeners need a login. To define one, start the broker with
# COURANT_ADMIN_USER and COURANT_ADMIN_PASSWORD, and log in with COURANT_USER and COURANT_PASSWORD.
[[users]]
name = "anonymous"
roles = ["anonymous"]

[[roles]]
name = "anonymous"
namespace = "/"
publish = ["#"]
consume = ["#"]
configure = ["#"]
inspect = ["#"]
"##;

/// The networks whose clients need no credentials. Without any, the listener stays on loopback.
#[derive(Debug, Default)]
pub(crate) struct AnonymousNetworks(Vec<String>);

impl AnonymousNetworks {
    pub(crate) fn new(anonymous: &[Networks]) -> Self {
        Self(anonymous.iter().flat_map(Networks::list).collect())
    }

    /// Returns the options of the listener's section. An empty `host` means all addresses.
    pub(super) fn options(&self, host: &str, port: &str) -> String {
        if self.0.is_empty() {
            let host = if host.starts_with("127.") || matches!(host, "::1" | "[::1]") {
                host
            } else {
                "127.0.0.1"
            };
            return format!(
                "# To accept remote clients, define a user and change this address, or import the\n\
                 # file again with --anonymous NETWORK.\naddress = {}\n",
                quoted(&joined(host, port))
            );
        }
        let all = if self.0.iter().any(|it| it.contains(':')) { "::" } else { "0.0.0.0" };
        format!(
            "# Anonymous HTTP clients that use a host name also need it in http.hosts.\n\
             address = {}\nanonymous_user = \"anonymous\"\nanonymous_networks = {}\n",
            quoted(&joined(if host.is_empty() { all } else { host }, port)),
            quoted(&self.0.join(", "))
        )
    }

    /// Returns the user and the role that the options refer to.
    pub(super) fn users(&self) -> &'static str {
        if self.0.is_empty() { "" } else { ANONYMOUS_USER }
    }
}

/// Returns `HOST:PORT`, with an IPv6 address in brackets.
pub(super) fn joined(host: &str, port: &str) -> String {
    if host.contains(':') && !host.starts_with('[') && !host.contains("${") {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
