//! The tags of users that are managed as in `RabbitMQ`, and the limits that are stored among them.

use super::directory::Directory;
use courant_engine::access::Origin;
use courant_engine::{Principal, Refusal};

/// The limit on the connections of a user.
pub const MAX_CONNECTIONS: &str = "max-connections";
/// The limit on the channels of all connections of a user.
pub const MAX_CHANNELS: &str = "max-channels";

/// The tags that grant something, each with its built-in role.
pub const TAGS: [(&str, &str); 3] =
    [("administrator", "admin"), ("monitoring", "monitor"), ("impersonator", "impersonator")];

/// Returns the tag that stores a limit.
pub fn limit_tag(name: &str, value: i64) -> String {
    format!("limit:{name}={value}")
}

/// Returns the name and the value of the limit that a tag stores. A negative value is no limit.
pub fn limit_of(tag: &str) -> Option<(&str, i64)> {
    let (name, value) = tag.strip_prefix("limit:")?.split_once('=')?;
    Some((name, value.parse().ok()?))
}

/// A user whose access comes from `RabbitMQ`'s tags, permissions or scopes.
#[derive(Debug)]
pub struct Tagged {
    /// The user's tags. They are unknown for configured users and for JWTs.
    pub tags: Option<Vec<String>>,
    /// The user with only those roles that are not `RabbitMQ` permissions.
    pub without_permissions: Principal,
}

impl Directory {
    /// Returns `None` for a user who has only roles of Courant's own.
    pub(crate) fn tagged(&self, principal: &Principal) -> Option<Tagged> {
        let (roles, tags, has_scopes) = if let Origin::Jwt(digest) = principal.origin {
            let jwt = self.jwts.get(&digest?)?;
            (&jwt.claims.roles, None, !jwt.grants.is_empty())
        } else {
            let user = &self.user(&principal.name)?.record;
            (&user.roles, user.tags.clone(), false)
        };
        let prefix = format!("{}@", principal.name);
        let others: Vec<_> = roles.iter().filter(|it| !it.starts_with(&prefix)).cloned().collect();
        let has_only_tags =
            tags.is_some() && roles.iter().all(|role| TAGS.iter().any(|it| it.1 == role));
        let without_permissions = Principal { grants: self.grants(&others), ..principal.clone() };
        (has_scopes || others.len() < roles.len() || has_only_tags)
            .then_some(Tagged { tags, without_permissions })
    }

    /// Fails if a user who has `used` connections or channels may not have another one.
    pub(crate) fn check_limit(&self, user: &str, name: &str, used: usize) -> Result<(), Refusal> {
        let tags = self.user(user).and_then(|it| it.record.tags.as_deref()).unwrap_or_default();
        let mut limits = tags.iter().filter_map(|tag| limit_of(tag));
        let is_reached =
            limits.any(|it| it.0 == name && usize::try_from(it.1).is_ok_and(|max| used >= max));
        if is_reached { Err(Refusal::TooManySessions) } else { Ok(()) }
    }
}
