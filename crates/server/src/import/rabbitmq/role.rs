//! Converts a user's permissions in one virtual host to a role.
//!
//! Where name patterns cannot express a permission, the role lists the permitted queues and
//! exchanges of the file by name. It then grants less for names that are declared later.

use std::collections::BTreeSet;

use courant::Pattern;
use fancy_regex::Regex;

use super::definitions::{BUILT_IN_EXCHANGES, Definitions, Permission, TopicPermission};
use super::pattern::{has_wildcard_dot, is_literal, patterns};
use crate::import::output::{list, literal};

/// The name under which `RabbitMQ` checks permissions for the default exchange.
const DEFAULT_EXCHANGE: &str = "amq.default";
/// The exchange whose routing keys are Courant's topics.
const ALL_TOPICS: &str = "amq.topic";

/// Returns the name of the role for a permission. The `@` keeps it distinct from the built-in
/// roles.
pub(super) fn name_of(permission: &Permission) -> String {
    format!("{}@{}", permission.user, permission.vhost)
}

/// Returns the role as TOML, and adds its differences from `RabbitMQ` to `notes`.
pub(super) fn role(
    definitions: &Definitions,
    permission: &Permission,
    notes: &mut Vec<String>,
) -> String {
    let name = name_of(permission);
    let mut role = Role { definitions, permission, name: &name, notes };
    let (unwritable, unreadable) =
        (role.restricted(|it| &it.write), role.restricted(|it| &it.read));
    // The configure permission on an exchange also allows binding to it.
    let configure = role.convert("configure", &permission.configure, &unreadable);
    let exchanges = role.convert("write", &permission.write, &unwritable);
    let consume = role.convert("read", &permission.read, &unreadable);
    role.note_wider_access(&configure, &exchanges, &consume);

    let has_queues = matches(compile(&permission.write).as_ref(), DEFAULT_EXCHANGE);
    let publish = if has_queues && is_everything(&exchanges) {
        vec!["#".to_owned()]
    } else {
        let exchanges = exchanges.iter().filter(|pattern| *pattern != DEFAULT_EXCHANGE);
        let exchanges = exchanges.map(|pattern| format!("$exchange:{pattern}"));
        exchanges.chain(has_queues.then(|| "$queue:#".to_owned())).collect()
    };
    format!(
        "[[roles]]\nname = {}\nnamespace = {}\nconfigure = {}\npublish = {}\n\
         consume = {consume}\ninspect = {consume}\n\n",
        literal(&name),
        literal(&permission.vhost),
        list(&configure),
        list(&publish),
        consume = list(&consume),
    )
}

struct Role<'a> {
    definitions: &'a Definitions,
    permission: &'a Permission,
    name: &'a str,
    notes: &'a mut Vec<String>,
}

impl<'a> Role<'a> {
    /// Returns the exchanges on which a topic permission limits the user's routing keys.
    fn restricted(&self, keys: fn(&TopicPermission) -> &String) -> Vec<&'a str> {
        let Permission { user, vhost, .. } = self.permission;
        let own = self.definitions.topic_permissions.iter();
        let own = own.filter(|it| it.user == *user && it.vhost == *vhost);
        let own = own.filter(|it| !patterns(keys(it)).is_some_and(|it| is_everything(&it)));
        own.map(|it| it.exchange.as_str()).collect()
    }

    /// Returns the patterns for one regular expression, without the `restricted` exchanges.
    fn convert(&mut self, what: &str, regex: &str, restricted: &[&str]) -> Vec<String> {
        let role = self.name;
        let mut granted = patterns(regex).unwrap_or_default();
        let is_inexact = patterns(regex).is_none() || has_wildcard_dot(regex);
        if is_inexact {
            self.notes.push(format!(
                "role {role}: patterns cannot express the {what} permission '{regex}' exactly. \
                 The role covers the matching names in this file, but may miss later ones"
            ));
        }
        let compiled = compile(regex);
        let is_permitted = |name: &&str| matches(compiled.as_ref(), name);
        let withheld: Vec<_> = restricted.iter().copied().filter(is_permitted).collect();
        if !withheld.is_empty() {
            granted.retain(|pattern| !withheld.iter().any(|name| covers(pattern, name)));
            self.notes.push(format!(
                "role {role}: topic permissions are not supported, so the {what} permission \
                 omits exchange {} and lists the other names in this file instead",
                withheld.join(", ")
            ));
        }
        if is_inexact || !withheld.is_empty() {
            let names = self.names(what != "write").into_iter().filter(is_permitted);
            let names = names.filter(|name| is_literal(name) && !withheld.contains(name));
            let missing = names.filter(|name| !granted.iter().any(|it| covers(it, name)));
            let missing: Vec<_> = missing.map(str::to_owned).collect();
            granted.extend(missing);
        }
        granted
    }

    /// Returns the names of the exchanges in the virtual host, and optionally of its queues.
    fn names(&self, with_queues: bool) -> BTreeSet<&'a str> {
        let Definitions { queues, exchanges, .. } = self.definitions;
        let queues = queues.iter().filter(|_| with_queues).map(|it| (&it.vhost, &it.name));
        let all = exchanges.iter().map(|it| (&it.vhost, &it.name)).chain(queues);
        let own = all.filter(|(vhost, _)| **vhost == self.permission.vhost);
        own.map(|(_, name)| name.as_str()).chain(BUILT_IN_EXCHANGES).collect()
    }

    /// Reports where Courant derives more from the same patterns than `RabbitMQ` does.
    fn note_wider_access(&mut self, configure: &[String], write: &[String], read: &[String]) {
        let role = self.name;
        let is_within = |wider: &[String]| {
            is_everything(wider) || configure.iter().all(|pattern| wider.contains(pattern))
        };
        if !is_within(read) || !is_within(write) {
            self.notes.push(format!(
                "role {role}: can bind and dead-letter to everything that it may configure, for \
                 which RabbitMQ also requires the read and write permissions"
            ));
        }
        let is_partial = |patterns: &[String]| {
            patterns.iter().any(|pattern| pattern != DEFAULT_EXCHANGE)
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

/// Returns `None` for an invalid expression, and for the empty one, which permits nothing.
fn compile(regex: &str) -> Option<Regex> {
    Regex::new(regex).ok().filter(|_| !regex.is_empty())
}

fn matches(regex: Option<&Regex>, name: &str) -> bool {
    regex.is_some_and(|regex| regex.is_match(name).unwrap_or(false))
}
