//! Converts the permissions and password hashes of `RabbitMQ`, for its API and for the importer.

mod pattern;

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use courant::Pattern;
use courant_wire::admin as model;
use serde::Deserialize;

use pattern::patterns;

pub use courant::access::tags::TAGS;

/// The size of the salt of a password hash.
const SALT_BYTES: usize = 4;

/// The name under which `RabbitMQ` checks permissions for the default exchange.
const DEFAULT_EXCHANGE: &str = "amq.default";
/// The exchange whose routing keys are Courant's topics.
const ALL_TOPICS: &str = "amq.topic";

/// The prefix of a pattern that is a regular expression.
const REGEX: &str = "$regex:";

/// The permissions of a user in one virtual host, as regular expressions.
#[derive(Debug, Deserialize)]
pub struct Permission {
    /// The user's name.
    pub user: String,
    /// The virtual host.
    #[serde(default)]
    pub vhost: String,
    pub(crate) configure: String,
    pub(crate) write: String,
    pub(crate) read: String,
}

/// The routing keys that a user may use with one topic exchange.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct TopicPermission {
    /// The user's name.
    pub user: String,
    /// The virtual host.
    pub vhost: String,
    /// The exchange.
    pub exchange: String,
    write: String,
    read: String,
}

/// Returns the name of the role for a permission. The `@` keeps it distinct from the built-in
/// roles.
pub fn role_name(user: &str, vhost: &str) -> String {
    format!("{user}@{vhost}")
}

/// Converts a password hash to Courant's format, if its algorithm is supported.
pub fn password_hash(base64: &str, algorithm: Option<&str>) -> Option<String> {
    let bits = match algorithm.unwrap_or_default() {
        "" | "rabbit_password_hashing_sha256" => 256,
        "rabbit_password_hashing_sha512" => 512,
        _ => return None,
    };
    let bytes = BASE64.decode(base64).ok().filter(|it| it.len() == SALT_BYTES + bits / 8)?;
    let mut hash = format!("rabbitmq-sha{bits}:");
    bytes.iter().try_for_each(|byte| write!(hash, "{byte:02x}")).ok().map(|()| hash)
}

impl Permission {
    /// Returns the first expression that is not supported, with the reason.
    pub(crate) fn unsupported(&self) -> Option<(&str, String)> {
        [&self.configure, &self.write, &self.read].into_iter().find_map(|regex| {
            let pattern = format!("{REGEX}{}", Pattern::regex_from_pcre(regex));
            Some((&**regex, Pattern::regex_error(&pattern).filter(|_| !regex.is_empty())?))
        })
    }
}

/// Returns the role for a permission, and adds its differences from `RabbitMQ` to `notes`.
pub fn role(
    permission: &Permission,
    topics: &[TopicPermission],
    notes: &mut Vec<String>,
) -> model::Role {
    let name = role_name(&permission.user, &permission.vhost);
    let mut role = Role { topics, permission, name: &name, notes };
    let (unwritable, unreadable) =
        (role.restricted(|it| &it.write), role.restricted(|it| &it.read));
    // The configure permission on an exchange also allows binding to it.
    let configure = role.convert("configure", &permission.configure, &unreadable);
    let exchanges = role.convert("write", &permission.write, &unwritable);
    let consume = role.convert("read", &permission.read, &unreadable);
    role.note_wider_access(&configure, &exchanges, &consume);

    let has_queues = exchanges.iter().any(|pattern| covers(pattern, DEFAULT_EXCHANGE));
    let publish = if has_queues && is_everything(&exchanges) {
        vec!["#".to_owned()]
    } else {
        let exchanges = exchanges.iter().filter(|pattern| *pattern != DEFAULT_EXCHANGE);
        let exchanges = exchanges.map(|pattern| format!("$exchange:{pattern}"));
        exchanges.chain(has_queues.then(|| "$queue:#".to_owned())).collect()
    };
    let mut role = model::Role::default();
    (role.name, role.namespace) = (name, Some(permission.vhost.clone()));
    (role.configure, role.publish) = (configure, publish);
    (role.inspect, role.consume) = (consume.clone(), consume);
    role.rabbitmq =
        Some([&permission.configure, &permission.write, &permission.read].map(String::clone));
    role
}

struct Role<'a> {
    topics: &'a [TopicPermission],
    permission: &'a Permission,
    name: &'a str,
    notes: &'a mut Vec<String>,
}

impl<'a> Role<'a> {
    /// Returns the exchanges on which a topic permission limits the user's routing keys.
    fn restricted(&self, keys: fn(&TopicPermission) -> &String) -> Vec<&'a str> {
        let Permission { user, vhost, .. } = self.permission;
        let own = self.topics.iter().filter(|it| it.user == *user && it.vhost == *vhost);
        let own = own.filter(|it| !patterns(keys(it)).is_some_and(|it| is_everything(&it)));
        own.map(|it| it.exchange.as_str()).collect()
    }

    /// Returns the patterns for one regular expression, without the `restricted` exchanges.
    fn convert(&mut self, what: &str, regex: &str, restricted: &[&str]) -> Vec<String> {
        if regex.is_empty() {
            return Vec::new();
        }
        let (role, expression) = (self.name, courant::Pattern::regex_from_pcre(regex));
        let exact = format!("{REGEX}{expression}");
        if let Some(error) = Pattern::regex_error(&exact) {
            self.notes.push(format!(
                "role {role}: the {what} permission '{regex}' grants nothing, because it is not a \
                 supported regular expression ({error}). Add patterns to the role"
            ));
            return Vec::new();
        }
        let withheld: Vec<_> = restricted.iter().copied().filter(|it| covers(&exact, it)).collect();
        if withheld.is_empty() {
            // A pattern with a leading wildcard does not grant `amq.topic`.
            let differs = |it: &String| it.starts_with("#.") && covers(it, ALL_TOPICS);
            let simple = patterns(regex).filter(|all| !all.iter().any(differs));
            return simple.unwrap_or_else(|| vec![exact]);
        }
        self.notes.push(format!(
            "role {role}: topic permissions are not supported, so the {what} permission omits \
             exchange {}",
            withheld.join(", ")
        ));
        let names: Vec<_> = withheld.into_iter().map(fancy_regex::escape).collect();
        vec![format!("{REGEX}^(?!(?:{})$).*?(?:{expression})", names.join("|"))]
    }

    /// Reports where Courant derives more from the same patterns than `RabbitMQ` does.
    fn note_wider_access(&mut self, configure: &[String], write: &[String], read: &[String]) {
        let role = self.name;
        let is_within = |wider: &[String]| {
            is_everything(wider)
                || configure.iter().all(|it| it.starts_with(REGEX) || wider.contains(it))
        };
        if !is_within(read) || !is_within(write) {
            self.notes.push(format!(
                "role {role}: can bind and dead-letter to everything that it may configure, for \
                 which RabbitMQ also requires the read and write permissions"
            ));
        }
        let is_partial = |patterns: &[String]| {
            patterns.iter().any(|it| it != DEFAULT_EXCHANGE && !it.starts_with(REGEX))
                && !patterns.iter().any(|pattern| covers(pattern, ALL_TOPICS))
        };
        if is_partial(write) || is_partial(read) {
            self.notes.push(format!(
                "role {role}: can also use {ALL_TOPICS} with routing keys that match its patterns, \
                 because those keys are topic names"
            ));
        }
    }
}

fn is_everything(patterns: &[String]) -> bool {
    patterns.iter().any(|pattern| pattern == "#")
}

fn covers(pattern: &str, name: &str) -> bool {
    Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(name))
}
