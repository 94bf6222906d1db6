//! The user tags that the routes of `RabbitMQ`'s management API require.
//!
//! A `RabbitMQ` permission of `.*` becomes a role for a whole namespace, which would otherwise let
//! an application manage that namespace. These checks only restrict: permissions still apply.

use super::problem::Problem;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use courant::access::tags::Tagged;
use courant::{Operation, Operations, Refusal};
use percent_encoding::percent_decode_str;

/// A tag that a request requires.
#[derive(Debug, Clone, Copy, derive_more::Display)]
pub(super) enum Tag {
    #[display("management")]
    Management,
    #[display("policymaker")]
    Policymaker,
    #[display("monitoring")]
    Monitoring,
    #[display("administrator")]
    Administrator,
}

impl Tag {
    /// Returns the tag for a route. `path` has the segments after `/api`.
    fn of_route(path: &[&str]) -> Self {
        match path {
            ["nodes", ..] => Self::Monitoring,
            ["policies", _, _] | ["parameters" | "global-parameters", ..] => Self::Policymaker,
            ["user-limits", _] | ["vhosts"] | ["vhosts", _, "connections" | "channels"] => {
                Self::Management
            }
            [
                "vhosts" | "users" | "user-limits" | "permissions" | "topic-permissions"
                | "definitions" | "all-configuration",
                ..,
            ]
            | ["operator-policies" | "vhost-limits", _, _] => Self::Administrator,
            _ => Self::Management,
        }
    }

    /// Fails unless the user has this tag, a tag that includes it, or an equivalent role.
    pub(super) fn require(
        self,
        user: Option<&Tagged>,
        method: &Method,
        vhost: &str,
    ) -> Result<(), Problem> {
        let Some(user) = user.filter(|it| !self.is_held(it, method, vhost)) else { return Ok(()) };
        let name = &user.without_permissions.name;
        let fix = match user.tags {
            Some(_) => "add the tag",
            None if user.without_permissions.has_jwt() => "add the tag to the token's scopes",
            None => "send the request",
        };
        let detail = format!(
            "cannot use this route: user {name:?} lacks the {self} tag. Ask an administrator to \
             {fix}"
        );
        Err(Problem { detail, ..Refusal::NotAllowed.into() }.with(StatusCode::UNAUTHORIZED))
    }

    /// `vhost` is empty if the request is not about one virtual host.
    pub(super) fn is_held(self, user: &Tagged, method: &Method, vhost: &str) -> bool {
        let Tagged { tags, without_permissions: roles, .. } = user;
        // If the tags are unknown, only the deletions that require an administrator are denied. A
        // JWT's administrator tag is known, because its scope becomes a role.
        let has = |tag: &str| tags.as_ref().is_none_or(|all| all.iter().any(|it| it == tag));
        match self {
            Self::Management => {
                has("management")
                    || has("policymaker")
                    || roles.grants.iter().any(|it| it.operations != Operations::NONE)
            }
            Self::Monitoring => {
                let mut whole = roles.grants.iter().filter(|it| it.pattern.is_every());
                tags.is_none()
                    || roles.may_with_all(Operation::Inspect, vhost)
                    || vhost.is_empty() && whole.any(|it| it.operations.has(Operation::Inspect))
            }
            Self::Policymaker => has("policymaker") || roles.may_make(vhost),
            Self::Administrator => {
                roles.may_make(vhost)
                    || method.is_safe() && roles.may_with_all(Operation::Inspect, vhost)
                    || tags.is_none() && !roles.has_jwt() && *method != Method::DELETE
            }
        }
    }
}

/// Checks the tag for a request of the management API.
pub(super) fn authorize(user: Option<&Tagged>, request: &Parts) -> Result<(), Problem> {
    let path: Vec<_> = request.uri.path().split('/').skip(2).take(4).collect();
    // The routes that require more than `management` have their virtual host here, if any.
    let vhost = path.get(1).filter(|_| path.first() != Some(&"nodes"));
    let vhost = percent_decode_str(vhost.unwrap_or(&"")).decode_utf8_lossy();
    Tag::of_route(&path).require(user, &request.method, &vhost)
}
