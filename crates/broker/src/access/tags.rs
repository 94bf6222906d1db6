//! The tags of users that are managed as in `RabbitMQ`, and the limits that are stored among them.

use super::directory::Directory;
use courant_engine::access::Origin;
use courant_engine::{Principal, Refusal};
use std::collections::BTreeMap;

/// The limit on the connections of a user.
pub const MAX_CONNECTIONS: &str = "max-connections";
/// The limit on the channels of all connections of a user.
pub const MAX_CHANNELS: &str = "max-channels";

/// The tags that grant something, each with its built-in role.
pub const TAGS: [(&str, &str); 3] =
    [("administrator", "admin"), ("monitoring", "monitor"), ("impersonator", "impersonator")];

/// The entry that distinguishes a user whose tags were never set from one with an empty list.
const UNSET: &str = "tags:unset";

/// The contents of a user's `tags` field.
#[derive(Debug, Default)]
pub struct TagsAndLimits {
    /// The tags, if they have ever been set.
    pub tags: Option<Vec<String>>,
    /// The limits by name. A negative value is no limit.
    pub limits: BTreeMap<String, i64>,
}

impl TagsAndLimits {
    /// Reads the field.
    pub fn parse(stored: Option<&[String]>) -> Self {
        let Some(stored) = stored else { return Self::default() };
        let limit = |entry: &String| {
            let (name, value) = entry.strip_prefix("limit:")?.split_once('=')?;
            Some((name.to_owned(), value.parse::<i64>().ok()?))
        };
        let mut tags: Vec<_> = stored.iter().filter(|it| limit(it).is_none()).cloned().collect();
        let is_set = tags != [UNSET];
        tags.retain(|it| it != UNSET);
        Self { tags: is_set.then_some(tags), limits: stored.iter().filter_map(limit).collect() }
    }

    /// Returns the value of the field.
    pub fn into_stored(self) -> Vec<String> {
        let mut stored = self.tags.unwrap_or_else(|| vec![UNSET.to_owned()]);
        stored.extend(self.limits.iter().map(|(name, value)| format!("limit:{name}={value}")));
        stored
    }
}

/// Makes a user's tags agree with its built-in roles, which Courant's own API can change.
pub fn effective(mut tags: Vec<String>, roles: &[String]) -> Vec<String> {
    for (tag, role) in TAGS {
        if !roles.iter().any(|it| it == role) {
            tags.retain(|it| it != tag);
        } else if !tags.iter().any(|it| it == tag) {
            tags.push(tag.to_owned());
        }
    }
    tags
}

/// A user whose access comes from `RabbitMQ`'s tags, permissions or scopes.
#[derive(Debug)]
pub struct Tagged {
    /// The user's tags. They are unknown for configured users and for JWTs.
    pub tags: Option<Vec<String>>,
    /// The user's limits.
    pub limits: BTreeMap<String, i64>,
    /// The user with only those roles that are not `RabbitMQ` permissions.
    pub without_permissions: Principal,
}

impl Directory {
    /// Returns `None` for a user who has only roles of Courant's own.
    pub(crate) fn tagged(&self, principal: &Principal) -> Option<Tagged> {
        let (roles, stored, has_scopes) = if let Origin::Jwt(digest) = principal.origin {
            let jwt = self.jwts.get(&digest?)?;
            (&jwt.claims.roles, None, !jwt.grants.is_empty())
        } else {
            let user = &self.user(&principal.name)?.record;
            (&user.roles, user.tags.as_deref(), false)
        };
        let TagsAndLimits { tags, limits } = TagsAndLimits::parse(stored);
        let tags = tags.map(|it| effective(it, roles));
        let prefix = format!("{}@", principal.name);
        let others: Vec<_> = roles.iter().filter(|it| !it.starts_with(&prefix)).cloned().collect();
        let has_only_tags =
            tags.is_some() && roles.iter().all(|role| TAGS.iter().any(|it| it.1 == role));
        let without_permissions = Principal { grants: self.grants(&others), ..principal.clone() };
        (has_scopes || others.len() < roles.len() || has_only_tags).then_some(Tagged {
            tags,
            limits,
            without_permissions,
        })
    }

    /// Fails if a user who has `used` connections or channels may not have another one.
    pub(crate) fn check_limit(&self, user: &str, name: &str, used: usize) -> Result<(), Refusal> {
        let stored = self.user(user).and_then(|it| it.record.tags.as_deref());
        let max = TagsAndLimits::parse(stored).limits.remove(name);
        let is_reached = max.is_some_and(|max| usize::try_from(max).is_ok_and(|max| used >= max));
        if is_reached { Err(Refusal::TooManySessions) } else { Ok(()) }
    }
}
