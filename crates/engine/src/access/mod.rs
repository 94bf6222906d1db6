//! Permission checks, which every operation of every protocol goes through.
//!
//! A [`Principal`] holds grants. Each grant allows operations on the names that a [`Pattern`]
//! matches, in one namespace or in all of them. Anything that no grant allows is denied. Checking
//! an operation on a name does not allocate.

mod expression;
mod namespaces;
mod pattern;

use crate::exchange::{ALL_TOPICS, steps};
use crate::name::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use strum::IntoStaticStr;

pub use pattern::Pattern;
pub(crate) use pattern::Scope;

/// An operation on a queue, topic or exchange that requires a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Operation {
    /// Declare, delete, bind or change settings.
    Configure = 1,
    /// Publish.
    Publish = 2,
    /// Subscribe, claim and acknowledge.
    Consume = 4,
    /// Read counts and settings.
    Inspect = 8,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 4] = [Self::Publish, Self::Consume, Self::Configure, Self::Inspect];

    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// A set of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations(u8);

impl Operations {
    /// All operations.
    pub const ALL: Self = Self(0xf);
    /// The empty set.
    pub const NONE: Self = Self(0);

    /// Returns this set with `operation` added.
    #[must_use]
    pub fn with(self, operation: Operation) -> Self {
        Self(self.0 | operation as u8)
    }

    /// Returns true if the operation is in the set.
    pub fn has(self, operation: Operation) -> bool {
        self.0 & operation as u8 != 0
    }
}

/// Permission for operations on names that match a pattern, in one namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The namespace; `None` means every one.
    pub namespace: Option<Name>,
    /// The names to which the grant applies.
    pub pattern: Pattern,
    /// The permitted operations.
    pub operations: Operations,
}

impl Grant {
    /// Returns the grant that permits any `user_id` in AMQP. It is the only one without operations.
    pub fn impersonation(namespace: Option<Name>) -> Self {
        Self { namespace, pattern: Pattern::every(), operations: Operations::NONE }
    }
}

/// How a principal was authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// It belongs to this process.
    Process,
    /// It connected while no credentials were configured.
    Anonymous,
    /// It presented a credential with this digest.
    Credential([u8; 32]),
    /// It presented a JSON Web Token with this digest. Without a digest, the session does not end
    /// with the token: it serves another node, or publishes a will.
    Jwt(Option<[u8; 32]>),
}

/// An authenticated user and that user's permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The user's name.
    pub name: String,
    /// The user's permissions. Anything that no grant allows is denied.
    pub grants: Arc<[Grant]>,
    /// How the user was authenticated.
    pub origin: Origin,
}

impl Principal {
    /// Returns a principal with all permissions in all namespaces. It is used for the embedded
    /// user, and for every client while no credentials are configured.
    pub fn unrestricted(name: &str) -> Self {
        let all = Grant { namespace: None, pattern: Pattern::every(), operations: Operations::ALL };
        let internal = Grant { pattern: Pattern::internal(), ..all.clone() };
        Self { name: name.to_owned(), grants: Arc::from([all, internal]), origin: Origin::Process }
    }

    /// Returns true if the user has logged in with a JSON Web Token.
    pub fn has_jwt(&self) -> bool {
        matches!(self.origin, Origin::Jwt(_))
    }

    /// If the user has logged in with a JSON Web Token, returns a copy that outlasts the token.
    pub fn without_jwt_expiry(&self) -> Option<Self> {
        self.has_jwt().then(|| Self { origin: Origin::Jwt(None), ..self.clone() })
    }

    /// Returns a copy of this principal without any permissions.
    #[must_use]
    pub fn stripped(&self) -> Self {
        Self { grants: Arc::from([]), ..self.clone() }
    }

