//! Users and their permissions. A permission is the role `USER@VHOST`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use courant::OrderBy as _;
use courant::access::ListenerKind;
use courant::access::tags::{Tagged, TagsAndLimits, effective};
use courant::{Credentials, Operation, Principal, Refusal};
use courant_wire::admin::{self as model, NewUser, Request, Secret, User};
use serde_json::{Value, json};

use super::error::declared;
use super::fields::Fields;
use super::listing::{Listing, Scope};
use super::{Answer, Reply, Status, user_limits};
use crate::amqp::permission::{Permission, TAGS, TopicPermission, password_hash, role, role_name};
use crate::http::caller::Caller;
use crate::http::input::{Names, Path};
use crate::http::owned;
use crate::http::problem::{Problem, not_found};

/// The value that is returned for the hash of a stored password. Sending it back changes nothing.
const HIDDEN: &str = "hidden";

fn tags(user: &Principal) -> &'static [&'static str] {
    if Operation::ALL.into_iter().all(|operation| user.may_everywhere(operation)) {
        &["administrator", "monitoring"]
    } else {
        &["monitoring"]
    }
}

pub(super) async fn whoami(caller: Caller) -> Json<Value> {
    let name = caller.user();
    let tags = match caller.tagged() {
        Some(Tagged { tags: Some(own), .. }) => json!(own),
        Some(user) if caller.principal().has_jwt() => json!(tags(&user.without_permissions)),
        _ => json!(tags(caller.principal())),
    };
    Json(json!({"name": name, "tags": tags}))
}

pub(super) async fn ask(caller: &Caller, request: Request) -> Result<model::Answer, Problem> {
    let mut session =
        caller.any_session()?.map_or_else(|| caller.session_in(caller.namespace()), Ok)?;
    Ok(session.execute(&request).await?)
}

/// Like [`ask`], but returns `None` if the user or role does not exist.
async fn find(caller: &Caller, request: Request) -> Result<Option<model::Answer>, Problem> {
    match ask(caller, request).await {
        Err(problem) if problem.status() == StatusCode::NOT_FOUND => Ok(None),
        answer => answer.map(Some),
    }
}

