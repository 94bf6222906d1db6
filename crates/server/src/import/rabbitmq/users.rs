//! Converts users, permissions and limits to a part of the configuration.

use std::collections::{HashMap, HashSet};
use std::fmt::Write as _;

use courant::access::tags::TagsAndLimits;
use courant_protocols::amqp::permission::{TAGS, password_hash, role, role_name};

use super::definitions::{Definitions, User};
use super::limits;
use crate::import::output::{list, literal};

/// Returns the configuration, and its differences from `RabbitMQ`. If the users are to be stored,
/// they keep their tags, and the roles keep their expressions.
pub(crate) fn configuration(definitions: &Definitions, is_stored: bool) -> (String, Vec<String>) {
    let (mut text, mut notes) = (String::new(), Vec::new());
    let (closed, permissions): (Vec<_>, Vec<_>) =
        definitions.permissions.iter().partition(|it| limits::is_closed(definitions, &it.vhost));
    for permission in closed {
        let name = role_name(&permission.user, &permission.vhost);
        notes.push(format!(
            "role {name}: not imported, because its virtual host has max-connections 0"
        ));
    }
    let mut roles_by_user = HashMap::<_, Vec<_>>::new();
    for it in &permissions {
        roles_by_user.entry(&it.user).or_default().push(role_name(&it.user, &it.vhost));
    }
    for user in &definitions.users {
        let roles = roles_by_user.get(&user.name).cloned().unwrap_or_default();
        write_user(user, roles, is_stored, &mut text, &mut notes);
    }
    for permission in permissions {
        let role = role(permission, &definitions.topic_permissions, &mut notes);
        let _ = writeln!(
            text,
            "[[roles]]\nname = {}\nnamespace = {}\nconfigure = {}\npublish = {}\n\
             consume = {consume}\ninspect = {consume}\n",
            literal(&role.name),
            literal(&permission.vhost),
            list(&role.configure),
            list(&role.publish),
            consume = list(&role.consume),
        );
        text.extend(
            role.rabbitmq.filter(|_| is_stored).map(|it| format!("rabbitmq = {}\n", list(&it))),
        );
    }
    text.push_str(&limits::section(definitions, &mut notes));
    (text, notes)
}

/// Returns the users who have neither a permission nor a tag that grants a role.
pub(crate) fn without_roles(definitions: &Definitions) -> Vec<&str> {
    let open = definitions.permissions.iter();
    let open = open.filter(|it| !limits::is_closed(definitions, &it.vhost));
    let permitted: HashSet<_> = open.map(|it| &it.user).collect();
    let grants_role = |tag: &String| TAGS.iter().any(|it| it.0 == tag);
    let has_none =
        |it: &&User| !permitted.contains(&it.name) && !tags_of(it).iter().any(grants_role);
    definitions.users.iter().filter(has_none).map(|it| it.name.as_str()).collect()
}

/// Appends a user, as a comment if the entry is incomplete or unsafe.
fn write_user(
    user: &User,
    mut roles: Vec<String>,
    is_stored: bool,
    text: &mut String,
    notes: &mut Vec<String>,
) {
    let tags = tags_of(user);
    let granted = TAGS.iter().filter(|(tag, _)| is_stored && tags.iter().any(|it| it == tag));
    roles.extend(granted.map(|it| it.1.to_owned()));
    let (name, hash) = (&user.name, hash_of(user));
    let notes_before = notes.len();
    if hash.is_none() {
        notes.push(format!(
            "the password of user {name}: it is missing or uses an unsupported hash \
                            algorithm. Create a hash with `courant user hash`"
        ));
    }
    if roles.is_empty() {
        notes.push(format!("user {name}: has no permissions in any virtual host"));
    }
    if name == "guest" {
        notes.push(
            "user guest: RabbitMQ accepts it only from localhost by default, but Courant would \
             accept it from anywhere. It is left out unless you add it"
                .to_owned(),
        );
    }
    let mark = if notes.len() == notes_before { "" } else { "# " };
    let _ = writeln!(
        text,
        "{mark}[[users]]\n{mark}name = {}\n{mark}password_hash = {}\n{mark}roles = {}\n",
        literal(name),
        literal(hash.as_deref().unwrap_or("…")),
        list(&roles)
    );
    if is_stored {
        let limits = user.limits.as_object().into_iter().flatten();
        let limits = limits.filter_map(|(name, value)| Some((name.clone(), value.as_i64()?)));
        let tags = TagsAndLimits { tags: Some(tags), limits: limits.collect() }.into_stored();
        let _ = writeln!(text, "{mark}tags = {}", list(&tags));
    } else if !tags.is_empty() {
        notes.push(format!(
            "the tags of user {name}: only roles grant permissions. If the user \
                            needs access to all namespaces, add the built-in role admin or \
                            monitor"
        ));
    }
    if !is_stored && user.limits.as_object().is_some_and(|limits| !limits.is_empty()) {
        notes.push(format!(
            "the limits of user {name}: only --store imports them. \
             limits.sessions_per_user_max sets one limit for all users"
        ));
    }
}

fn tags_of(user: &User) -> Vec<String> {
    let list = user.tags.as_array().into_iter().flatten().filter_map(serde_json::Value::as_str);
    let all = list.chain(user.tags.as_str().unwrap_or_default().split(',')).map(str::trim);
    all.filter(|it| !it.is_empty()).map(str::to_owned).collect()
}

/// Returns the user's password hash in the format of the configuration.
fn hash_of(user: &User) -> Option<String> {
    if let Some(password) = user.password.as_deref().filter(|it| !it.is_empty()) {
        return courant::access::hash_password(password).ok();
    }
    password_hash(user.password_hash.as_deref()?, user.hashing_algorithm.as_deref())
}
