//! Remembers a stored user's former access, so that an outdated file cannot restore it.
//!
//! A former credential is stored as a token that has no name and has expired. Every release can
//! read such a token, and none accepts it.

use super::credential::Digest;
use super::table::{TokenRecord, UserRecord};
use crate::clock::wall_ms;
use crate::limits::TOKENS_PER_USER_MAX;
use std::collections::HashSet;

/// The most former credentials, and the most former roles, that are remembered for a user.
const REVOKED_MAX: usize = 8;

/// Identifies a hash. It includes the user, because no two users may have the same token.
fn fingerprint(user: &str, hash: &str) -> String {
    let hash = hash.to_ascii_lowercase();
    let digest = Digest::of_parts(&[b"revoked", user.as_bytes(), hash.as_bytes()]);
    format!("{:x}", bytes::Bytes::copy_from_slice(&digest.0))
}

impl TokenRecord {
    pub(crate) fn is_expired(&self) -> bool {
        self.expires.is_some_and(|it| it <= wall_ms())
    }

    /// Returns true if the token looks like one of [`Self::numbered`].
    fn is_imported(&self) -> bool {
        self.expires.is_none() && self.name.parse().is_ok_and(|it: usize| it <= TOKENS_PER_USER_MAX)
    }
}

impl UserRecord {
    /// Moves the former credentials of a record that has been read out of its tokens.
    pub(crate) fn extract_revoked(&mut self) {
        let found = self.tokens.extract_if(.., |it| it.name.is_empty()).map(|it| it.hash);
        self.revoked = self.revoked.iter().cloned().chain(found).collect();
    }

    /// Returns the record to serialize.
    pub(crate) fn to_stored(&self) -> Self {
        let mut stored = self.clone();
        let token = |hash| TokenRecord { name: String::new(), hash, expires: Some(0) };
        stored.tokens.extend(std::mem::take(&mut stored.revoked).into_iter().map(token));
        stored
    }

    /// Remembers the credentials that only `old` has. Expired tokens, and then the oldest former
    /// credentials, give up their places to valid tokens.
    pub(crate) fn supersede(&mut self, user: &str, old: &Self) {
        let of = |record: &Self| -> Vec<String> {
            let tokens = record.tokens.iter().filter(|it| it.is_imported()).map(|it| &it.hash);
            tokens.chain(&record.password_hash).map(|it| fingerprint(user, it)).collect()
        };
        let current = of(self);
        let all = old.revoked.iter().cloned().chain(of(old));
        let revoked: Vec<_> = all.filter(|it| !current.contains(it)).collect();
        let count = revoked.len().min(REVOKED_MAX);
        let excess = (self.tokens.len() + count).saturating_sub(TOKENS_PER_USER_MAX);
        self.tokens.extract_if(.., |it| it.is_expired()).take(excess).for_each(drop);
        let count = count.min(TOKENS_PER_USER_MAX.saturating_sub(self.tokens.len()));
        self.revoked = revoked[revoked.len() - count..].into();
        let lacking = self.revoked_roles.iter().filter(|it| !self.roles.contains(it));
        self.revoked_roles = lacking.cloned().collect();
        self.disabled_by_admin &= self.disabled;
    }

    /// Remembers the access that `set_user` takes away. A file may undo its own changes, so imports
    /// do not call this.
    pub(crate) fn note_revocations(&mut self, old: &Self) {
        let held: HashSet<_> = self.roles.iter().collect();
        let all = old.revoked_roles.iter().chain(&old.roles);
        let lost: Vec<_> = all.filter(|it| !held.contains(it)).cloned().collect();
        self.revoked_roles = lost[lost.len().saturating_sub(REVOKED_MAX)..].into();
        self.disabled_by_admin |= self.disabled && !old.disabled;
    }

    /// Omits the roles that were revoked. If no other is left, the user keeps those that have
    /// replaced them. Returns false if none was revoked.
    pub(crate) fn omit_revoked_roles(&mut self, old: &Self) -> bool {
        // An administrator can take any role, so its demotion restores no access.
        let is_admin = |user: &Self| user.roles.iter().any(|it| it == "admin");
        if is_admin(old) && !is_admin(self) {
            return false;
        }
        let count = self.roles.extract_if(.., |it| old.revoked_roles.contains(it)).count();
        if count > 0 && self.roles.is_empty() {
            self.roles.clone_from(&old.roles);
        }
        count > 0
    }

    /// Takes back the changes from `old` that would undo a rotation or a revocation. Returns the
    /// names of the properties that this affects.
    pub(crate) fn keep_rotations(&mut self, user: &str, old: &Self) -> Vec<String> {
        let is_revoked = |hash: &str| old.revoked.contains(&fingerprint(user, hash));
        let mut kept = Vec::new();
        if old.disabled_by_admin && !self.disabled {
            self.disabled = true;
            kept.push("state".to_owned());
        }
        if self.password_hash != old.password_hash
            && self.password_hash.as_deref().is_some_and(is_revoked)
        {
            self.password_hash.clone_from(&old.password_hash);
            kept.push("password".to_owned());
        }
        // An empty list revokes all tokens.
        if self.tokens.is_empty() || self.tokens == old.tokens {
            return kept;
        }
        let created: Vec<_> = old.tokens.iter().filter(|it| !it.is_imported()).cloned().collect();
        let is_created = |hash: &str| created.iter().any(|it| it.hash.eq_ignore_ascii_case(hash));
        let count = self.tokens.len();
        self.tokens.retain(|it| !is_revoked(&it.hash) && !is_created(&it.hash));
        // An earlier release may have removed the imported token without remembering it.
        let may_be_rotated = !old.created_without_login
            && old.revoked.is_empty()
            && created.len() == old.tokens.len()
            && (!created.is_empty() || old.password_hash.is_none());
        if may_be_rotated || self.tokens.len() < count || !created.is_empty() {
            kept.push("tokens".to_owned());
        }
        if may_be_rotated || self.tokens.is_empty() {
            self.tokens.clone_from(&old.tokens);
        } else {
            self.tokens.extend(created);
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_an_earlier_release_has_revoked_stays_revoked() {
        let json = r#"{"password_hash":null,"tokens":[],"roles":[],"disabled":false,"tags":null}"#;
        let old: UserRecord = serde_json::from_str(json).unwrap();
        let mut new =
            UserRecord { tokens: TokenRecord::numbered(["ab".repeat(32)]), ..old.clone() };
        assert_eq!(new.keep_rotations("d", &old), ["tokens"]);
        assert_eq!(serde_json::to_string(&new).unwrap(), json);
    }
}
