//! The list `[[jwt]]`: the identity providers whose tokens are accepted.

use courant_protocols::jwt::JwtOptions;

use super::lists::{Cell, Column, List, columns};

pub(super) const JWT: List<JwtOptions> = List {
    name: "jwt",
    header: "[[jwt]]",
    columns: KEYS,
    required: &["issuer", "audience"],
    unique: Some(("issuer", |it| &it.issuer)),
};

const KEYS: &[Column<JwtOptions>] = columns! {
    "issuer" => Word(issuer),
        "The exact `iss` claim. Required";
    "audience" => Word(audience),
        "A value that the `aud` claim must contain. Required";
    "jwks_url" => MaybeWord(jwks_url),
        "URL of the keys. By default, it comes from the issuer's discovery document";
    "jwks_file" => MaybeWord(jwks_file),
        "File with the keys, instead of a URL";
    "ca_file" => MaybeWord(ca_file),
        "CA certificates to trust in addition to the system's";
    "user_claim" => MaybeWord(user_claim),
        "Claim with the user's name. The default is `sub`";
    "user_prefix" => Text(user_prefix),
        "Text that is put before each user's name. Required with several issuers";
    "roles_claim" => MaybeWord(roles_claim),
        "JSON pointer to the claim that selects roles. The default is `/roles`";
    "roles" => Lists(roles),
        "The roles for each value of that claim. Those under `*` apply to every token";
    "rabbitmq_scopes" => Switch(rabbitmq_scopes),
        "Also accept scopes such as `AUDIENCE.read:VHOST/PATTERN`. The default is `false`";
    "dashboard_client_id" => MaybeWord(dashboard_client_id),
        "Public client with which the dashboard logs in";
    "dashboard_scopes" => MaybeWord(dashboard_scopes),
        "Scopes that the dashboard requests. The default is `openid`";
};
