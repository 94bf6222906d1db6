//! The listener of an imported broker that had no logins.

use courant::access::Networks;

use crate::import::output::{literal, quoted};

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

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the host that the listener binds to. An empty `host` means all addresses.
    fn bound<'a>(&self, host: &'a str) -> &'a str {
        match host {
            _ if host.starts_with("127.") || matches!(host, "::1" | "[::1]") => host,
            _ if self.is_empty() => "127.0.0.1",
            "" if self.0.iter().any(|it| it.contains(':')) => "::",
            "" => "0.0.0.0",
            _ => host,
        }
    }

    /// Returns the address at which a command on the broker's host reaches the listener.
    pub(super) fn local_address(&self, host: &str, port: &str) -> String {
        match self.bound(host) {
            "127.0.0.1" | "0.0.0.0" | "::" | "[::]" => joined("localhost", port),
            host => joined(host, port),
        }
    }

    /// Returns the options of the listener's section. An empty `host` means all addresses.
    pub(super) fn options(&self, host: &str, port: &str) -> String {
        let address = quoted(&joined(self.bound(host), port));
        if self.is_empty() {
            return format!(
                "# To accept remote clients, define a user and change this address, or import the\n\
                 # file again with --anonymous NETWORK.\naddress = {address}\n"
            );
        }
        format!(
            "# Anonymous HTTP clients that use a host name also need it in http.hosts.\n\
             address = {address}\n{}",
            self.keys("anonymous")
        )
    }

    /// Returns the keys that admit the clients of these networks as `user`.
    pub(super) fn keys(&self, user: &str) -> String {
        let (user, networks) = (literal(user), quoted(&self.0.join(", ")));
        format!("anonymous_user = {user}\nanonymous_networks = {networks}\n")
    }

    /// Returns a comment with a command to run on the broker's host. With an anonymous user, local
    /// clients no longer have full access, so the command logs in.
    pub(super) fn instruction(&self, purpose: &str, command: &str) -> String {
        if self.is_empty() {
            return format!("# {purpose}, start the broker and run:\n#   {command}\n");
        }
        format!(
            "# {purpose}, export COURANT_ADMIN_USER and\n\
             # COURANT_ADMIN_PASSWORD with values of your choice, start the broker, and run:\n\
             #   COURANT_USER=\"$COURANT_ADMIN_USER\" \
             COURANT_PASSWORD=\"$COURANT_ADMIN_PASSWORD\" {command}\n"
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
