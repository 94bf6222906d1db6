//! Runs the requests for users, tokens and roles, on shard 0.

mod changes;

use crate::access::credential::PasswordCheck;
use crate::access::directory::Directory;
use crate::access::stored::USER;
use crate::access::table::{TokenRecord, UserRecord};
use crate::access::{HashError, hash_password};
use crate::admin::convert::input;
use crate::error::Refused;
use crate::platform::tasks;
use crate::session::Session;
use crate::shard::extended;
use crate::stats::audit::Audit;
use changes::Changes;
use courant_engine::{ACCOUNTS_FORMAT, Account, Definition, Operation, Record, Refusal};
use courant_wire::admin::{Answer, Request, Secret};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The default number of users or roles on a page.
const COUNT_DEFAULT: usize = 100;

pub(super) async fn run(session: &mut Session, request: &Request) -> Result<Answer, Refused> {
    let users = Arc::clone(session.local().shard.authenticator());
    let read = || {
        let allowed = session.view().and_then(|view| view.allow_everywhere());
        allowed.map(|()| users.directory()).map_err(|refusal| Refused::about(refusal, "users"))
    };
    let size = |count| input::count(count).map(|it| it.unwrap_or(COUNT_DEFAULT));
    Ok(match request {
        Request::ListUsers { after, count } => {
            Answer::Users(read()?.users(after.as_deref(), size(*count)?))
        }
        Request::ListRoles { after, count } => {
            Answer::Roles(read()?.roles(after.as_deref(), size(*count)?))
        }
        Request::ShowUser { name } => {
            let user = read()?.describe_user(name);
            Answer::User(user.ok_or_else(|| Refused::about(Refusal::NoSuchUser, name))?.into())
        }
        Request::ShowRole { name } => {
            let role = read()?.describe_role(name);
            Answer::Role(role.ok_or_else(|| Refused::about(Refusal::NoSuchRole, name))?.into())
        }
        _ => {
            let answer = change(session, request.clone()).await?;
            session.local().shard.await_user_copies().await;
            answer
        }
    })
}

async fn change(session: &mut Session, mut request: Request) -> Result<Answer, Refused> {
    permit(session, "change users or roles")?;
    let shard = Arc::clone(&session.local().shard);
    if let Request::SetUser(new) = &mut request
        && let Some(Secret(password)) = new.password.take_if(|it| !it.0.is_empty())
    {
        let old = shard.authenticator().directory().user(&new.name).map(|it| it.record.clone());
        let hash = tasks::blocking(|| rehash(old.and_then(|it| it.password_hash), password)).await;
        let hash = hash.map_err(|it| Refused::bad_option(format!("invalid password: {it}")))?;
        if new.password_hash.replace(Secret(hash)).is_some() {
            return Err(Refused::bad_option("specify either password or password_hash, not both"));
        }
    }
    let _turn = shard.users.writing.lock().await;
    // A canceled request may have left a record that is not applied yet.
    session.local_mut().write_records(|_, _| Ok(Vec::new())).await?;
    shard.load_users();
    // The user may have lost the permission while waiting.
    permit(session, "change users or roles")?;
    let (entries, answer) = Changes::of(&shard.authenticator().directory(), &request)?;
    let version = shard.lock().engine.accounts().version();
    if !entries.is_empty() {
        if let Some(check) = shard.pushes.format_check.get().filter(|_| version == 0) {
            let failed = |why| format!("cannot store a user or role: {why}");
            check(ACCOUNTS_FORMAT)
                .map_err(|it| Refused::new(Refusal::ClusterConflict, failed(it)))?;
        }
        extended::check_users(&shard, &entries)?;
        let mut audit = Audit::new(&session.local().reporter.party);
        audit.add(
            entries
                .iter()
                .flat_map(|entry| audited(&shard.authenticator().directory(), &request, entry)),
        );
        let record = Record::Defined(Arc::new(Definition::Accounts(version + 1, entries)));
        audit.end(session.local_mut().write_records(|_, _| Ok([record.clone()])).await)?;
        shard.load_users();
    }
    Ok(answer)
}

