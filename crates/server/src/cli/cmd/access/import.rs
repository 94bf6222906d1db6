//! Stores many users and roles. The broker checks all users before the first is stored.
//!
//! An import names what it replaces. It restores revoked access only if a flag asks for that.
//! The import of another broker's users also needs a flag to change a role, or to give an existing
//! user a role or another password.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use courant::access::tags::TagsAndLimits;
use courant_wire::admin::{Answer, MergedUser, NewUser, REQUEST_BYTES_MAX, Request, Role, User};

use super::{CommonFlags, open, role};
use crate::cli::cmd::push::is_unsupported;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{plural, print_either, warn};
use crate::cli::progress::Progress;
use crate::cli::session::Session;
use crate::encoding;

/// The most names in one message.
const NAMES_MAX: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct ImportFile {
    /// One JSON object per line, with the keys of users in a configuration file
    file: PathBuf,

    /// Only report what would change
    #[arg(long)]
    dry_run: bool,

    /// Also replace rotated passwords and tokens, restore revoked ones, and enable disabled users
    #[arg(long)]
    replace_credentials: bool,

    /// Also restore the roles that an administrator has taken from a user
    #[arg(long)]
    replace_roles: bool,

    #[command(flatten)]
    common: CommonFlags,
}

/// The flags that let `--store` override the users and roles of the broker.
#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// Let --store change existing roles, and give existing users more roles
    #[arg(long = "replace-roles", requires = "store")]
    roles: bool,

    /// Let --store replace the passwords of existing users, even with revoked ones
    #[arg(long = "replace-credentials", requires = "store")]
    credentials: bool,
}

impl ImportFile {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        let Self { file, dry_run, replace_credentials, replace_roles, common } = self;
        let replace = Replace { roles: replace_roles, credentials: replace_credentials };
        let cannot = || format!("cannot import {}", file.display());
        let users = read(&file).with_context(cannot)?;
        let session = open(&common.endpoint).await.with_context(cannot)?;
        let run = |dry_run| merge(&session, &users, &replace, dry_run);
        let mut merged = run(true).await.with_context(cannot)?;
        if !dry_run {
            merged = run(false).await.with_context(cannot)?;
        }
        report(&merged, dry_run);
        let mut json = serde_json::json!({"imported": users.len()});
        if dry_run || merged.iter().any(|it| !it.kept.is_empty()) {
            json["users"] = serde_json::to_value(merged)?;
        }
        let verb = if dry_run { "would import" } else { "imported" };
        let count = plural(users.len() as u64, "user", "users");
        print_either(common.json, &json, &format!("{verb} {count}\n"))
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<NewUser>> {
    parse(encoding::text(&std::fs::read(path)?)?)
}

fn parse(text: &str) -> anyhow::Result<Vec<NewUser>> {
    let (mut users, mut seen) = (Vec::new(), HashMap::new());
    for (text, line) in text.lines().zip(1..).filter(|(text, _)| !text.trim().is_empty()) {
        // The parser's message could quote a hash.
        let mut user: NewUser = match serde_json::from_str(text) {
            Ok(user) => user,
            Err(error) => bail!(
                "line {line}, column {}: expected a JSON object with the strings name and \
                 password_hash, and the lists of strings token_hashes and roles",
                error.column()
            ),
        };
        // The broker sees only a part of the file at a time.
        let tokens = user.token_hashes.iter().flatten().map(|it| ("token", it.0.to_lowercase()));
        for key @ (what, _) in tokens.chain([("name", user.name.clone())]) {
            if let Some(first) = seen.insert(key, line) {
                bail!("line {line}: line {first} has the same {what}. Remove one of the two");
            }
        }
        user.line = Some(line);
        users.push(user);
    }
    Ok(users)
}

/// The import would change the permissions of existing users or roles.
#[derive(Debug, thiserror::Error)]
#[error(
    "nothing was imported, because the import would {effects}. {advice}If the change is intended, \
     add --replace-roles"
)]
pub(in crate::cli::cmd) struct RoleConflict {
    effects: String,
    /// A sentence with a safer fix, if the import has one.
    pub(in crate::cli::cmd) advice: &'static str,
}

