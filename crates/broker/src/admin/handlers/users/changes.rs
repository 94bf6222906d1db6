//! Checks a request against the current users and roles, and returns the entries to store.

use crate::access::credential::Digest;
use crate::access::directory::{BUILT_IN_SOURCE, CONFIG_SOURCE, Directory};
use crate::access::new_token;
use crate::access::stored::{ROLE, USER};
use crate::access::table::{Role, TokenRecord, User, UserRecord};
use crate::access::tags::TagsAndLimits;
use crate::clock::wall_ms;
use crate::error::Refused;
use crate::limits::{ACCOUNT_BYTES_MAX, ROLES_MAX, TOKENS_PER_USER_MAX, USERS_MAX};
use courant_engine::access::Pattern;
use courant_engine::{Account, Name, Refusal};
use courant_wire::admin::{self as model, Answer, MergedUser, NewToken, NewUser, Request, Secret};
use serde::Serialize;
use std::collections::HashSet;

/// The effect of one request.
pub(super) struct Changes<'a> {
    directory: &'a Directory,
    entries: Vec<Account>,
    /// The keys and the tokens that the request has set so far.
    keys: HashSet<String>,
    tokens: HashSet<[u8; 32]>,
    /// The numbers of users and roles, including the new ones.
    counts: (usize, usize),
}

fn conflict(sentence: String) -> Refused {
    Refused::new(Refusal::AccessConflict, sentence)
}

fn invalid(error: impl std::fmt::Display) -> Refused {
    Refused::bad_option(format!("{error}"))
}

/// Adds the line of an imported user to its error.
fn at_line(user: &NewUser, error: &Refused) -> Refused {
    let line = user.line.map_or_default(|it| format!("line {it}: "));
    Refused::new(error.refusal, line + &error.sentence)
}

/// Fails if a request has added more than `max` users or roles.
fn count(count: &mut usize, is_new: bool, max: usize, what: &str) -> Result<(), Refused> {
    *count += usize::from(is_new);
    if is_new && *count > max {
        return Err(conflict(format!(
            "the limit is {max} stored {what}. Remove unused ones first"
        )));
    }
    Ok(())
}

impl<'a> Changes<'a> {
    /// Returns the entries that a request changes, and its answer.
    pub(super) fn of(
        directory: &'a Directory,
        request: &Request,
    ) -> Result<(Vec<Account>, Answer), Refused> {
        let counts = (directory.stored.users.len(), directory.stored.roles.len());
        let (entries, keys, tokens) = Default::default();
        let (mut this, mut answer) =
            (Self { directory, entries, keys, tokens, counts }, Answer::Done);
        match request {
            Request::SetUser(new) => {
                let mut record = this.changed_user(new)?;
                if let Some(old) = this.stored_user(&new.name)? {
                    record.note_revocations(&old);
                }
                this.store_user(&new.name, record)?;
            }
            Request::DeleteUser { name } => {
                this.existing_user(name)?;
                this.entries.push((format!("{USER}{name}").into(), None));
            }
            Request::CreateToken(new) => answer = Answer::Token(this.create_token(new)?),
            Request::DeleteToken { user, name } => {
                let mut record = this.existing_user(user)?;
                let at = record.tokens.iter().position(|it| it.name == *name);
                // The error omits the name, which may be the token itself.
                let cause = format!("user {user:?} has no token with this name. List its tokens");
                record.tokens.remove(at.ok_or(Refused::new(Refusal::NoSuchToken, cause))?);
                this.store_user(user, record)?;
            }
            Request::SetRole(role) => this.set_role(role)?,
            Request::DeleteRole { name } => this.delete_role(name)?,
            Request::ImportUsers { roles, users, dry_run } => {
                roles.iter().try_for_each(|role| this.set_role(role))?;
                for user in users {
                    this.import_user(user).map_err(|it| at_line(user, &it))?;
                }
                this.entries.retain(|_| !dry_run);
            }
            Request::MergeUsers { users: all, replace_credentials, replace_roles, dry_run } => {
                let mut users = Vec::new();
                for user in all {
                    let merged = this.merge_user(user, *replace_credentials, *replace_roles);
                    users.extend(merged.map_err(|it| at_line(user, &it))?);
                }
                this.entries.retain(|_| !dry_run);
                answer = Answer::Merged { users };
            }
            _ => return Err(Refused::about(Refusal::NotSupported, "this admin request")),
        }
        Ok((this.entries, answer))
    }

    /// Returns a stored user, or fails if the configuration defines that name.
    fn stored_user(&self, name: &str) -> Result<Option<UserRecord>, Refused> {
        if self.directory.config.table.users.contains_key(name) {
            return Err(conflict(format!(
                "cannot change user {name:?}: the configuration or COURANT_ADMIN_USER defines it. \
                 Change it there, or use another name"
            )));
        }
        Ok(self.directory.stored.users.get(name).map(|it| it.record.clone()))
    }

    fn existing_user(&self, name: &str) -> Result<UserRecord, Refused> {
        self.stored_user(name)?.ok_or_else(|| Refused::about(Refusal::NoSuchUser, name))
    }

