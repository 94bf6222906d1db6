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
    "audience" => Words(audience),
        "The audience claim must contain one of these values. Required";
    "audience_claim" => Words(audience_claim),
        "Claim with the audience. The first that a token has is used. The default is `aud`";
    "jwks_url" => MaybeWord(jwks_url),
        "URL of the keys. By default, it comes from the issuer's discovery document";
    "jwks_file" => MaybeWord(jwks_file),
        "File with the keys, instead of a URL";
    "jwks_token_file" => MaybeWord(jwks_token_file),
        "File with a bearer token for fetching the keys. It is read for each request";
    "ca_file" => MaybeWord(ca_file),
        "CA certificates to trust in addition to the system's";
    "proxy_url" => MaybeText(proxy_url),
        "HTTP proxy for fetching the keys. By default, `HTTPS_PROXY` and `NO_PROXY` apply";
    "user_claim" => Words(user_claim),
        "Claim with the user's name. The first that a token has is used. The default is `sub`";
    "user_prefix" => Text(user_prefix),
        "Text that is put before each user's name. Required with several issuers";
    "roles_claim" => Words(roles_claim),
        "Claims whose values select roles. The default is `roles`";
    "roles_separator" => MaybeText(roles_separator),
        "Splits such a claim if it is one string. By default, only `scope` and `scp` are split";
    "roles" => Lists(roles),
        "The roles for each value of these claims. Those under `*` apply to every token";
    "rabbitmq_scopes" => Switch(rabbitmq_scopes),
        "Also accept scopes such as `AUDIENCE.read:VHOST/PATTERN`. The default is `false`";
    "scopes_claim" => Words(scopes_claim),
        "Claims that have such scopes, in addition to `scope` and `scp`";
    "scope_prefix" => MaybeText(scope_prefix),
        "Text before each such scope, which can be empty. The default is the audience and a dot";
    "dashboard_client_id" => MaybeWord(dashboard_client_id),
        "Public client with which the dashboard logs in";
    "dashboard_scopes" => MaybeWord(dashboard_scopes),
        "Scopes that the dashboard requests. The default is `openid`";
    "dashboard_token" => MaybeWord(dashboard_token),
        "Token that the dashboard logs in with: `access` (the default), `id` or `id-implicit`";
    "dashboard_parameters" => Pairs(dashboard_parameters),
        "Further parameters of the dashboard's login request, such as `audience`. They are public";
    "dashboard_origins" => Words(dashboard_origins),
        "Origins of the provider's endpoints, if the broker cannot read its discovery document";
};
