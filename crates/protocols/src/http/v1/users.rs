//! Users, their tokens, and roles.

use crate::http::caller::Caller;
use crate::http::input::{Json, Names, Path, Query};
use crate::http::owned;
use crate::http::v1::reply::{After, Page, Reply, run};
use courant_wire::admin::{NewToken, NewUser, Request, Role, Token, User};

/// Get a user
#[utoipa::path(get, path = "/v1/users/{user}", responses((status = 200, body = User)))]
pub(crate) async fn show_user(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::ShowUser { name }).await
}

/// Create or change a user
///
/// Omitted fields keep their values. Every change of users and roles requires the role `admin`.
#[utoipa::path(put, path = "/v1/users/{user}", request_body = NewUser)]
pub(crate) async fn set_user(
    caller: Caller,
    Path(name): Path<String>,
    Json(mut new): Json<NewUser>,
) -> Reply {
    new.name = name;
    if new.disabled == Some(true) {
        return revoke(&caller, new.name.clone(), Request::SetUser(new.into())).await;
    }
    run(&caller, Request::SetUser(new.into())).await
}

/// Delete a user
///
/// This closes the user's connections.
#[utoipa::path(delete, path = "/v1/users/{user}")]
pub(crate) async fn delete_user(caller: Caller, Path(name): Path<String>) -> Reply {
    revoke(&caller, name.clone(), Request::DeleteUser { name }).await
}

/// Runs a request that ends a user's access, and reports what stops with it.
async fn revoke(caller: &Caller, user: String, request: Request) -> Reply {
    let warning = owned::warning(caller, &[user]).await;
    Ok(warning.report(caller, run(caller, request).await?))
}

/// Create a token
///
/// Only this response contains the token.
#[utoipa::path(
    post, path = "/v1/users/{user}/tokens", request_body = NewToken,
    responses((status = 201, body = Token))
)]
pub(crate) async fn create_token(
    caller: Caller,
    Path(user): Path<String>,
    Json(mut new): Json<NewToken>,
) -> Reply {
    new.user = user;
    run(&caller, Request::CreateToken(new)).await
}

/// Delete a token
///
/// This closes the connections that use it.
#[utoipa::path(delete, path = "/v1/users/{user}/tokens/{token}")]
pub(crate) async fn delete_token(caller: Caller, Path((user, name)): Names) -> Reply {
    run(&caller, Request::DeleteToken { user, name }).await
}

/// List roles
#[utoipa::path(
    get, path = "/v1/roles", tag = "users", params(After),
    responses((status = 200, body = Page<Role>))
)]
pub(crate) async fn list_roles(caller: Caller, Query(page): Query<After>) -> Reply {
    run(&caller, Request::ListRoles { after: page.after, count: page.count }).await
}

/// Get a role
#[utoipa::path(
    get, path = "/v1/roles/{role}", tag = "users", responses((status = 200, body = Role))
)]
pub(crate) async fn show_role(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::ShowRole { name }).await
}

/// Create or replace a role
///
/// The change applies to open connections.
#[utoipa::path(put, path = "/v1/roles/{role}", tag = "users", request_body = Role)]
pub(crate) async fn set_role(
    caller: Caller,
    Path(name): Path<String>,
    Json(mut role): Json<Role>,
) -> Reply {
    role.name = name;
    run(&caller, Request::SetRole(role.into())).await
}

/// Delete a role
///
/// This fails while a user has the role.
#[utoipa::path(delete, path = "/v1/roles/{role}", tag = "users")]
pub(crate) async fn delete_role(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::DeleteRole { name }).await
}