    fn import_user(&mut self, new: &NewUser) -> Result<(), Refused> {
        self.store_user(&new.name, self.changed_user(new)?)
    }

    /// Returns `None` if the user already matches the definition.
    fn merge_user(
        &mut self,
        new: &NewUser,
        replace_credentials: bool,
        replace_roles: bool,
    ) -> Result<Option<MergedUser>, Refused> {
        let (old, mut merged) = (self.stored_user(&new.name)?, MergedUser::default());
        let mut user = self.changed_user(new)?;
        // The limits are stored among the tags, and remain unless the definition names them.
        let mut limits =
            TagsAndLimits::parse(old.as_ref().and_then(|it| it.tags.as_deref())).limits;
        if !limits.is_empty() {
            let given = TagsAndLimits::parse(user.tags.as_deref());
            limits.extend(given.limits);
            user.tags = Some(TagsAndLimits { tags: given.tags, limits }.into_stored());
        }
        if let Some(old) = old.as_ref().filter(|_| !replace_credentials) {
            merged.kept = user.keep_rotations(&new.name, old);
        }
        if !replace_roles && old.as_ref().is_some_and(|old| user.omit_revoked_roles(old)) {
            merged.kept.push("roles".to_owned());
        }
        merged.created = old.is_none();
        if let Some(old) = old {
            let changes = [
                ("password", old.password_hash != user.password_hash),
                ("tokens", old.tokens != user.tokens),
                ("roles", old.roles != user.roles),
                ("state", old.disabled != user.disabled),
                ("tags", old.tags != user.tags),
            ];
            merged.replaced.extend(changes.iter().filter(|it| it.1).map(|it| it.0.to_owned()));
        }
        self.store_user(&new.name, user)?;
        let differs = merged != MergedUser::default();
        merged.name.clone_from(&new.name);
        Ok(differs.then_some(merged))
    }

    /// Returns the record that a definition leads to.
    fn changed_user(&self, new: &NewUser) -> Result<UserRecord, Refused> {
        // A misspelled name in a request that only takes access away must not look like a success.
        let is_removal = new.disabled.is_some()
            || new.password.as_ref().is_some_and(|it| it.0.is_empty())
            || !new.remove_roles.is_empty();
        let is_definition = new.roles.is_some()
            || new.tags.is_some()
            || !new.add_roles.is_empty()
            || new.password_hash.is_some()
            || new.token_hashes.is_some();
        let (name, old) = (&new.name, self.stored_user(&new.name)?);
        let missing = || Refused::about(Refusal::NoSuchUser, name);
        let mut user = old
            .or_else(|| (is_definition || !is_removal).then(UserRecord::default))
            .ok_or_else(missing)?;
        match (&new.password, &new.password_hash) {
            (None, None) => {}
            (None, Some(Secret(hash))) => user.password_hash = Some(hash.clone()),
            (Some(Secret(password)), None) if password.is_empty() => user.password_hash = None,
            _ => {
                let advice = "Use password_hash instead, which `courant user hash` prints";
                return Err(invalid(format!("cannot import the password of {name:?}. {advice}")));
            }
        }
        if let Some(hashes) = &new.token_hashes {
            user.tokens = TokenRecord::numbered(hashes.iter().map(|it| it.0.clone()));
        }
        let (removed, mut seen) = (HashSet::<_>::from_iter(&new.remove_roles), HashSet::new());
        let kept =
            new.roles.as_ref().unwrap_or(&user.roles).iter().filter(|it| !removed.contains(it));
        let roles = kept.chain(&new.add_roles).filter(|it| seen.insert(*it)).cloned().collect();
        let exists = |role: &&String| {
            self.directory.role(role).is_some() || self.keys.contains(&format!("{ROLE}{role}"))
        };
        if let Some(role) = new.roles.iter().flatten().chain(&new.add_roles).find(|it| !exists(it))
        {
            return Err(invalid(format!(
                "cannot give user {name:?} the role {role:?}, which does not exist. Create the \
                 role first"
            )));
        }
        if let Some(role) =
            new.remove_roles.iter().find(|it| !exists(it) && !user.roles.contains(it))
        {
            return Err(Refused::about(Refusal::NoSuchRole, role));
        }
        let (disabled, tags) =
            (new.disabled.unwrap_or(user.disabled), new.tags.clone().or(user.tags));
        Ok(UserRecord { roles, disabled, tags, ..user })
    }

    fn create_token(&mut self, new: &NewToken) -> Result<model::Token, Refused> {
        let (NewToken { user, name, .. }, mut record) = (new, self.existing_user(&new.user)?);
        Name::check(name.as_bytes()).map_err(|it| invalid(format!("invalid token name: {it}")))?;
        record.tokens.retain(|it| it.name != *name || !it.is_expired());
        if record.tokens.iter().any(|it| it.name == *name) {
            return Err(conflict(format!(
                "user {user:?} already has a token {name:?}. Choose another name, and remove the \
                 old token once no client uses it"
            )));
        }
        let made = new_token().map_err(invalid)?;
        let expires = new.expires_in_ms.map(|it| wall_ms() + it.min(courant_wire::limits::MS_MAX));
        let stored = TokenRecord { name: name.clone(), hash: made.hash, expires };
        let mut token = stored.describe();
        token.token = Some(Secret(made.token));
        record.tokens.push(stored);
        self.store_user(user, record).map(|()| token)
    }

