//! The built-in roles, and the administrators that are defined outside the list of users.
//!
//! Both are added to the users and roles of the file, so the rest of the broker treats them like
//! any others. A role that the file defines takes precedence over a built-in one for the file's
//! users. The password never appears in an error.

use std::path::Path;

use courant::{Access, AccessOptions, RoleOptions, UserOptions};

use super::environment::Environment;
use super::fault::Fault;
use super::file;

const USER: &str = "COURANT_ADMIN_USER";
const PASSWORD: &str = "COURANT_ADMIN_PASSWORD";
const PASSWORD_FILE: &str = "COURANT_ADMIN_PASSWORD_FILE";
/// The environment variables that define an administrator.
pub(super) const VARIABLES: [&str; 3] = [USER, PASSWORD, PASSWORD_FILE];

const ADMIN: &str = "admin";
/// The name of the built-in `admin` role if the file has a role of its own with that name.
const SHADOWED_ADMIN: &str = "built-in admin";

/// Adds the administrators, and the built-in roles that are in use. Returns the names of those
/// roles. With `has_store`, stored users may take the place of the hash file.
pub(super) fn complete(
    access: &mut AccessOptions,
    environment: &Environment,
    hash_file: Option<&Path>,
    has_store: bool,
) -> Result<Vec<String>, Fault> {
    let is_defined = |name: &str| access.roles.iter().any(|role| role.name == name);
    let mut built_in: Vec<_> =
        RoleOptions::built_in().into_iter().filter(|role| !is_defined(&role.name)).collect();
    let role = if is_defined(ADMIN) { SHADOWED_ADMIN } else { ADMIN };
    let file_users = access.users.len();
    if let Some((name, hash)) = from_environment(environment)? {
        add(&mut access.users, USER, (name, hash), role)?;
    }
    if let Some(path) = hash_file
        && let Some(hash) = read_hash(path, access.users.is_empty() && !has_store)?
    {
        add(&mut access.users, "admin_hash_file", (ADMIN, hash), role)?;
    }
    built_in.retain(|role| access.users.iter().any(|user| user.roles.contains(&role.name)));
    if role == SHADOWED_ADMIN && access.users.len() > file_users {
        let [admin, ..] = RoleOptions::built_in();
        built_in.push(RoleOptions { name: SHADOWED_ADMIN.to_owned(), ..admin });
    }
    let names = built_in.iter().map(|role| role.name.clone()).collect();
    access.roles.extend(built_in);
    Ok(names)
}

/// Adds an administrator. `source` is the variable or key that defines it.
fn add(
    users: &mut Vec<UserOptions>,
    source: &'static str,
    (name, hash): (&str, String),
    role: &str,
) -> Result<(), Fault> {
    let failed = |reason: String| Fault::invalid(source, reason);
    let mut user =
        UserOptions { name: name.to_owned(), password_hash: Some(hash), ..UserOptions::default() };
    // Validating the user alone attributes an error to its source instead of the file.
    let alone = AccessOptions { users: vec![user.clone()], roles: Vec::new() };
    Access::new(alone).map_err(|error| failed(error.to_string()))?;
    if users.iter().any(|other| other.name == name) {
        let fix = if source == USER {
            "in the configuration file. Choose another name, or remove one of the two definitions"
        } else {
            "by COURANT_ADMIN_USER or the list of users. Remove one of the two definitions"
        };
        return Err(failed(format!("user \"{name}\" is also defined {fix}")));
    }
    user.roles.push(role.to_owned());
    users.push(user);
    Ok(())
}

/// Returns the name and password hash that the environment specifies.
fn from_environment(environment: &Environment) -> Result<Option<(&str, String)>, Fault> {
    let failed = |name, reason: String| Err(Fault::invalid(name, reason));
    // Unlike other values, a password keeps its spaces and quotes.
    let password = environment.text(PASSWORD)?.filter(|password| !password.is_empty());
    let (name, source, password) =
        match (environment.option(USER)?, password, environment.path(PASSWORD_FILE)) {
            (None, None, None) => return Ok(None),
            (_, Some(_), Some(_)) => {
                let reason = format!("{PASSWORD_FILE} is also set. Set only one of the two");
                return failed(PASSWORD, reason);
            }
            (None, password, _) => {
                let source = if password.is_some() { PASSWORD } else { PASSWORD_FILE };
                return failed(source, format!("the administrator has no name. Set {USER} too"));
            }
            (Some(_), None, None) => {
                let reason =
                    format!("the administrator has no password. Set {PASSWORD} or {PASSWORD_FILE}");
                return failed(USER, reason);
            }
            (Some(name), Some(password), None) => (name, PASSWORD, password.to_owned()),
            (Some(name), None, Some(path)) => (name, PASSWORD_FILE, line(&path, PASSWORD_FILE)?),
        };
    match environment.password_hash(&password) {
        Ok(hash) => Ok(Some((name, hash))),
        Err(error) => failed(source, error.to_string()),
    }
}

/// Reads `admin_hash_file`, which may be missing unless `is_needed` is true.
fn read_hash(path: &Path, is_needed: bool) -> Result<Option<String>, Fault> {
    let name = "admin_hash_file";
    match path.try_exists() {
        Ok(false) if is_needed => Err(missing_hash_file(path)),
        Ok(false) => Ok(None),
        _ => line(path, name).map(Some),
    }
}

/// Returns the error for a missing `admin_hash_file` on a broker that has no other users.
pub(crate) fn missing_hash_file(path: &Path) -> Fault {
    let reason = format!(
        "there are no users, and {} does not exist. Set {USER} and {PASSWORD}, or save the output \
         of `courant user hash` in that file",
        path.display()
    );
    Fault::invalid("admin_hash_file", reason)
}

/// Returns the one line that a file contains. `name` is the variable or key that names the file.
fn line(path: &Path, name: &'static str) -> Result<String, Fault> {
    let failed = |reason: String| Fault::invalid(name, reason);
    let text = file::text(path).map_err(|fault| failed(fault.to_string()))?;
    match text.trim_end_matches(['\n', '\r']) {
        "" => Err(failed(format!("{} is empty", path.display()))),
        text if text.contains('\n') => {
            Err(failed(format!("{} must contain only one line", path.display())))
        }
        text => Ok(text.to_owned()),
    }
}
