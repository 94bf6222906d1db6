//! Users and permissions as a part of the configuration.

use std::fmt::Write as _;

use fancy_regex::Regex;

use crate::import::rabbitmq::definitions::{Definitions, Permission, User};
use crate::import::rabbitmq::pattern::patterns;

/// `RabbitMQ`'s name for the only hash that goes on.
const SHA256: &str = "rabbit_password_hashing_sha256";
/// Salt and hash.
const HASH_BYTES: usize = 4 + 32;

/// The configuration, and what it lacks.
pub(crate) fn configuration(definitions: &Definitions) -> (String, Vec<String>) {
    let (mut text, mut without) = (String::new(), Vec::new());
    let mut roles = String::new();
    for permission in &definitions.permissions {
        role(permission, &mut roles, &mut without);
    }
    for user in &definitions.users {
        let own = definitions.permissions.iter().filter(|permission| permission.user == user.name);
        let own: Vec<_> = own.map(|permission| quoted(&name_of(permission))).collect();
        let hash = hash_of(user);
        // What is incomplete would keep the broker from starting.
        let mark = if hash.is_some() && !own.is_empty() { "" } else { "# " };
        let hash = hash.unwrap_or_else(|| {
            without.push(format!(
                "the password of user {}: make a hash with 'courant user hash'",
                user.name
            ));
            "…".to_owned()
        });
        if own.is_empty() {
            without.push(format!("user {}: it may do nothing in any virtual host", user.name));
        }
        let (name, own) = (quoted(&user.name), own.join(", "));
        for line in
            ["[[users]]", &format!("name = {name}"), &format!("password_hash = {}", quoted(&hash))]
        {
            let _ = writeln!(text, "{mark}{line}");
        }
        let _ = writeln!(text, "{mark}roles = [{own}]\n");
    }
    let tagged = definitions.users.iter().filter(|user| is_tagged(user));
    for user in tagged {
        without.push(format!("the tags of user {}: roles say what somebody may do", user.name));
    }
    if !definitions.topic_permissions.is_empty() {
        let note = "topic permissions: they are not enforced, so a user who may use a topic \
                    exchange may use it with any routing key";
        without.push(note.to_owned());
    }
    text.push_str(&roles);
    (text, without)
}

fn is_tagged(user: &User) -> bool {
    match &user.tags {
        serde_json::Value::Array(tags) => !tags.is_empty(),
        serde_json::Value::String(tags) => !tags.is_empty(),
        _ => false,
    }
}

fn name_of(permission: &Permission) -> String {
    format!("{}@{}", permission.user, permission.vhost)
}

fn role(permission: &Permission, out: &mut String, without: &mut Vec<String>) {
    let name = name_of(permission);
    let mut list = |what: &str, regex: &str| {
        let found = patterns(regex).unwrap_or_else(|| {
            without.push(format!("'{regex}', to {what}, in role {name}: write patterns instead"));
            Vec::new()
        });
        let found: Vec<_> = found.iter().map(|pattern| quoted(pattern)).collect();
        found.join(", ")
    };
    let configure = list("configure", &permission.configure);
    let publish = list("publish", &permission.write);
    let consume = list("consume", &permission.read);
    without.extend(default_exchange_note(&name, &permission.write));
    let _ = writeln!(
        out,
        "[[roles]]\nname = {}\nnamespace = {}\nconfigure = [{configure}]\npublish = [{publish}]\n\
         consume = [{consume}]\ninspect = [{consume}]\n",
        quoted(&name),
        quoted(&permission.vhost),
    );
}

/// `RabbitMQ` permits publishing to a queue by name with `amq.default`, and Courant by the queue's
/// own name. Returns the difference that this makes for a role.
fn default_exchange_note(role: &str, write: &str) -> Option<String> {
    let granted = patterns(write)?;
    if granted.is_empty() || granted.iter().any(|pattern| pattern == "#") {
        return None;
    }
    Some(if Regex::new(write).ok()?.is_match("amq.default").ok()? {
        format!(
            "amq.default in role {role}: the role cannot publish through the default exchange \
             until you add the names of those queues to its publish patterns"
        )
    } else {
        format!(
            "role {role} can also publish directly to queues that match '{write}', which RabbitMQ \
             denies without amq.default"
        )
    })
}

/// A text in TOML.
fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// The hash as the configuration takes it.
fn hash_of(user: &User) -> Option<String> {
    if let Some(password) = user.password.as_deref().filter(|it| !it.is_empty()) {
        return courant::access::hash_password(password).ok();
    }
    if ![SHA256, ""].contains(&user.hashing_algorithm.as_deref().unwrap_or_default()) {
        return None;
    }
    let bytes = crate::base64::decode(user.password_hash.as_deref()?.as_bytes())?;
    let mut hash = "rabbitmq-sha256:".to_owned();
    for byte in &bytes {
        let _ = write!(hash, "{byte:02x}");
    }
    (bytes.len() == HASH_BYTES).then_some(hash)
}