    /// Returns this principal with `%u` and `%c` in its patterns replaced by the user name and
    /// `client_id`. Pass an empty string if the client has no ID.
    #[must_use]
    pub fn of_client(self: &Arc<Self>, client_id: &str) -> Arc<Self> {
        if !self.grants.iter().any(|grant| grant.pattern.has_blank()) {
            return Arc::clone(self);
        }
        let grants = self.grants.iter().filter_map(|grant| {
            let pattern = grant.pattern.fill(&self.name, client_id)?;
            Some(Grant { namespace: grant.namespace.clone(), pattern, ..*grant })
        });
        Arc::new(Self { grants: grants.collect(), ..(**self).clone() })
    }

    /// Returns true if a single grant permits consuming from all topics that a binding key matches.
    pub fn may_hear(&self, namespace: &Name, key: &[u8]) -> bool {
        let key = steps(key);
        self.plain(Operation::Consume, namespace.as_str()).any(|pattern| pattern.covers(&key))
    }

    /// Returns true if the user may consume the messages of one topic.
    pub fn may_receive(&self, namespace: &Name, topic: &str) -> bool {
        self.plain(Operation::Consume, namespace.as_str()).any(|pattern| pattern.matches(topic))
            || self.may(Operation::Consume, namespace, ALL_TOPICS)
    }

    /// Returns binding keys for the topics of `key` that the user's patterns permit. They can match
    /// further topics of `key`, which may have `#` only at its end.
    pub fn narrow(&self, namespace: &str, key: &str) -> BTreeSet<String> {
        self.plain(Operation::Consume, namespace)
            .filter_map(|pattern| pattern.narrow(key))
            .collect()
    }

    /// Returns true if a configure permission also permits routing from and to `name`. That of a
    /// regular expression does not, as in `RabbitMQ`.
    pub(crate) fn may_route(&self, namespace: &Name, name: &str) -> bool {
        let mut patterns = self.plain(Operation::Configure, namespace.as_str());
        patterns.any(|pattern| pattern.applies(Operation::Configure, name))
    }

    /// Returns the patterns of the grants that permit an operation in a namespace.
    fn patterns(&self, operation: Operation, namespace: &str) -> impl Iterator<Item = &Pattern> {
        let grants = self.grants.iter().filter(move |grant| grant.operations.has(operation));
        grants.filter(move |grant| grant.covers(namespace)).map(|grant| &grant.pattern)
    }

    fn plain(&self, operation: Operation, namespace: &str) -> impl Iterator<Item = &Pattern> {
        self.patterns(operation, namespace).filter(|pattern| pattern.is_plain())
    }

    /// Returns true if the operation is permitted on `name`.
    pub fn may(&self, operation: Operation, namespace: &Name, name: &str) -> bool {
        self.patterns(operation, namespace.as_str()).any(|it| it.applies(operation, name))
    }

    /// Returns true if publishing to a destination of that type is permitted. Without a name, one
    /// grant must permit every destination of the type.
    pub(crate) fn may_publish(&self, namespace: &Name, scope: Scope, name: Option<&str>) -> bool {
        self.patterns(Operation::Publish, namespace.as_str()).any(|pattern| {
            let applies = |name| pattern.applies(Operation::Publish, name);
            pattern.has_scope(scope) && name.map_or(pattern.has_every_name(), applies)
        })
    }

    /// Returns true if the user may open a session in a namespace, which requires any grant in it.
    pub fn may_enter(&self, namespace: &str) -> bool {
        self.may_with_any(namespace) != Operations::NONE
    }

    /// Returns true if the user may publish messages that name another user as their sender.
    pub fn may_impersonate(&self, namespace: &str) -> bool {
        self.grants.iter().any(|it| it.operations == Operations::NONE && it.covers(namespace))
    }

    /// Returns true if the user has all permissions of the built-in role `admin`, which are
    /// required to change users and roles.
    pub fn is_admin(&self) -> bool {
        let global = || self.grants.iter().filter(|grant| grant.namespace.is_none());
        Operation::ALL.into_iter().all(|operation| {
            let is_internal =
                |it: &Grant| it.operations.has(operation) && it.pattern == Pattern::internal();
            self.may_everywhere(operation)
                && (operation == Operation::Inspect || global().any(is_internal))
        })
    }

