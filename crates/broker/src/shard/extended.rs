//! Format 14, which adds values and optional fields to existing records.
//!
//! Release 0.4.0 can decode these records, so a cluster that may have such a member writes them
//! without raising its format. [`check_users`] rejects the values that are not safe to ignore.

use crate::access::credential::RABBITMQ_512;
use crate::access::stored::USER;
use crate::access::table::UserRecord;
use crate::access::tags::TagsAndLimits;
use crate::error::Refused;
use crate::log::EXTENDED_FORMAT;
use crate::shard::Shard;
use courant_engine::{Account, Definition, POLICIES, Record, Refusal};

/// Returns true if a record has a value of this format.
pub(crate) fn is_extended(record: &Record<'_>) -> bool {
    match record {
        Record::QueueDeclared { policies, .. } | Record::QueueChanged { policies, .. } => {
            POLICIES.iter().any(|setting| setting.was_changed(policies))
        }
        // Quotes within a JSON string are escaped, so only the key can match.
        Record::ScheduleSet { definition, .. } => definition.contains(r#","reached_ms":"#),
        Record::Defined(definition) => match &**definition {
            Definition::Accounts(_, entries) => users(entries).any(|(_, user)| {
                Features::of(&user) != Features::default() || has_import_hints(&user)
            }),
            _ => false,
        },
        _ => false,
    }
}

/// Fails if a user gains a hash that a member cannot verify, or a limit that it would not enforce.
/// A user who has one already can always be changed, so that its access can be revoked.
pub(crate) fn check_users(shard: &Shard, entries: &[Account]) -> Result<(), Refused> {
    let Some(check) = shard.pushes.format_check.get() else { return Ok(()) };
    let Err(cause) = check(EXTENDED_FORMAT) else { return Ok(()) };
    for (name, user) in users(entries) {
        let old = shard.authenticator().directory().user(name).map(|it| Features::of(&it.record));
        let (old, new) = (old.unwrap_or_default(), Features::of(&user));
        let what = if new.has_sha_512 && !old.has_sha_512 {
            "a SHA-512 password hash"
        } else if new.has_limits && !old.has_limits {
            "a limit"
        } else {
            continue;
        };
        let text = format!("cannot store {what} for user \"{name}\": {cause}");
        return Err(Refused::new(Refusal::ClusterConflict, text));
    }
    Ok(())
}

/// The properties of a user that a member cannot safely ignore.
#[derive(Default, PartialEq, Eq)]
struct Features {
    has_sha_512: bool,
    has_limits: bool,
}

impl Features {
    fn of(user: &UserRecord) -> Self {
        let hash = user.password_hash.as_deref();
        Self {
            has_sha_512: hash.is_some_and(|it| it.starts_with(RABBITMQ_512)),
            has_limits: !TagsAndLimits::parse(user.tags.as_deref()).limits.is_empty(),
        }
    }
}

/// Returns true if a stored user has a value that only imports read.
fn has_import_hints(user: &UserRecord) -> bool {
    user.tokens.iter().any(|it| it.name.is_empty())
        || !user.revoked_roles.is_empty()
        || user.disabled_by_admin
        || user.created_without_login
}

fn users(entries: &[Account]) -> impl Iterator<Item = (&str, UserRecord)> {
    entries.iter().filter_map(|(key, json)| {
        Some((key.strip_prefix(USER)?, serde_json::from_str(json.as_deref()?).ok()?))
    })
}
