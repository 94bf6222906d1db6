//! Turns the verified claims of a token into a user name and roles.

use super::JwtOptions;
use super::keys::Key;
use crate::amqp::permission::{self, Permission};
use crate::clock;
use courant::access::Claims;
use courant_wire::admin::Role;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::sync::{Arc, Weak};

pub(super) const EXPIRED: &str = "it has expired";

/// Returns the strings of a claim, which is a list or a string with spaces.
fn words(claim: &Value) -> impl Iterator<Item = &str> + Clone {
    let list = claim.as_array().into_iter().flatten().filter_map(Value::as_str);
    list.chain(claim.as_str().unwrap_or_default().split_whitespace())
}

pub(super) fn read(
    options: &JwtOptions,
    claims: &Value,
    key: &Arc<Key>,
) -> Result<Claims, &'static str> {
    // The library's leeway is meant only for `nbf`.
    let expires =
        claims["exp"].as_f64().and_then(|it| std::time::Duration::try_from_secs_f64(it).ok());
    let expires_ms = expires.and_then(|it| u64::try_from(it.as_millis()).ok());
    let expires_ms = expires_ms.filter(|it| *it > clock::wall_ms()).ok_or(EXPIRED)?;
    let name =
        claims[options.user_claim.as_deref().unwrap_or("sub")].as_str().filter(|it| !it.is_empty());
    let user = name.map(|it| format!("{}{it}", options.user_prefix));
    let user = user.filter(|it| courant::Name::check(it.as_bytes()).is_ok());
    let user = user.ok_or("its user_claim is missing, or is not a valid user name")?;
    let values = claims.pointer(options.roles_claim.as_deref().unwrap_or("/roles"));
    let values = values.into_iter().flat_map(words).chain(["*"]);
    let mut roles: Vec<_> =
        values.filter_map(|it| options.roles.get(it)).flatten().cloned().collect();
    let scopes = words(&claims["scope"]).filter(|_| options.rabbitmq_scopes);
    let scopes = scopes
        .filter_map(|it| it.strip_prefix(&options.audience)?.strip_prefix('.')?.split_once(':'));
    let tags = scopes.clone().filter(|(kind, _)| *kind == "tag");
    let tags = tags.filter_map(|(_, tag)| permission::TAGS.iter().find(|it| it.0 == tag));
    roles.extend(tags.map(|it| it.1.to_owned()));
    roles.sort();
    roles.dedup();
    let scopes = scopes.filter_map(role_of_scope).collect();
    Ok(Claims { user, roles, scopes, expires_ms, key: Arc::downgrade(key) as Weak<Key> })
}

/// Converts `RabbitMQ`'s scope `KIND:VHOST/PATTERN`. One that limits routing keys grants nothing.
fn role_of_scope((kind, scope): (&str, &str)) -> Option<Role> {
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (vhost, pattern) = scope.split_once('/')?;
    let pattern =
        Some(pattern.strip_suffix("/*").unwrap_or(pattern)).filter(|it| !it.contains('/'))?;
    let parts: Vec<_> =
        pattern.split('*').map(|it| fancy_regex::escape(&decode(it)).into_owned()).collect();
    let of =
        |wanted| if kind == wanted { format!("^{}$", parts.join(".*")) } else { String::new() };
    let (configure, write, read) = (of("configure"), of("write"), of("read"));
    let permission =
        Permission { user: String::new(), vhost: decode(vhost), configure, write, read };
    let mut role = permission::role(&permission, &[], &mut Vec::new());
    role.namespace.take_if(|_| vhost == "*");
    Some(role)
}
