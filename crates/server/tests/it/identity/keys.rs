//! Fetching and reading signing keys, and the reports of failures.

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD};
use courant_e2e::broker::site::Site;
use courant_e2e::broker::until;
use jsonwebtoken::Algorithm;
use serde_json::json;

use super::provider::{Key, Provider, merged, now, read_head};
use super::recipes::RSA;
use super::{ROOT, add_user, call, configuration, done, fails, run, site, write};

/// Starts a proxy that requires a password and reaches only this provider. Returns its URL and the
/// number of its tunnels.
fn proxy(provider: &Provider) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://ann:hidden@{}", listener.local_addr().unwrap());
    let target = provider.issuer.strip_prefix("https://").unwrap().to_owned();
    let tunnels = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&tunnels);
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let (head, password) = (read_head(&mut client), STANDARD.encode("ann:hidden"));
            if !head.starts_with(&format!("CONNECT {target} ")) || !head.contains(&password) {
                let _ = client.write_all(b"HTTP/1.1 407 No\r\n\r\n");
                continue;
            }
            count.fetch_add(1, Ordering::SeqCst);
            let server = TcpStream::connect(&target).unwrap();
            let _ = client.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), back] {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    (url, tunnels)
}

#[test]
fn a_fetch_has_a_user_agent() {
    let provider = Provider::start();
    provider.require("user-agent: courant/");
    let site = site(&provider.entry(""));
    assert_eq!(provider.token(&json!({})).outcome(site.addresses()), "ok");
}

#[test]
fn the_bearer_token_is_read_for_each_fetch_and_stays_with_its_origin() {
    let (provider, other) = (Provider::start(), Provider::start());
    provider.require_token("first");
    let entry = provider.entry(&format!("jwks_token_file = '{}'", provider.path("token")));
    let site = site(&entry);
    assert_eq!(provider.token(&json!({})).outcome(site.addresses()), "ok");
    let key = Key::new("second", Algorithm::ES256);
    provider.require_token("second");
    provider.publish(&[&key]);
    let token = key.sign(&provider.claims(&json!({})));
    until("the new key is fetched", || token.outcome(site.addresses()) == "ok");

    other.require_token("second");
    provider.announce(json!({"jwks_uri": format!("{}/keys", other.issuer)}));
    site.reload(&configuration(&entry));
    site.await_log(&["401", "set jwks_url and jwks_token_file"]);
}

#[test]
fn keys_are_fetched_through_a_proxy() {
    let provider = Provider::with_tls();
    let (url, tunnels) = proxy(&provider);
    let wrong = url.replace("ann", "bob");
    for (variable, no_proxy, key, outcome, is_tunneled) in [
        (&url, "", None, "ok", true),
        (&url, "127.0.0.0/8", None, "ok", false),
        (&wrong, "", None, "ok", false),
        (&wrong, "127.0.0.0/8", Some(&url), "ok", true),
        (&url, "", Some(&wrong), "login-unavailable", false),
    ] {
        let key = key.map_or_default(|it| format!("proxy_url = '{it}'"));
        let entry = provider.entry(&format!("ca_file = '{}'\n{key}", provider.path("ca.crt")));
        let site = Site::launched(&configuration(&entry), |it| {
            it.with("HTTPS_PROXY", variable).with("NO_PROXY", &no_proxy)
        });
        assert_eq!(provider.token(&json!({})).outcome(site.addresses()), outcome, "{entry}");
        if outcome != "ok" {
            site.await_log(&["through the proxy", "proxy authorization required"]);
        }
        assert!(!site.server().stderr().contains("hidden"));
        drop(site);
        assert_eq!(tunnels.swap(0, Ordering::SeqCst) > 0, is_tunneled, "{no_proxy} {entry}");
    }
}

#[test]
fn every_spelling_of_a_modulus_is_accepted() {
    let provider = Provider::start();
    let n = URL_SAFE_NO_PAD.decode(RSA.public()["n"].as_str().unwrap()).unwrap();
    let signed = [vec![0], n.clone()].concat();
    let all = [URL_SAFE.encode(&n), URL_SAFE_NO_PAD.encode(&signed), STANDARD.encode(&signed)];
    let mut keys: Vec<_> =
        all.iter().map(|n| merged(RSA.public(), &json!({"n": n, "kid": n}))).collect();
    keys.push(merged(provider.key.public(), &json!({"kid": null})));
    provider.publish_json(keys);
    let (site, claims) = (site(&provider.entry("")), provider.claims(&json!({})));
    for id in all {
        assert_eq!(RSA.sign_with(&json!({"kid": id}), &claims).outcome(site.addresses()), "ok");
    }
    assert_eq!(provider.key.sign(&claims).outcome(site.addresses()), "ok");
}