/// The users of another broker that a generated configuration does not describe completely.
#[derive(Debug, Default)]
pub(in crate::cli::cmd) struct SpecialUsers<'a> {
    /// Their hashes have a new salt on every run.
    pub(in crate::cli::cmd) plaintext: HashSet<&'a str>,
    /// They are left out because they have no permissions.
    pub(in crate::cli::cmd) without_roles: Vec<&'a str>,
}

/// Stores the users and roles of a generated configuration. Returns the rest of it.
pub(in crate::cli::cmd) async fn configuration(
    endpoint: &Endpoint,
    text: &str,
    special: &SpecialUsers<'_>,
    replace: &Replace,
    dry_run: bool,
) -> anyhow::Result<String> {
    let mut rest: toml::Table = text.parse()?;
    rest.retain(|key, _| key != "roles" && key != "users");
    // Only a configuration file needs `${` to be escaped.
    let mut lists: toml::Table = text.replace("$${", "${").parse()?;
    let [roles, users] =
        ["roles", "users"].map(|key| lists.remove(key).unwrap_or(toml::Value::Array(Vec::new())));
    let (roles, mut users): (Vec<Role>, Vec<NewUser>) = (roles.try_into()?, users.try_into()?);
    let existing = super::user::all(endpoint).await?;
    let existing: HashMap<_, _> = existing.iter().map(|it| (it.name.as_str(), it)).collect();
    users.extend(demotions(&special.without_roles, &existing, replace));
    omit_administrators(&mut users, &existing, endpoint, replace);
    if !replace.credentials {
        let is_known = |name: &str| special.plaintext.contains(name) && existing.contains_key(name);
        users.iter_mut().filter(|it| is_known(&it.name)).for_each(keep_login);
    }
    let session = open(endpoint).await?;
    // The broker would reject the roles that it does not have yet.
    let mut without_roles = users.clone();
    for user in &mut without_roles {
        user.roles = None;
    }
    let mut merged = merge(&session, &without_roles, replace, true).await?;
    let changed = role::differing(&session, &roles).await?;
    let (widened, narrowed) = reassigned(&users, &existing);
    if !replace.roles {
        check_roles(&changed, &widened)?;
    }
    if !replace.credentials {
        check_credentials(&merged)?;
    }
    for (_, roles) in batches(&roles) {
        session.admin(Request::ImportUsers { roles, users: Vec::new(), dry_run }).await?;
    }
    if dry_run {
        note("would replace the roles of", "user", &[widened, narrowed].concat());
    } else {
        merged = merge(&session, &users, replace, false).await?;
    }
    note(if dry_run { "would replace" } else { "replaced" }, "role", &changed);
    report(&merged, dry_run);
    for user in users.iter().filter(|it| it.roles.iter().flatten().any(|role| role == "admin")) {
        warn(&format!("user {:?} has the role admin, which can change all users", user.name));
    }
    let replaced = merged.iter().filter(|it| !it.replaced.is_empty()).count();
    let users = plural(users.len() as u64, "user", "users");
    let roles = plural(roles.len() as u64, "role", "roles");
    let _ = if dry_run {
        writeln!(std::io::stderr(), "would store {users} and {roles}")
    } else {
        writeln!(std::io::stderr(), "stored {users} ({replaced} replaced) and {roles}")
    };
    Ok(toml::to_string(&rest)?)
}