pub(super) async fn users(caller: &Caller) -> Result<Vec<User>, Problem> {
    let (mut all, mut after) = (Vec::new(), None);
    while let model::Answer::Users(page) =
        ask(caller, Request::ListUsers { after, count: Some(1000) }).await?
    {
        all.extend(page.items);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    Ok(all)
}

pub(super) async fn user(caller: &Caller, name: &str) -> Result<User, Problem> {
    match find(caller, Request::ShowUser { name: name.to_owned() }).await? {
        Some(model::Answer::User(user)) => Ok(*user),
        _ => Err(not_found("user", name)),
    }
}

fn render(caller: &Caller, user: &User) -> Value {
    let TagsAndLimits { tags, limits } = TagsAndLimits::parse(user.tags.as_deref());
    // A tool may send these tags back, so they must not grant more than the user has.
    let mut tags = json!(effective(tags.unwrap_or_default(), &user.roles));
    if user.source != "stored" {
        let principal = caller.connection.gate.broker.principal(&user.name);
        tags = principal.map_or(tags, |it| json!(self::tags(&it)));
    }
    let hash = if user.has_password && user.source == "stored" { HIDDEN } else { "" };
    json!({"name": user.name, "tags": tags, "limits": limits, "password_hash": hash,
           "hashing_algorithm": "rabbit_password_hashing_sha256"})
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Reply {
    listing.items(users(&caller).await?, |user| &user.name, |user| render(&caller, user))
}

pub(super) async fn without_permissions(caller: Caller, listing: Listing) -> Reply {
    let (vhosts, mut found) = (Scope(None).vhosts(&caller).await?, Vec::new());
    'users: for user in users(&caller).await? {
        for vhost in &vhosts {
            if permission(&caller, &user, vhost).await?.is_some() {
                continue 'users;
            }
        }
        found.push(user);
    }
    listing.items(found, |user| &user.name, |user| render(&caller, user))
}

pub(super) async fn show(caller: Caller, Path(name): Path<String>, listing: Listing) -> Answer {
    Ok(Json(listing.select(render(&caller, &user(&caller, &name).await?))))
}

pub(super) async fn put(caller: Caller, Path(name): Path<String>, fields: Fields) -> Status {
    let old = user(&caller, &name).await.ok();
    if let Some(old) = old.as_ref().filter(|it| it.source != "stored" && caller.is_admin())
        && is_unchanged(&caller, old, &fields).await?
    {
        return Ok(StatusCode::NO_CONTENT);
    }
    let new = definition(&caller, &name, &fields).await?;
    ask(&caller, Request::SetUser(new.into())).await.map(|_| declared(old.is_none()))
}

/// Returns true if a request repeats the password and the tag of a configured administrator.
/// Provisioning tools declare the user that they log in as.
async fn is_unchanged(caller: &Caller, old: &User, fields: &Fields) -> Result<bool, Problem> {
    let (broker, source) = (&caller.connection.gate.broker, caller.connection.source);
    let stays_admin = fields.words("tags")?.is_none_or(|it| it.iter().any(|it| it == TAGS[0].0));
    let Some(password) = fields.text("password")?.filter(|_| stays_admin) else { return Ok(false) };
    let credentials = Credentials::Password { user: &old.name, password };
    let user = broker.login_on(ListenerKind::Http, &credentials, source).await;
    Ok(user.is_ok_and(|it| it.is_admin() && it.name == old.name))
}

/// Creates or changes a user. Returns its effect, which omits that of a plaintext password.
pub(super) async fn import(
    caller: &Caller,
    name: &str,
    fields: &Fields,
) -> Result<model::MergedUser, Problem> {
    let new = definition(caller, name, fields).await?;
    let mut hashed = new.clone();
    let password = hashed.password.take_if(|it| !it.0.is_empty());
    let preview = Request::MergeUsers {
        users: vec![hashed.clone()],
        replace_credentials: true,
        replace_roles: true,
        dry_run: true,
    };
    let effect = match ask(caller, preview).await {
        Ok(model::Answer::Merged { mut users }) => users.pop(),
        _ => None,
    };
    let effect = effect.unwrap_or_default();
    // Only `set_user` takes a plaintext password. It must not remove roles, because it would record
    // that as an administrator's revocation.
    if effect.created {
        return ask(caller, Request::SetUser(new.into())).await.map(|_| effect);
    }
    if password.is_some() {
        let mut login = NewUser::new(name);
        (login.password, login.password_hash) = (password, new.password_hash);
        ask(caller, Request::SetUser(login.into())).await?;
    }
    let request = Request::ImportUsers { roles: Vec::new(), users: vec![hashed], dry_run: false };
    ask(caller, request).await.map(|_| effect)
}

/// Converts the fields of a user. Without a password or tags, the old ones stay.
async fn definition(caller: &Caller, name: &str, fields: &Fields) -> Result<NewUser, Problem> {
    let mut new = NewUser::new(name);
    // As in `RabbitMQ`, an empty hash removes the password.
    let hash = fields.text("password_hash")?;
    let password = fields.text("password")?.or(hash.filter(|it| it.is_empty()));
    let show = Request::ShowUser { name: name.to_owned() };
    // Other callers get their error from the change itself.
    let old = if caller.is_admin() { find(caller, show).await? } else { None };
    let is_new = caller.is_admin() && old.is_none();
    if is_new && (hash, password) == (Some(HIDDEN), None) {
        return Err(Problem::bad("a new user cannot have a hidden password_hash. Send a password"));
    }
    new.password = password.map(|it| Secret(it.to_owned()));
    if let Some(hash) = hash.filter(|it| !["", HIDDEN].contains(it)) {
        let hash = password_hash(hash, fields.text("hashing_algorithm")?);
        let invalid = || {
            Problem::bad(
                "password_hash must be a salted SHA-256 or SHA-512 hash in Base64, as \
                 hashing_algorithm specifies",
            )
        };
        new.password_hash = Some(Secret(hash.ok_or_else(invalid)?));
    }
    let given = fields.words("tags")?.or_else(|| is_new.then(Vec::new));
    for ((tag, role), tags) in TAGS.into_iter().zip(given.iter().cycle()) {
        let is_set = tags.iter().any(|it| it == tag);
        if is_set { &mut new.add_roles } else { &mut new.remove_roles }.push(role.to_owned());
    }
    let limits = Fields(fields.object("limits")?);
    if given.is_some() || !limits.0.is_empty() {
        let stored = if let Some(model::Answer::User(old)) = old { old.tags } else { None };
        let mut entries = TagsAndLimits::parse(stored.as_deref());
        entries.tags = given.or(entries.tags);
        for limit in limits.0.keys() {
            user_limits::update(&mut entries.limits, limit, limits.integer(limit)?)?;
        }
        new.tags = Some(entries.into_stored());
    }
    Ok(new)
}

pub(super) async fn delete(caller: Caller, Path(name): Path<String>) -> Reply {
    let warning = owned::warning(&caller, std::slice::from_ref(&name)).await;
    Ok(warning.report(&caller, remove(&caller, name).await?.into_response()))
}

/// Deletes several users. As in `RabbitMQ`, unknown names are not an error.
pub(super) async fn delete_many(caller: Caller, fields: Fields) -> Reply {
    let mut names =
        fields.words("users")?.ok_or_else(|| Problem::bad("the field \"users\" is missing"))?;
    // The caller needs its permissions until the end.
    names.order_by_key(|name| name == caller.user());
    let warning = owned::warning(&caller, &names).await;
    for name in names {
        match remove(&caller, name).await {
            Err(problem) if problem.status() != StatusCode::NOT_FOUND => return Err(problem),
            _ => {}
        }
    }
    Ok(warning.report(&caller, StatusCode::NO_CONTENT.into_response()))
}

async fn remove(caller: &Caller, name: String) -> Status {
    // The roles go first, so that a request that fails halfway can be repeated.
    for role in user(caller, &name).await?.roles {
        if let Some(vhost) =
            role.strip_prefix(&role_name(&name, "")).filter(|_| caller.user() != name)
        {
            clear_permission(caller, vhost, &name).await?;
        }
    }
    ask(caller, Request::DeleteUser { name }).await.map(|_| StatusCode::NO_CONTENT)
}

pub(super) async fn put_permission(
    caller: Caller,
    Path((vhost, name)): Names,
    mut fields: Fields,
) -> Status {
    fields.0.extend([("user".to_owned(), json!(name)), ("vhost".to_owned(), json!(vhost))]);
    set_permission(&caller, fields, &[]).await.map(|it| declared(it == Granted::New))
}

/// The relation of a permission to the user's previous one in the same virtual host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Granted {
    New,
    Changed,
    Unchanged,
}