    /// Returns true if the user may create this namespace, which requires the configure permission
    /// on every name in it.
    pub fn may_make(&self, namespace: &str) -> bool {
        self.may_with_all(Operation::Configure, namespace)
    }

    /// Returns true if one grant permits the operation on every name of every namespace.
    pub fn may_everywhere(&self, operation: Operation) -> bool {
        self.grants.iter().any(|grant| {
            grant.operations.has(operation) && grant.namespace.is_none() && grant.pattern.is_every()
        })
    }

    /// Returns the operations that are permitted on at least some names in a namespace.
    pub fn may_with_any(&self, namespace: &str) -> Operations {
        let grants = self.grants.iter().filter(|grant| grant.covers(namespace));
        grants.fold(Operations::NONE, |all, grant| Operations(all.0 | grant.operations.0))
    }

    /// Returns true if one grant permits the operation on every name of a namespace.
    pub fn may_with_all(&self, operation: Operation, namespace: &str) -> bool {
        self.patterns(operation, namespace).any(Pattern::is_every)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_pattern_is_one_level() {
        let matches = |pattern: &str, (user, client_id): (&str, &str), name: &str| {
            let pattern = Pattern::new(pattern).expect("a pattern");
            let grant = Grant { namespace: None, pattern, operations: Operations::ALL };
            let (grants, origin) = (Arc::from([grant]), Origin::Process);
            let who = Arc::new(Principal { name: user.to_owned(), grants, origin });
            let who = who.of_client(client_id);
            let here = Name::new(b"/").expect("a name");
            who.may(Operation::Consume, &here, name)
        };
        for (pattern, client, name, expected) in [
            ("home.%u.#", ("ann", "7"), "home.ann.lamp", true),
            ("home.%u.#", ("ann", "7"), "home.bob.lamp", false),
            ("home.%u.%c", ("ann", "7"), "home.ann.7", true),
            ("%c-%u", ("ann", "7"), "7-ann", true),
            ("home.%c", ("ann", ""), "home.", false),
            ("home.%c.*", ("ann", "*"), "home.bob.x", false),
            ("home.%c.*", ("ann", "*"), "home.*.x", true),
            ("home.%c", ("ann", "#"), "home.bob.x", false),
            ("home.%c", ("ann", "#"), "home.#", true),
            ("home.%c", ("ann", "%u"), "home.ann", false),
            ("home.%c", ("ann", "%u"), "home.%u", true),
            ("home.%c", ("ann", "a.b"), "home.a.b", false),
            ("home.%c", ("ann", "a.b"), "home.a/b", true),
            ("home.%c", ("ann", "a/b"), "home.a/b", false),
            ("home.%c", ("ann", "a/b"), "home.a.b", false),
            ("%c.#", ("ann", "$session"), "$session.1", false),
            ("a.%c", ("ann", "$session"), "a.$session", true),
            ("100%.%x", ("ann", "7"), "100%.%x", true),
        ] {
            assert_eq!(matches(pattern, client, name), expected, "{pattern} {client:?} {name}");
        }
    }

    #[test]
    fn nothing_is_permitted_that_no_grant_names() {
        let here = Name::new(b"/").expect("a name");
        let there = Name::new(b"other").expect("a name");
        let grant = Grant {
            namespace: Some(here.clone()),
            pattern: Pattern::new("orders.*").expect("a pattern"),
            operations: Operations::NONE.with(Operation::Consume),
        };
        let (name, grants) = ("r".to_owned(), Arc::from([grant]));
        let reader = Principal { name, grants, origin: Origin::Process };
        assert!(reader.may(Operation::Consume, &here, "orders.eu"));
        assert!(!reader.may(Operation::Publish, &here, "orders.eu"));
        assert!(!reader.may(Operation::Consume, &there, "orders.eu"));
        assert!(!reader.may(Operation::Consume, &here, "orders"));
        assert!(reader.may_enter("/") && !reader.may_enter("other"));
        assert!(!reader.may_make("/"));
        assert!(!reader.stripped().may(Operation::Consume, &here, "orders.eu"));
        assert!(Principal::unrestricted("p").may_make("any"));
    }
}