#[test]
fn config_check_rejects_files_and_settings_that_cannot_work() {
    let (provider, site) = (Provider::start(), site(""));
    let (file, check) = ("jwks_file = 'file'", "courant config check c.toml");
    for (keys, text, error) in [
        (file, r#"{"keys": []}"#, "has no keys"),
        (file, "{}", "has no keys"),
        (file, r#"{"jwks_uri": "x"}"#, "discovery document"),
        (file, r#"{"keys": [{"kty": "oct", "k": "AQAB"}]}"#, "are not RSA"),
        (file, r#"{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}"#, "24 bits"),
        (file, "-----BEGIN PUBLIC KEY-----", "it is PEM"),
        (file, "{\0}\0", "UTF-16"),
        ("jwks_token_file = 'file'", "\n", "one token"),
        ("proxy_url = 'socks5://localhost'", "", "proxy_url must"),
        ("user_claim = []", "", "non-empty"),
        ("dashboard_parameters = { state = 'x' }", "", "remove state"),
        ("dashboard_client_id = 'ui'\ndashboard_token = 'id'", "", "client ID to audience"),
    ] {
        write(&site, "file", text);
        write(&site, "c.toml", &provider.entry(keys));
        fails(&site, ROOT, check, error);
    }
    write(&site, "file", &format!("\u{feff}{}\r\n", provider.key.public()));
    write(&site, "c.toml", &provider.entry(file));
    done(&site, check);
}

#[test]
#[ignore = "needs curl"]
fn the_dashboard_may_reach_endpoints_on_other_hosts() {
    let provider = Provider::start();
    provider.announce(json!({"token_endpoint": "https://token.example/token",
        "revocation_endpoint": "https://revoke.example/revoke"}));
    let keys = format!("dashboard_client_id = 'ui'\njwks_url = '{}/keys'", provider.issuer);
    let site = site(&provider.entry(&keys));
    let policy = || done(&site, &format!("curl -sI http://{}/", site.addresses().http));
    until("the policy has both", || policy().contains("revoke.example https://token.example"));
    let keys = format!("{keys}\ndashboard_origins = 'https://listed.example'");
    site.reload(&configuration(&provider.entry(&keys)));
    assert!(policy().contains(" https://listed.example"));
}

#[test]
fn failed_fetches_are_a_problem_but_fail_no_health_check() {
    let provider = Provider::start();
    let site = site(&provider.entry(""));
    assert_eq!(provider.token(&json!({})).outcome(site.addresses()), "ok");
    provider.stop();
    site.reload(&configuration(&provider.entry("")));
    site.await_log(&["cannot fetch the keys"]);
    let explained = done(&site, "courant health; courant explain");
    assert!(explained.contains("cannot be fetched, so its JWTs will be denied in"), "{explained}");
    assert!(site.count("courant_jwt_key_fetch_failures_total{issuer=") > 0);
    until("the keys age", || site.metric("courant_jwt_key_age_seconds{issuer=") > 0.0);
    assert_eq!(site.count("courant_jwt_keys{issuer="), 1);
    provider.publish(&[&provider.key]);
    site.reload(&configuration(&provider.entry("")));
    until("the problem ends", || done(&site, "courant explain").starts_with("No problems"));
}

#[test]
fn failed_logins_are_counted_and_explained_with_the_user_and_the_reason() {
    let provider = Provider::start();
    let site = site(&provider.entry(""));
    let at = site.addresses();
    let [ann, _] = ["ann", "bob"].map(|it| add_user(at, it, "member"));
    call(at, r#"PUT /v1/users/ann {"disabled":true}"#).is(204);
    let expired = provider.token(&json!({"exp": now().as_secs() - 1}));
    for (login, user, kind, reason) in [
        (ann, "\"ann\"", "disabled-user", "the user is disabled"),
        (expired, "\"joe\"", "expired-token", "it has expired"),
        (provider.token(&json!({"aud": "other"})), "\"joe\"", "invalid-jwt", "claim is other"),
    ] {
        assert_eq!(login.outcome(at), "bad-credentials");
        assert_eq!(site.count(&format!("courant_login_failures_total{{reason=\"{kind}\"")), 1);
        site.await_log(&[user, reason]);
        let explained = done(&site, "courant explain");
        assert!(
            explained.lines().any(|it| it.contains(user) && it.contains(reason)),
            "{explained}"
        );
    }
    assert_eq!(super::Login::token("", "eyJ..").outcome(at), "bad-credentials");
    assert!(done(&site, "courant explain").contains("claim is other"));
    assert!(run(&site, "bob", "courant explain").stdout.starts_with("No problems"));
    let token = done(&site, "courant token create bob --name short --expires 3s");
    let token = super::Login::token("bob", token.trim());
    until("the token expires", || token.outcome(at) == "bad-credentials");
    site.await_log(&["\"bob\"", "the token has expired"]);
}