    fn store_user(&mut self, name: &str, mut record: UserRecord) -> Result<(), Refused> {
        let stored = &self.directory.stored;
        let old = stored.users.get(name).map(|it| &it.record);
        if let Some(old) = old {
            record.supersede(name, old);
        } else {
            record.created_without_login =
                record.tokens.is_empty() && record.password_hash.is_none();
        }
        let user = User::new(name, record).map_err(invalid)?;
        if user.record.tokens.len() > TOKENS_PER_USER_MAX {
            return Err(conflict(format!(
                "user {name:?} can have at most {TOKENS_PER_USER_MAX} tokens. Remove unused ones"
            )));
        }
        if user.record.tokens.iter().any(|it| it.digest() == Some(Digest::of(b"").0)) {
            return Err(invalid(format!("user {name:?} has the hash of an empty token")));
        }
        let configured =
            self.directory.config.table.first_duplicate(name, &user, &mut HashSet::new());
        if let Some(at) = configured.or(stored.first_duplicate(name, &user, &mut self.tokens)) {
            let user = name.to_owned();
            return Err(invalid(crate::access::AccessError::TokenTwice { user, ordinal: at + 1 }));
        }
        count(&mut self.counts.0, old.is_none(), USERS_MAX, "users")?;
        let old = old.map(UserRecord::to_stored);
        self.store(format!("{USER}{name}"), old.as_ref(), &user.record.to_stored())
    }

    /// Fails if a role is not one that requests can change.
    fn check_role(&self, name: &str) -> Result<(), Refused> {
        let cause = match self.directory.describe_role(name) {
            Some(role) if role.source == CONFIG_SOURCE => "the configuration defines it",
            Some(role) if role.source == BUILT_IN_SOURCE => "it is built in",
            _ => return Ok(()),
        };
        Err(conflict(format!("cannot change role {name:?}: {cause}. Use another name")))
    }

    fn set_role(&mut self, role: &model::Role) -> Result<(), Refused> {
        let (name, mut role) = (&role.name, role.clone());
        self.check_role(name)?;
        Name::check(name.as_bytes()).map_err(|it| invalid(format!("invalid role name: {it}")))?;
        let lists = [&role.publish, &role.consume, &role.configure, &role.inspect];
        let size = lists.into_iter().flatten().map(|it| it.len() + 3).sum();
        // Compiling takes longer than measuring.
        check_size(name, size)?;
        if let Some(error) = lists.into_iter().flatten().find_map(|it| Pattern::regex_error(it)) {
            return Err(invalid(format!("invalid regular expression in role {name:?}: {error}")));
        }
        role.source.clear();
        let role = Role::new(role).map_err(invalid)?.definition;
        let old = self.directory.stored.roles.get(&**name).map(|it| &it.definition);
        count(&mut self.counts.1, old.is_none(), ROLES_MAX, "roles")?;
        self.store(format!("{ROLE}{name}"), old, &role)
    }

    fn delete_role(&mut self, name: &str) -> Result<(), Refused> {
        self.check_role(name)?;
        let stored = &self.directory.stored;
        stored.roles.get(name).ok_or_else(|| Refused::about(Refusal::NoSuchRole, name))?;
        let in_use = |cause: &str| Err(conflict(format!("cannot remove role {name:?}: {cause}")));
        let has_it = |(_, user): &(_, &User)| user.record.roles.iter().any(|it| it == name);
        if stored.users_per_role.contains_key(name)
            && let Some((user, _)) = stored.users.iter().find(has_it)
        {
            return in_use(&format!("user {user:?} has it. Remove it from its users first"));
        } else if self.directory.verifier.as_ref().is_some_and(|it| it.grants(name)) {
            return in_use("a [[jwt]] entry grants it. Remove it from the entry's roles first");
        }
        self.entries.push((format!("{ROLE}{name}").into(), None));
        Ok(())
    }

    /// Adds an entry, unless it is unchanged.
    fn store<T: Serialize + Eq>(
        &mut self,
        key: String,
        old: Option<&T>,
        new: &T,
    ) -> Result<(), Refused> {
        let json = serde_json::to_string(new).map_err(invalid)?;
        check_size(&key, json.len())?;
        if old != Some(new) {
            self.entries.push((key.as_str().into(), Some(json.into())));
        }
        self.keys
            .replace(key)
            .map_or(Ok(()), |key| Err(invalid(format!("{key:?} is defined twice"))))
    }
}

fn check_size(name: &str, bytes: usize) -> Result<(), Refused> {
    if bytes > ACCOUNT_BYTES_MAX {
        return Err(invalid(format!(
            "the definition of {name:?} has more than {ACCOUNT_BYTES_MAX} bytes. Use fewer roles \
             or patterns"
        )));
    }
    Ok(())
}
