//! Users, their tokens, and roles. No answer contains a password or a hash.

use serde::{Deserialize, Deserializer, Serialize};

use super::is_default;
use crate::quantity::some_whole;

/// A password, a token or a hash. `Debug` does not print it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[debug("Secret")]
pub struct Secret(pub String);

/// Reads a field whose value must not appear in an error.
fn unquoted<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    let expected = "password and password_hash must be strings, and token_hashes a list of strings";
    T::deserialize(input).map_err(|_| serde::de::Error::custom(expected))
}

/// The definition of a user. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NewUser {
    /// The user's name. A REST route takes it from the path.
    pub name: String,
    /// The new password. An empty one removes the password.
    #[serde(deserialize_with = "unquoted")]
    pub password: Option<Secret>,
    /// The hash of the new password, as in a configuration file.
    #[serde(deserialize_with = "unquoted")]
    pub password_hash: Option<Secret>,
    /// Replaces all tokens with those that have these hashes, as in a configuration file.
    #[serde(deserialize_with = "unquoted")]
    pub token_hashes: Option<Vec<Secret>>,
    /// Replaces all roles.
    pub roles: Option<Vec<String>>,
    /// Roles to add.
    pub add_roles: Vec<String>,
    /// Roles to remove. A role that is also added stays.
    pub remove_roles: Vec<String>,
    /// A disabled user cannot log in, and loses all connections.
    pub disabled: Option<bool>,
    /// The tags that the `RabbitMQ` API shows. They grant nothing by themselves.
    pub tags: Option<Vec<String>>,
    /// In an import, the line number that an error names.
    #[serde(deserialize_with = "some_whole")]
    pub line: Option<u64>,
}

impl NewUser {
    /// Returns a definition that has only a name.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }
}

/// A user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = UserDetails))]
#[non_exhaustive]
pub struct User {
    /// The user's name.
    pub name: String,
    /// `stored`, or `config` for a user that only the configuration can change.
    pub source: String,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    /// A disabled user cannot log in.
    pub disabled: bool,
    /// Whether the user has a password.
    pub has_password: bool,
    /// The user's tokens, including expired ones.
    pub tokens: Vec<Token>,
    /// The tags that were set through the `RabbitMQ` API.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tags: Option<Vec<String>>,
    /// The listeners whose clients act as this user if they have no credentials.
    #[serde(default, skip_serializing_if = "is_default")]
    pub anonymous_on: Vec<String>,
}

/// The effect of `merge_users` on one user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MergedUser {
    /// The user's name.
    pub name: String,
    /// Whether the user is new.
    pub created: bool,
    /// The properties that changed: `password`, `tokens`, `roles`, `state` or `tags`.
    pub replaced: Vec<String>,
    /// The properties that differ from the request, because it would have undone a rotation or a
    /// revocation: `password`, `tokens`, `roles` or `state`.
    pub kept: Vec<String>,
}

/// A token of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Token {
    /// The token's name, which is unique for its user.
    pub name: String,
    /// When the token expires, in Unix milliseconds. It is null if the token never expires.
    pub expires: Option<u64>,
    /// The token itself. Only the request that creates it returns it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub token: Option<Secret>,
}

/// The definition of a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct NewToken {
    /// The user's name. A REST route takes it from the path.
    pub user: String,
    /// A name that none of the user's tokens has.
    pub name: String,
    /// The token's lifetime in milliseconds. By default, it never expires.
    #[serde(deserialize_with = "some_whole")]
    pub expires_in_ms: Option<u64>,
}

#[expect(clippy::unnecessary_wraps, reason = "serde needs the type of the field")]
fn default_namespace() -> Option<String> {
    Some("/".to_owned())
}

/// A role. Each permission is a list of name patterns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Role {
    /// The role's name. A REST route takes it from the path.
    pub name: String,
    /// `stored`, `config` or `built-in`. A request ignores it.
    pub source: String,
    /// The namespace that the role applies to. The default is `/`. If it is null, the role applies
    /// to all namespaces.
    #[serde(default = "default_namespace")]
    pub namespace: Option<String>,
    /// The names that the role may publish to.
    pub publish: Vec<String>,
    /// The names that the role may consume from, purge and rewind.
    pub consume: Vec<String>,
    /// The names that the role may declare, bind and delete.
    pub configure: Vec<String>,
    /// The names whose counts and settings the role may view.
    pub inspect: Vec<String>,
    /// Permits any value in the AMQP property `user_id`.
    pub impersonate: bool,
    /// The `configure`, `write` and `read` expressions that the `RabbitMQ` API shows. They grant
    /// nothing by themselves.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "openapi", schema(min_items = 3, max_items = 3))]
    pub rabbitmq: Option<[String; 3]>,
}