/// Sets the role of a permission, and gives it to its user.
pub(super) async fn set_permission(
    caller: &Caller,
    fields: Fields,
    topics: &[TopicPermission],
) -> Result<Granted, Problem> {
    let permission: Permission = serde_json::from_value(fields.0.into())
        .map_err(|error| Problem::bad(format!("invalid permission: {error}")))?;
    if let Some((regex, cause)) = permission.unsupported() {
        return Err(Problem::bad(format!("unsupported regular expression {regex:?}: {cause}")));
    }
    let missing = |it: Problem| {
        if it.status() == StatusCode::NOT_FOUND { it.with(StatusCode::BAD_REQUEST) } else { it }
    };
    let old = user(caller, &permission.user).await.map_err(missing)?;
    caller.session_in(&permission.vhost).map_err(missing)?;
    let (role, mut new) = (role(&permission, topics, &mut Vec::new()), NewUser::new(old.name));
    // A configured user cannot be changed, but may have exactly this permission already.
    if old.source != "stored"
        && caller.is_admin()
        && let Some(principal) = caller.connection.gate.broker.principal(&new.name)
        && derived(&principal, &permission.vhost)
            == Some([&role.configure, &role.publish, &role.consume].map(|it| regex(it)))
    {
        return Ok(Granted::Unchanged);
    }
    let before = find(caller, Request::ShowRole { name: role.name.clone() }).await?;
    // The user `a@b` in `c` and the user `a` in `b@c` would share a role.
    if let Some(model::Answer::Role(it)) = &before
        && it.namespace != role.namespace
    {
        return Err(Problem::bad(format!("role {:?} exists for another virtual host", it.name)));
    }
    let granted = match before.filter(|_| old.roles.contains(&role.name)) {
        Some(model::Answer::Role(it)) if it.rabbitmq == role.rabbitmq => Granted::Unchanged,
        Some(_) => Granted::Changed,
        None => Granted::New,
    };
    new.add_roles.push(role.name.clone());
    let request = Request::ImportUsers { roles: vec![role], users: vec![new], dry_run: false };
    ask(caller, request).await.map(|_| granted)
}