/// Returns the changes for the stored users who have lost all permissions in the other broker.
/// Without the flag, it only warns about them.
fn demotions(names: &[&str], existing: &HashMap<&str, &User>, replace: &Replace) -> Vec<NewUser> {
    let has_roles = |it: &&User| it.source == "stored" && !it.roles.is_empty();
    let names: Vec<_> =
        names.iter().copied().filter(|it| existing.get(it).is_some_and(has_roles)).collect();
    if !replace.roles && !names.is_empty() {
        warn(&format!(
            "kept the roles of {}, although the file grants no permissions. To remove them, add \
             --replace-roles",
            listed("existing user", &names)
        ));
        return Vec::new();
    }
    let demote = |name| {
        let mut user = NewUser::new(name);
        user.roles = Some(Vec::new());
        user.tags = Some(Vec::new());
        user
    };
    names.into_iter().map(demote).collect()
}

/// Omits the existing administrators. With both flags, it omits only the configured ones and those
/// who may be running the import.
fn omit_administrators(
    users: &mut Vec<NewUser>,
    existing: &HashMap<&str, &User>,
    endpoint: &Endpoint,
    replace: &Replace,
) {
    let is_forced = replace.roles && replace.credentials && endpoint.uses_password();
    let is_admin = |it: &&User| it.roles.iter().any(|role| role == "admin");
    let is_kept = |it: &&User| {
        let is_protected = !is_forced || it.source != "stored";
        endpoint.user.as_ref() == Some(&it.name) || is_protected && is_admin(it)
    };
    for admin in users.extract_if(.., |it| existing.get(&*it.name).is_some_and(is_kept)) {
        warn(&format!(
            "user {:?} is already an administrator, and keeps its login and roles. To replace a \
             stored administrator, log in with another one's password, and add --replace-roles \
             --replace-credentials",
            admin.name
        ));
    }
    for admin in users.iter().filter(|it| existing.get(&*it.name).is_some_and(is_admin)) {
        warn(&format!("the file replaces the administrator {:?}", admin.name));
    }
}

/// Returns the existing users that would gain a role or a tag, and those that only lose roles.
fn reassigned<'a>(
    users: &'a [NewUser],
    existing: &HashMap<&str, &User>,
) -> (Vec<&'a str>, Vec<&'a str>) {
    let (mut widened, mut narrowed) = (Vec::new(), Vec::new());
    for user in users {
        let Some((old, new)) = existing.get(&*user.name).zip(user.roles.as_ref()) else { continue };
        let is_new = |tag: &String| !old.tags.iter().flatten().any(|it| it == tag);
        let gains_tag =
            TagsAndLimits::parse(user.tags.as_deref()).tags.iter().flatten().any(is_new);
        let [old, new] = [&old.roles, new].map(HashSet::<_>::from_iter);
        if gains_tag || !new.is_subset(&old) {
            widened.push(user.name.as_str());
        } else if new != old {
            narrowed.push(user.name.as_str());
        }
    }
    (widened, narrowed)
}

fn check_roles(changed: &[&str], widened: &[&str]) -> Result<(), RoleConflict> {
    let all = [("change", "existing role", changed), ("give roles to", "existing user", widened)];
    let found = all.into_iter().filter(|it| !it.2.is_empty());
    let found: Vec<_> =
        found.map(|(verb, noun, names)| format!("{verb} {}", listed(noun, names))).collect();
    if found.is_empty() {
        return Ok(());
    }
    Err(RoleConflict { effects: found.join(" and "), advice: "" })
}

fn keep_login(user: &mut NewUser) {
    user.password_hash = None;
    warn(&format!(
        "user {:?} already exists, and keeps its login. To set the file's password, add \
         --replace-credentials",
        user.name
    ));
}

/// Fails if a login would change. The broker cannot tell a new password from an outdated one, or
/// from that of another broker's user with the same name.
fn check_credentials(merged: &[MergedUser]) -> anyhow::Result<()> {
    let is_login = |it: &String| it == "password" || it == "tokens";
    let changed = merged.iter().filter(|it| it.replaced.iter().any(is_login));
    let names: Vec<_> = changed.map(|it| it.name.as_str()).collect();
    ensure!(
        names.is_empty(),
        "nothing was imported, because the import would replace the credentials of {}. Rename or \
         remove such users in the file, or add --replace-credentials if the change is intended",
        listed("existing user", &names)
    );
    Ok(())
}

