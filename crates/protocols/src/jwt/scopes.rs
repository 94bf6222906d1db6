//! Converts the scopes of `RabbitMQ`'s OAuth 2.0 plugin to roles.
//!
//! A scope has the form `PREFIXtag:TAG` or `PREFIXPERMISSION:VHOST/NAME[/KEY]`. It is split before
//! its variables are replaced, so a claim's value is never a wildcard or a separator.

use super::JwtOptions;
use super::claims::{Ignored, SCOPE_CLAIMS, find, strings};
use crate::amqp::permission::{self, Permission};
use courant::{ALL_TOPICS, Grant, Name, Pattern};
use courant_wire::admin::Role;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::collections::BTreeSet;

/// The scopes in a requesting party token of Keycloak.
const AUTHORIZATION_CLAIM: &str = "authorization.permissions.scopes";
/// The claims in which Entra ID and Auth0 put scopes. They count only if they are configured.
const LIKELY_CLAIMS: [&str; 2] = ["roles", "permissions"];
const PERMISSIONS: [&str; 3] = ["configure", "write", "read"];
const MALFORMED: &str = "a scope must have the form configure|write|read:VHOST/NAME or tag:TAG";

/// Returns the permissions of a token's scopes, and adds the roles of its tags to `roles`.
pub(super) fn read(
    options: &JwtOptions,
    claims: &Value,
    roles: &mut Vec<String>,
    ignored: &mut Ignored,
) -> Vec<Role> {
    let mut names: Vec<_> = options.scopes_claim.iter().map(String::as_str).collect();
    names.extend(SCOPE_CLAIMS.into_iter().chain([AUTHORIZATION_CLAIM]));
    let scopes = collect(options, claims, &names, ignored);
    for scope in collect(options, claims, &LIKELY_CLAIMS, &mut Vec::new()).difference(&scopes) {
        let reason = "it is in the claim roles or permissions. Add that to scopes_claim";
        ignored.push(((*scope).to_owned(), reason));
    }
    let mut granted = Vec::new();
    for scope in scopes {
        let result = match scope.split_once(':') {
            // A JWT needs only permissions for the routes of these tags.
            Some(("tag", "management" | "policymaker")) => Ok(()),
            Some(("tag", tag)) => {
                let known = permission::TAGS.iter().find(|it| it.0 == tag);
                let reason = "only administrator, monitoring and impersonator have roles";
                known.map(|it| roles.push(it.1.to_owned())).ok_or(reason)
            }
            Some((kind, rest)) if PERMISSIONS.contains(&kind) => {
                role(kind, rest, claims).map(|it| granted.push(it))
            }
            _ => Err(MALFORMED),
        };
        ignored.extend(result.err().map(|reason| (scope.to_owned(), reason)));
    }
    granted
}

/// Returns the scopes in these claims that are meant for the broker, without their prefix.
fn collect<'a>(
    options: &JwtOptions,
    claims: &'a Value,
    names: &[&str],
    ignored: &mut Ignored,
) -> BTreeSet<&'a str> {
    let strip = |scope: &'a str| match &options.scope_prefix {
        Some(prefix) => scope.strip_prefix(prefix.as_str()).filter(|it| it.contains(':')),
        None => options
            .audience
            .iter()
            .find_map(|it| scope.strip_prefix(it.as_str())?.strip_prefix('.')),
    };
    let mut scopes = BTreeSet::new();
    for value in names.iter().flat_map(|it| find(claims, it)) {
        // An object has the scopes of each audience, without a prefix.
        let own = options.audience.iter().filter_map(|it| value.get(it));
        scopes.extend(own.flat_map(|it| strings(it, Some(" "))));
        for scope in strings(value, Some(" ")) {
            if let Some(own) = strip(scope) {
                scopes.insert(own);
            } else if [".configure:", ".write:", ".read:", ".tag:"]
                .iter()
                .any(|it| scope.contains(it))
            {
                let reason = "it has another prefix. If it is meant for Courant, set scope_prefix";
                ignored.push((scope.to_owned(), reason));
            }
        }
    }
    scopes
}

fn role(kind: &str, scope: &str, claims: &Value) -> Result<Role, &'static str> {
    let (vhost, name) = match scope.split('/').collect::<Vec<_>>()[..] {
        [vhost, name] | [vhost, name, "*"] => (vhost, name),
        [_, _, _] => {
            return Err("a scope cannot limit routing keys. Use a role with topic patterns");
        }
        _ => return Err(MALFORMED),
    };
    let parts = literals(if vhost == "{vhost}" { "*" } else { vhost }, claims, None)?;
    Name::check(parts.join("*").as_bytes()).map_err(|_| MALFORMED)?;
    let own = if let [only] = &parts[..] { only.as_str() } else { Grant::NAMESPACE };
    let texts = literals(name, claims, Some(own))?;
    let texts: Vec<_> = texts.iter().map(|it| fancy_regex::escape(it)).collect();
    let regex = format!("^{}$", texts.join(".*"));
    // These exchanges reach every queue and topic.
    let is_wide = |it: Pattern| it.matches("amq.default") || it.matches(ALL_TOPICS);
    if name.contains('{') && Pattern::new(&format!("$regex:{regex}")).is_ok_and(is_wide) {
        return Err("the value of its variable makes it match amq.default or amq.topic");
    }
    let [configure, write, read] =
        PERMISSIONS.map(|it| if it == kind { regex.clone() } else { String::new() });
    let vhost = parts.join(Grant::ANY_TEXT);
    let permission = Permission { user: String::new(), vhost, configure, write, read };
    let mut role = permission::role(&permission, &[], &mut Vec::new());
    role.namespace.take_if(|it| it.as_str() == Grant::ANY_TEXT);
    let mut patterns = role.configure.iter().chain(&role.publish).chain(&role.consume);
    if patterns.any(|it| it.contains("$regex:") && it.contains(Grant::NAMESPACE)) {
        return Err("with {vhost} and several virtual hosts, * must be at an end of the name");
    }
    Ok(role)
}

/// Returns the texts between the wildcards of a pattern, decoded and with their variables replaced.
fn literals(
    pattern: &str,
    claims: &Value,
    vhost: Option<&str>,
) -> Result<Vec<String>, &'static str> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    // A claim must not lead into the broker's own names, such as `amq.default`.
    let is_usable = |value: &&str| {
        Name::check(value.as_bytes()).is_ok()
            && !value.contains(Grant::NAMESPACE)
            && value.split('.').next() != Some("amq")
    };
    let literal = |text: &str| -> Result<String, &'static str> {
        let mut pieces = text.split('{');
        let mut literal = decode(pieces.next().unwrap_or_default());
        for piece in pieces {
            let (name, rest) = piece.split_once('}').ok_or("its variable lacks the closing }")?;
            let value =
                if name == "vhost" { vhost } else { claims[name].as_str().filter(is_usable) };
            literal +=
                value.ok_or("the claim of its variable is missing, or is not a valid name")?;
            literal += &decode(rest);
        }
        Ok(literal)
    };
    pattern.split('*').map(literal).collect()
}