pub(super) async fn delete_permission(caller: Caller, Path((vhost, name)): Names) -> Status {
    let user = user(&caller, &name).await?;
    if clear_permission(&caller, &vhost, &name).await? {
        Ok(StatusCode::NO_CONTENT)
    } else if permission(&caller, &user, &vhost).await?.is_some() {
        Err(Problem::bad(format!("user {name:?} has this permission from its roles. Remove those")))
    } else {
        Err(not_found("the permission of user", &name))
    }
}

/// Takes the role of a permission from its user, and deletes it. Returns false if there is none.
async fn clear_permission(caller: &Caller, vhost: &str, user: &str) -> Result<bool, Problem> {
    let (name, mut new) = (role_name(user, vhost), NewUser::new(user));
    new.remove_roles.push(name.clone());
    find(caller, Request::SetUser(new.into())).await?;
    Ok(find(caller, Request::DeleteRole { name }).await?.is_some())
}

/// Deletes the stored permissions of a virtual host, if the caller may change users.
pub(super) async fn clear_vhost(caller: &Caller, vhost: &str) -> Result<(), Problem> {
    if caller.is_admin() {
        for user in users(caller).await?.iter().filter(|it| it.source == "stored") {
            if user.roles.contains(&role_name(&user.name, vhost)) {
                clear_permission(caller, vhost, &user.name).await?;
            }
        }
    }
    Ok(())
}

/// Rejects a change of topic permissions.
pub(super) async fn reject(_: Caller) -> Problem {
    let detail = "topic permissions are not supported. For amq.topic, give the user a role whose \
                  patterns match the routing keys";
    Problem::new(Refusal::NotSupported, detail.to_owned()).with(StatusCode::BAD_REQUEST)
}

/// Returns a permission as it was written. For a user that this API does not manage alone, it is
/// derived from all roles.
async fn permission(caller: &Caller, user: &User, vhost: &str) -> Result<Option<Value>, Problem> {
    let (name, mut written) = (role_name(&user.name, vhost), None);
    if user.roles.contains(&name)
        && let Some(model::Answer::Role(role)) =
            find(caller, Request::ShowRole { name: name.clone() }).await?
    {
        written = role.rabbitmq;
    }
    let own = role_name(&user.name, "");
    let is_managed = |role: &String| role.starts_with(&own) || TAGS.iter().any(|it| it.1 == role);
    let is_derived = TagsAndLimits::parse(user.tags.as_deref()).tags.is_none()
        || user.roles.iter().any(|role| *role == name || !is_managed(role));
    let principal = || caller.connection.gate.broker.principal(&user.name).filter(|_| is_derived);
    Ok(written.or_else(|| derived(&*principal()?, vhost)).map(|[configure, write, read]| {
        let name = &user.name;
        json!({"user": name, "vhost": vhost, "configure": configure, "write": write, "read": read})
    }))
}

