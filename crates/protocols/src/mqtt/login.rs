//! Finds the user and the namespace of a CONNECT.

use super::MqttDoor;
use super::problem::Problem;
use crate::net::socket::Writer;
use courant::access::ListenerKind;
use courant::{Client, Credentials, Principal, Refusal};
use courant_wire::mqtt::property::id;
use courant_wire::mqtt::{Connect, WireError, reason};
use std::net::IpAddr;
use std::sync::Arc;

/// Returns the client's user and namespace. As in `RabbitMQ`, the name `NAMESPACE:USER` selects a
/// namespace, unless a user has that whole name.
pub(super) async fn log_in<'a>(
    door: &MqttDoor,
    connect: &Connect<'a>,
    (source, writer): (IpAddr, &Writer),
) -> Result<(Arc<Principal>, &'a str), Problem> {
    let broker = &door.door.gate.broker;
    let names_a_user = || connect.user.and_then(|it| broker.principal(it)).is_some();
    let split = connect.user.and_then(|it| it.rsplit_once(':'));
    let split = split.filter(|(namespace, _)| !namespace.is_empty() && !names_a_user());
    let (mut namespace, user) = split.map_or(("/", connect.user), |it| (it.0, Some(it.1)));
    let principal = match authenticate(door, (user, connect), (source, writer)).await {
        // A node that has only just loaded its users has split a name that it should have kept.
        Err(_) if split.is_some() && names_a_user() => Err(Refusal::LoginUnavailable)?,
        principal => principal?,
    };
    let client = || Client { door: "mqtt", source: Some(source), ..Client::default() };
    if let Some(name) = connect.user.filter(|_| split.is_some() && principal.has_jwt()) {
        let other = namespace_before_user(name, &principal.name);
        if !principal.may_enter(namespace) {
            // Some clients send any name with a JWT, also one with a colon.
            namespace = other.unwrap_or("/");
        } else if let Some(other) = other {
            // In a cluster, only the leader knows whether a namespace exists.
            let probe = broker.admit(namespace, &principal, Box::new(courant::Discard(client())));
            if matches!(Box::pin(probe).await, Err(Refusal::NoSuchNamespace)) {
                namespace = other;
            }
        }
    }
    // Taking the client ID would reveal whether it is in use. The session only logs the denial.
    if !principal.may_enter(namespace) {
        drop(broker.internal_session(namespace, &principal, client()));
        return Err(not_admitted(Refusal::NotAllowed, &principal.name, namespace));
    }
    Ok((principal, namespace))
}

/// Returns the namespace that a name selects if its last colon belongs to the user of a JWT, as in
/// `system:serviceaccount:shop:mailer`. The name may lack the user's prefix, or be another claim.
fn namespace_before_user<'a>(name: &'a str, user: &str) -> Option<&'a str> {
    let splits = name.match_indices(':').map(|(at, _)| (&name[..at], &name[at + 1..]));
    let mut splits = std::iter::once(("/", name)).chain(splits);
    let own = splits.find(|(_, rest)| user.ends_with(rest) && rest.contains(':'));
    own.map(|it| it.0).or(name.starts_with("system:serviceaccount:").then_some("/"))
}

async fn authenticate(
    door: &MqttDoor,
    (user, connect): (Option<&str>, &Connect<'_>),
    (source, writer): (IpAddr, &Writer),
) -> Result<Arc<Principal>, Problem> {
    if connect.properties.has(id::AUTH_METHOD) {
        let text =
            "enhanced authentication is not supported; use a password or a client certificate";
        return Err(WireError { reason: reason::AUTH_METHOD, text }.into());
    }
    let broker = &door.door.gate.broker;
    let password = connect.password.unwrap_or_default();
    let password = std::str::from_utf8(password).map_err(|_| Refusal::BadCredentials)?;
    let certified = writer.certified();
    let credentials = match (user, certified.as_deref()) {
        // MQTT 5 allows a password without a name, and a JWT needs none.
        (None, None) if password.starts_with("eyJ") => Credentials::Token(password),
        (None, None) => Credentials::None,
        (user, Some(name)) if user.is_none_or(|user| user == name) => {
            Credentials::Certificate(name)
        }
        (user, _) => Credentials::Password { user: user.unwrap_or_default(), password },
    };
    if certified.is_none()
        && user.is_none_or(str::is_empty)
        && password.is_empty()
        && let Some(listener) = writer.anonymous_listener(ListenerKind::Mqtt)
        && let Some(user) = door.door.gate.anonymous_user(listener, source)
    {
        return Ok(user);
    }
    Ok(broker.login_on(ListenerKind::Mqtt, &credentials, source).await?)
}

/// Explains a denial of the namespace.
pub(super) fn not_admitted(refusal: Refusal, user: &str, namespace: &str) -> Problem {
    let mut problem = Problem::from(refusal);
    if refusal == Refusal::NoSuchNamespace {
        // That error's own reason code is not valid in a CONNACK.
        problem = Problem { reason: reason::NOT_AUTHORIZED, ..Problem::about(refusal, namespace) };
    } else if refusal == Refusal::NotAllowed {
        problem.text = format!(
            "cannot use namespace {namespace:?}: user {user:?} has no permission in it. Give the \
             user a role for it, or select another one with the user name NAMESPACE:USER."
        );
    }
    problem
}
