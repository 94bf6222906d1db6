//! Runs each recipe of the manual against a mock that issues tokens with that provider's claims.

use std::sync::LazyLock;

use jsonwebtoken::Algorithm;
use serde_json::{Value, json};

use super::provider::{Key, Provider, merged, now};
use super::site;

pub(super) static RSA: LazyLock<Key> = LazyLock::new(|| Key::new("rsa=", Algorithm::RS256));

/// Returns a recipe's entry, with every URL moved to the mock, and its issuer.
fn recipe(heading: &str, provider: &Provider) -> (String, String) {
    let page = courant_e2e::binary::workspace().join("docs/guides/identity-providers.md");
    let page = std::fs::read_to_string(page).unwrap();
    let section = page.split_once(&format!("\n## {heading}\n")).unwrap().1;
    let entry = section.split("```").nth(1).unwrap().strip_prefix("toml").unwrap();
    let mut parts = entry.split("https://");
    let mut entry = parts.next().unwrap().to_owned();
    for url in parts {
        entry.extend([&provider.issuer[..], &url[url.find(['/', '"']).unwrap()..]]);
    }
    let entry = entry.replace("/var/run/secrets/kubernetes.io/serviceaccount/", &provider.path(""));
    let issuer = entry.split('"').nth(1).unwrap().to_owned();
    (entry, issuer)
}

/// Logs in an operator and a service, each given as its name and its claims.
fn check(heading: &str, provider: &Provider, key: &Value, tokens: [(&str, Value); 2]) {
    let key = merged(merged(RSA.public(), &json!({"use": "sig"})), key);
    let other = merged(key.clone(), &json!({"kid": "other", "use": "enc", "alg": "RSA-OAEP"}));
    provider.publish_json(vec![other, key]);
    let (entry, issuer) = recipe(heading, provider);
    let site = site(&format!("{entry}\n[[roles]]\nname = 'shop'\npublish = ['news']"));
    let (at, time) = (site.addresses(), now().as_secs());
    for ((name, claims), is_admin) in tokens.into_iter().zip([true, false]) {
        let claims = merged(json!({"iss": issuer, "iat": time, "exp": time + 3600}), &claims);
        let media_type = match (heading, is_admin) {
            ("Amazon Cognito", _) => None,
            // This token has the profile of RFC 9068.
            ("Auth0", false) => Some("at+jwt"),
            _ => Some("JWT"),
        };
        let token = RSA.sign_with(&json!({"typ": media_type}), &claims);
        let me = token.call(at, "GET /v1/me").is(200);
        assert!(me["user"] == name && (me["sees_all"] == true) == is_admin, "{me}");
        token.text(at).unwrap().put("topic:news", b"x").unwrap();
        let foreign = RSA.sign(&merged(claims, &json!({"aud": "other"})));
        assert_eq!(foreign.outcome(at), "bad-credentials");
    }
}

#[test]
fn keycloak() {
    let token = |name: &str, role: &str| {
        json!({"aud": ["courant", "account"], "sub": "1d2d", "typ": "Bearer", "azp": "app",
            "preferred_username": name, "email_verified": false, "scope": "profile email",
            "realm_access": {"roles": ["offline_access", role]},
            "resource_access": {"account": {"roles": ["view-profile"]}}})
    };
    let service = ("sso-service-account-app", token("service-account-app", "shop"));
    let key = json!({"x5c": ["AAAA"], "x5t": "AAAA", "x5t#S256": "AAAA"});
    check("Keycloak", &Provider::start(), &key, [("sso-kim", token("kim", "ops")), service]);
}

#[test]
fn entra_id() {
    let service = json!({"aud": "API_ID", "nbf": now().as_secs(), "azp": "app", "azpacr": "1",
        "oid": "5e1f", "sub": "5e1f", "tid": "TENANT_ID", "ver": "2.0", "roles": ["shop"]});
    let user = json!({"preferred_username": "kim@example.com", "scp": "access", "roles": ["ops"]});
    let tokens = [("sso-kim@example.com", merged(service.clone(), &user)), ("sso-5e1f", service)];
    let provider = Provider::start();
    let issuer = format!("{}/TENANT_ID/v2.0", provider.issuer);
    let key = json!({"alg": null, "x5c": ["AAAA"], "x5t": "AAAA", "issuer": issuer});
    check("Microsoft Entra ID", &provider, &key, tokens);
}

#[test]
fn auth0() {
    let user = json!({"sub": "auth0|42", "aud": ["API_ID", "userinfo"], "azp": "DASHBOARD_ID",
        "scope": "openid", "permissions": ["ops"]});
    let service = json!({"sub": "app@clients", "aud": "API_ID", "client_id": "app", "jti": "1",
        "scope": "shop", "permissions": ["shop"]});
    let tokens = [("sso-auth0|42", user), ("sso-app@clients", service)];
    check("Auth0", &Provider::start(), &json!({"x5c": ["AAAA"], "x5t": "AAAA"}), tokens);
}

#[test]
fn okta() {
    let service = json!({"ver": 1, "jti": "AT.1", "aud": "api://default", "cid": "0oa1",
        "sub": "0oa1", "scp": ["courant.shop"]});
    let user = json!({"sub": "kim", "uid": "00u1", "scp": ["openid"], "groups": ["ops"]});
    let tokens = [("sso-kim", merged(service.clone(), &user)), ("sso-0oa1", service)];
    check("Okta", &Provider::start(), &json!({}), tokens);
}

#[test]
fn cognito() {
    let user = json!({"sub": "1d2d", "aud": "DASHBOARD_ID", "token_use": "id",
        "auth_time": 1, "jti": "2", "origin_jti": "3", "email_verified": true,
        "cognito:username": "kim", "cognito:groups": ["ops"]});
    let service = json!({"sub": "SERVICE_ID", "client_id": "SERVICE_ID", "token_use": "access",
        "scope": "courant/other courant/shop"});
    let tokens = [("sso-kim", user), ("sso-SERVICE_ID", service)];
    check("Amazon Cognito", &Provider::start(), &json!({}), tokens);
}

#[test]
fn google() {
    let (provider, email) = (Provider::start(), "mailer@PROJECT.iam.gserviceaccount.com");
    let user = json!({"iss": provider.issuer.strip_prefix("http://"), "aud": "DASHBOARD_ID",
        "sub": "USER_ID", "email": "kim@example.com", "email_verified": true, "hd": "example.com"});
    let service = json!({"aud": "courant", "azp": "1", "sub": "SERVICE_ID", "email": email,
        "email_verified": true});
    let name = format!("sso-{email}");
    check(
        "Google",
        &provider,
        &json!({}),
        [("sso-kim@example.com", user), (name.as_str(), service)],
    );
}

#[test]
fn kubernetes() {
    let provider = Provider::with_tls();
    provider.require_token("first");
    let tokens =
        ["system:serviceaccount:ops:kim", "system:serviceaccount:shop:mailer"].map(|sub| {
            let parts: Vec<_> = sub.split(':').collect();
            let bound = json!({"namespace": parts[2], "pod": {"name": "pod", "uid": "1"},
            "serviceaccount": {"name": parts[3], "uid": "2"}});
            (sub, json!({"aud": ["courant"], "sub": sub, "nbf": 1, "kubernetes.io": bound}))
        });
    check("Kubernetes", &provider, &json!({}), tokens);
}