fn derived(user: &Principal, vhost: &str) -> Option<[String; 3]> {
    let regex = |operation| {
        let grants = user.grants.iter().filter(|grant| {
            grant.operations.has(operation)
                && grant.namespace.as_ref().is_none_or(|only| only.as_str() == vhost)
        });
        regex(&grants.map(|grant| grant.pattern.to_string()).collect::<Vec<_>>())
    };
    user.may_enter(vhost)
        .then(|| [Operation::Configure, Operation::Publish, Operation::Consume].map(regex))
}

/// Translates the patterns of a permission to one regular expression.
fn regex(patterns: &[String]) -> String {
    if patterns.iter().any(|pattern| pattern == "#") {
        return ".*".to_owned();
    }
    let (mut expressions, mut names) = (Vec::new(), Vec::new());
    for pattern in patterns.iter().map(|it| it.strip_prefix("$exchange:").unwrap_or(it)) {
        match (pattern.strip_prefix("$regex:"), pattern.strip_prefix("$queue:")) {
            (Some(expression), _) => expressions.push(expression.to_owned()),
            // `RabbitMQ` can permit publishing to all queues, but not to some of them.
            (_, Some(queues)) => names.extend((queues == "#").then(|| r"amq\.default".to_owned())),
            _ => names.push(alternative(pattern)),
        }
    }
    expressions.extend((!names.is_empty()).then(|| format!("^({})$", names.join("|"))));
    expressions.join("|")
}

fn alternative(pattern: &str) -> String {
    let (mut regex, mut separator) = (String::new(), "");
    for segment in pattern.split('.') {
        match (segment, separator) {
            ("#", "") if pattern == "#" => regex.push_str(".*"),
            ("#", "") => regex.push_str(r"(.*\.)?"),
            ("#", _) => regex.push_str(r"(\..*)?"),
            _ => {
                regex.push_str(separator);
                regex.push_str(&fancy_regex::escape(segment).replace(r"\*", "[^.]*"));
                separator = r"\.";
            }
        }
    }
    regex
}

pub(super) async fn list_permissions(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    listing.values(permissions(&caller, &users(&caller).await?, scope).await?)
}

pub(super) async fn permissions_of(caller: Caller, Path(name): Path<String>, it: Listing) -> Reply {
    it.values(permissions(&caller, &[user(&caller, &name).await?], Scope(None)).await?)
}

pub(super) async fn show_permission(caller: Caller, Path((vhost, name)): Names) -> Answer {
    let mut found =
        permissions(&caller, &[user(&caller, &name).await?], Scope(Some(vhost))).await?;
    found.pop().map(Json).ok_or_else(|| not_found("the permission of user", &name))
}

async fn permissions(caller: &Caller, users: &[User], scope: Scope) -> Result<Vec<Value>, Problem> {
    let mut found = Vec::new();
    for vhost in scope.vhosts(caller).await? {
        caller.session_in(&vhost)?;
        for user in users {
            found.extend(permission(caller, user, &vhost).await?);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regular_expression_matches_the_same_names_as_its_pattern() {
        for pattern in ["a", "a.#", "#.b", "a.#.b", "*.b", "a*", "a+b"] {
            let regex = fancy_regex::Regex::new(&regex(&[pattern.to_owned()])).unwrap();
            for name in ["a", "b", "ab", "a.b", "a.c.b", "c.b", "a.c", "a+b", "aab"] {
                let expected = courant::Pattern::new(pattern).unwrap().matches(name);
                assert_eq!(regex.is_match(name).unwrap(), expected, "{pattern} {name}");
            }
        }
    }
}
