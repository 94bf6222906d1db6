//! Stores many users and roles. The broker checks all of them before the first is stored.

use std::collections::{HashMap, HashSet};
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, bail};
use courant_wire::admin::{NewUser, REQUEST_BYTES_MAX, Request, Role, User};

use super::{CommonFlags, open};
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{plural, print_either, warn};
use crate::cli::progress::Progress;
use crate::encoding;

/// Imports a file with one JSON object per line.
pub(super) async fn file(path: &Path, common: &CommonFlags) -> anyhow::Result<()> {
    let cannot = || format!("cannot import {}", path.display());
    let bytes = std::fs::read(path).with_context(cannot)?;
    let users = parse(encoding::text(&bytes).with_context(cannot)?).with_context(cannot)?;
    store(&common.endpoint, &[], &users).await.with_context(cannot)?;
    let (json, count) = (serde_json::json!({"imported": users.len()}), users.len() as u64);
    print_either(common.json, &json, &format!("imported {}\n", plural(count, "user", "users")))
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

/// Stores the users and roles of a generated configuration. Returns the rest of it. It keeps the
/// existing administrators, one of whom may be running the import.
pub(in crate::cli::cmd) async fn configuration(
    endpoint: &Endpoint,
    text: &str,
) -> anyhow::Result<String> {
    let mut rest: toml::Table = text.parse()?;
    // Only a configuration file needs `${` to be escaped.
    let mut lists: toml::Table = text.replace("$${", "${").parse()?;
    let [roles, users] = ["roles", "users"].map(|key| {
        rest.remove(key).and(lists.remove(key)).unwrap_or(toml::Value::Array(Vec::new()))
    });
    let (roles, mut users): (Vec<_>, Vec<NewUser>) = (roles.try_into()?, users.try_into()?);
    let names: HashSet<_> = users.iter().map(|it| it.name.clone()).collect();
    let mut existing = super::user::all(endpoint).await?;
    existing.retain(|it| names.contains(&it.name));
    let is_admin = |it: &mut User| {
        endpoint.user.as_ref() == Some(&it.name) || it.roles.iter().any(|role| role == "admin")
    };
    for admin in existing.extract_if(.., is_admin) {
        warn(&format!("user {:?} is already an administrator, and keeps its login", admin.name));
        users.retain(|it| it.name != admin.name);
    }
    store(endpoint, &roles, &users).await?;
    for user in users.iter().filter(|it| it.roles.iter().flatten().any(|role| role == "admin")) {
        warn(&format!("user {:?} has the role admin, which can change all users", user.name));
    }
    let users = plural(users.len() as u64, "user", "users");
    let roles = plural(roles.len() as u64, "role", "roles");
    let _ = writeln!(std::io::stderr(), "stored {users} ({} replaced) and {roles}", existing.len());
    Ok(toml::to_string(&rest)?)
}

/// Stores the roles, and then checks and stores the users. Running it again changes nothing.
async fn store(endpoint: &Endpoint, roles: &[Role], users: &[NewUser]) -> anyhow::Result<()> {
    let (session, progress) = (open(endpoint).await?, Progress::counting());
    for (_, roles) in batches(roles) {
        session.admin(Request::ImportUsers { roles, users: Vec::new(), dry_run: false }).await?;
    }
    let total = users.len();
    for (start, dry_run) in [(0, true), (total, false)] {
        for (done, users) in batches(users) {
            progress.show((start + done) as u64, 2 * total as u64);
            let sent = session.admin(Request::ImportUsers { roles: Vec::new(), users, dry_run });
            sent.await.with_context(|| match done {
                _ if dry_run => "no user was changed".to_owned(),
                _ => format!("stopped after {done} of {total} users. Run the command again"),
            })?;
        }
    }
    Ok(())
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