/// Checks or stores the users. Running it again changes nothing.
async fn merge(
    session: &Session,
    all: &[NewUser],
    replace: &Replace,
    dry_run: bool,
) -> anyhow::Result<Vec<MergedUser>> {
    let (progress, total, mut merged) = (Progress::counting(), all.len(), Vec::new());
    for (done, users) in batches(all) {
        progress.show((done + if dry_run { 0 } else { total }) as u64, 2 * total as u64);
        let request = Request::MergeUsers {
            users: users.clone(),
            replace_credentials: replace.credentials,
            replace_roles: replace.roles,
            dry_run,
        };
        let mut answer = session.admin(request).await;
        if answer.as_ref().is_err_and(is_unsupported) {
            if dry_run && done == 0 {
                warn("the broker is too old to report changes, or to keep rotated credentials");
            }
            let roles = Vec::new();
            answer = session.admin(Request::ImportUsers { roles, users, dry_run }).await;
        }
        let answer = answer.with_context(|| match done {
            _ if dry_run => "no user was changed".to_owned(),
            _ => format!("stopped after {done} of {total} users. Run the command again"),
        })?;
        if let Answer::Merged { users } = answer {
            merged.extend(users);
        }
    }
    Ok(merged)
}

/// Prints the new and the changed users to stderr.
fn report(merged: &[MergedUser], dry_run: bool) {
    let by = |properties: fn(&MergedUser) -> &Vec<String>| {
        let mut groups = BTreeMap::<&str, Vec<&str>>::new();
        for user in merged {
            for property in properties(user) {
                groups.entry(property).or_default().push(&user.name);
            }
        }
        groups
    };
    let [create, replace, keep] = if dry_run {
        ["would create", "would replace", "would keep"]
    } else {
        ["created", "replaced", "kept"]
    };
    let created: Vec<_> = merged.iter().filter(|it| it.created).map(|it| &*it.name).collect();
    note(create, "user", &created);
    for (property, names) in by(|it| &it.replaced) {
        note(&format!("{replace} the {property} of"), "user", &names);
    }
    for (property, names) in by(|it| &it.kept) {
        let (effect, flag) = match property {
            "roles" => ("removed roles stay removed", "roles"),
            "state" => ("they stay disabled", "credentials"),
            _ => ("the file's credentials may not work, and added ones stay valid", "credentials"),
        };
        warn(&format!(
            "{keep} the changes that were made in the broker to the {property} of {}: {effect}. To \
             apply the file even if that restores revoked access, import these users with \
             --replace-{flag}",
            listed("user", &names)
        ));
    }
}

/// Prints a line such as `created 1 user ("ann")` to stderr, unless there are no names.
fn note(action: &str, noun: &str, names: &[&str]) {
    if !names.is_empty() {
        let _ = writeln!(std::io::stderr(), "{action} {}", listed(noun, names));
    }
}

fn listed(noun: &str, names: &[&str]) -> String {
    let shown = names.iter().take(NAMES_MAX).map(|it| format!("{it:?}"));
    let more = (names.len() > NAMES_MAX).then(|| format!("and {} more", names.len() - NAMES_MAX));
    let shown: Vec<_> = shown.chain(more).collect();
    format!("{} ({})", plural(names.len() as u64, noun, &format!("{noun}s")), shown.join(", "))
}

/// Splits a list into parts that fit a request. Each comes with the position of its first item.
fn batches<T: Clone + serde::Serialize>(all: &[T]) -> impl Iterator<Item = (usize, Vec<T>)> {
    let (mut bytes, mut start) = (0, 0);
    let parts = all.chunk_by(move |item, _| {
        bytes += serde_json::to_vec(item).map_or(0, |it| it.len());
        let fits = bytes < REQUEST_BYTES_MAX / 2;
        bytes = if fits { bytes } else { 0 };
        fits
    });
    parts.map(move |part| {
        start += part.len();
        (start - part.len(), part.to_vec())
    })
}
