//! Grants for several namespaces, which the scopes of a JWT can give.
//!
//! A wildcard is a character that no valid name has, so it never widens a configured grant.

use super::pattern::{TEXT, segment_matches};
use super::{Grant, Principal};
use crate::name::Name;
use std::sync::Arc;

impl Grant {
    /// Matches any text in the argument of [`Self::in_namespaces`].
    #[doc(hidden)]
    pub const ANY_TEXT: &'static str = TEXT;
    /// Represents the session's namespace in a pattern of a JWT. Unicode reserves this character
    /// for internal use.
    #[doc(hidden)]
    pub const NAMESPACE: &'static str = "\u{fdd0}";

    /// Returns this grant for the namespaces that match a name with [`Self::ANY_TEXT`].
    #[doc(hidden)]
    #[must_use]
    pub fn in_namespaces(&self, pattern: &str) -> Self {
        Self { namespace: Some(Name::unchecked(pattern)), ..self.clone() }
    }

    /// Returns true if the grant's namespace is a pattern, and not a valid name.
    #[doc(hidden)]
    pub fn has_namespace_pattern(&self) -> bool {
        self.namespace.as_ref().is_some_and(|it| it.as_str().contains(TEXT))
    }

    /// Returns true if the grant applies in a namespace.
    pub fn covers(&self, namespace: &str) -> bool {
        self.namespace.as_ref().map(Name::as_str).is_none_or(|only| {
            only == namespace || segment_matches(only.as_bytes(), namespace.as_bytes())
        })
    }
}

impl Principal {
    /// Returns this principal with [`Grant::NAMESPACE`] in its patterns replaced.
    #[doc(hidden)]
    #[must_use]
    pub fn in_namespace(self: Arc<Self>, namespace: &str) -> Arc<Self> {
        let is_open = |it: &&Grant| it.pattern.has_text(Grant::NAMESPACE) && it.covers(namespace);
        if !self.has_jwt() || !self.grants.iter().any(|it| is_open(&it)) {
            return self;
        }
        let filled = self.grants.iter().filter(is_open).filter_map(|grant| {
            let pattern = grant.pattern.replace(Grant::NAMESPACE, namespace)?;
            let namespace = Some(Name::new(namespace.as_bytes()).ok()?);
            Some(Grant { namespace, pattern, operations: grant.operations })
        });
        // The original grants still list the user's other namespaces.
        let grants = self.grants.iter().cloned().chain(filled).collect();
        Arc::new(Self { grants, ..(*self).clone() })
    }
}