/// Starts a session in which an administrator runs a request for its future owner.
pub(super) fn session_of_owner(
    session: &Session,
    owner: &str,
    request: &Request,
) -> Result<Session, Refused> {
    let local = session.local();
    permit(session, "choose an owner")?;
    if !matches!(
        request,
        Request::SetSchedule(_) | Request::SetPush(_) | Request::RotatePush { .. }
    ) {
        return Err(Refused::bad_option("only a schedule or a push subscription has an owner"));
    }
    let principal = local.shard.authenticator().directory().principal(owner);
    let principal = principal.ok_or_else(|| {
        let mut error = Refused::about(Refusal::NoSuchUser, owner);
        if local.shard.authenticator().directory().user(owner).is_some_and(|it| it.record.disabled)
        {
            error.sentence =
                format!("user {owner:?} is disabled. Choose another owner, or enable the user");
        }
        error
    })?;
    // The request's own entry names the owner as its user.
    local.reporter.audit("delegate", format!("{USER}{owner}")).end(Ok(()))?;
    Ok(local.detached_as(Some(principal.of_client(&local.outbox.client.id)))?)
}

/// Returns the actions and the objects of a changed entry, for the audit log.
fn audited(
    directory: &Directory,
    request: &Request,
    (key, value): &Account,
) -> Vec<(&'static str, String)> {
    let change = (if value.is_some() { "set" } else { "delete" }, key.to_string());
    let user = key.strip_prefix(USER).zip(value.as_deref());
    let Some((name, json)) = user else { return vec![change] };
    let mut record: UserRecord = serde_json::from_str(json).unwrap_or_default();
    record.extract_revoked();
    let new = facts(name, &record);
    let old = directory.stored.users.get(name).map_or_default(|it| facts(name, &it.record));
    let removed = old.difference(&new).map(|(_, action, object, _)| (*action, object.clone()));
    let added = new.difference(&old).map(|(action, _, object, _)| (*action, object.clone()));
    let is_token = matches!(request, Request::CreateToken(_) | Request::DeleteToken { .. });
    (!is_token).then_some(change).into_iter().chain(removed).chain(added).collect()
}

/// The actions that add and remove a property of a user, its object, and its hash if it has one.
type Fact = (&'static str, &'static str, String, Option<String>);

/// Returns the properties of a user that have audit entries of their own.
fn facts(name: &str, user: &UserRecord) -> BTreeSet<Fact> {
    let role = |it| ("grant", "revoke", format!("role:{it} -> {USER}{name}"), None);
    let token = |it: &TokenRecord| {
        ("create", "delete", format!("token:{name}/{}", it.name), Some(it.hash.clone()))
    };
    let password = |it| ("set", "delete", format!("password:{name}"), Some(it));
    let disabled = user.disabled.then(|| ("disable", "enable", format!("{USER}{name}"), None));
    let lists = user.roles.iter().map(role).chain(user.tokens.iter().map(token));
    lists.chain(user.password_hash.clone().map(password)).chain(disabled).collect()
}

/// Checks that the session's user is an administrator.
fn permit(session: &Session, action: &str) -> Result<(), Refused> {
    let principal = session.principal()?;
    let cause = if principal.origin == courant_engine::access::Origin::Anonymous {
        "the broker has no administrator. Set COURANT_ADMIN_USER and COURANT_ADMIN_PASSWORD, \
         restart the broker, and log in as that user"
            .to_owned()
    } else if principal.is_admin() {
        return Ok(());
    } else {
        format!("user {:?} lacks the built-in role admin. Ask an administrator", principal.name)
    };
    session.local().reporter.denied(Operation::Configure, "users");
    Err(Refused::new(Refusal::NotAllowed, format!("cannot {action}: {cause}")))
}

/// Hashes a password. If it is the current one, its hash stays, and so do its connections.
#[expect(clippy::needless_pass_by_value, reason = "it runs on another thread")]
fn rehash(old: Option<String>, password: String) -> Result<String, HashError> {
    let is_same = |hash: &String| PasswordCheck::new(hash).is_ok_and(|it| it.verify(&password));
    old.filter(is_same).map_or_else(|| hash_password(&password), Ok)
}
