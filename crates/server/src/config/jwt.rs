//! The list `[[jwt]]`: the identity providers whose tokens are accepted.

use courant_protocols::jwt::JwtOptions;

use super::lists::{Cell, Column, List};

pub(super) const JWT: List<JwtOptions> = List {
    name: "jwt",
    header: "[[jwt]]",
    columns: KEYS,
    required: &["issuer", "audience"],
    unique: Some(("issuer", |it| &it.issuer)),
};

const KEYS: &[Column<JwtOptions>] = &[
    Column::new("issuer", Cell::Word(|it| &mut it.issuer), "The exact `iss` claim. Required"),
    Column::new(
        "audience",
        Cell::Word(|it| &mut it.audience),
        "A value that the `aud` claim must contain. Required",
    ),
    Column::new(
        "jwks_url",
        Cell::Word(|it| it.jwks_url.get_or_insert_default()),
        "URL of the keys. By default, it comes from the issuer's discovery document",
    ),
    Column::new(
        "jwks_file",
        Cell::Word(|it| it.jwks_file.get_or_insert_default()),
        "File with the keys, instead of a URL",
    ),
    Column::new(
        "ca_file",
        Cell::Word(|it| it.ca_file.get_or_insert_default()),
        "CA certificates to trust in addition to the system's",
    ),
    Column::new(
        "user_claim",
        Cell::Word(|it| it.user_claim.get_or_insert_default()),
        "Claim with the user's name. The default is `sub`",
    ),
    Column::new(
        "user_prefix",
        Cell::Text(|it| &mut it.user_prefix),
        "Text that is put before each user's name. Required with several issuers",
    ),
    Column::new(
        "roles_claim",
        Cell::Word(|it| it.roles_claim.get_or_insert_default()),
        "JSON pointer to the claim that selects roles. The default is `/roles`",
    ),
    Column::new(
        "roles",
        Cell::Lists(|it| &mut it.roles),
        "The roles for each value of that claim. Those under `*` apply to every token",
    ),
    Column::new(
        "rabbitmq_scopes",
        Cell::Switch(|it| &mut it.rabbitmq_scopes),
        "Also accept scopes such as `AUDIENCE.read:VHOST/PATTERN`. The default is `false`",
    ),
    Column::new(
        "dashboard_client_id",
        Cell::Word(|it| it.dashboard_client_id.get_or_insert_default()),
        "Public client with which the dashboard logs in",
    ),
    Column::new(
        "dashboard_scopes",
        Cell::Word(|it| it.dashboard_scopes.get_or_insert_default()),
        "Scopes that the dashboard requests. The default is `openid`",
    ),
];
