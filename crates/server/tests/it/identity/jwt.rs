//! Logins with the JWTs of an identity provider.

use std::time::{Duration, Instant};

use courant_e2e::amqp::{Amqp, Said};
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::random::soak_seed;
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::id;
use courant_wire::limits::JWT_BYTES_MAX;
use courant_wire::mqtt::Version;
use jsonwebtoken::Algorithm;
use serde_json::json;

use super::consumers::{Consumers, amqp_consumer, publish};
use super::provider::{Key, Provider, now};
use super::{LIFETIME, Login, ROOT, add_user, call, configuration, done, fails, site};

fn start(more: &str) -> (Provider, Site) {
    let provider = Provider::start();
    let site = site(&provider.entry(more));
    (provider, site)
}

/// Returns a token that lasts for [`LIFETIME`], and the time when it expires.
fn short_token(provider: &Provider) -> (Login, Instant) {
    let expires = Instant::now() + LIFETIME;
    (provider.token(&json!({"exp": (now() + LIFETIME).as_secs_f64()})), expires)
}

/// Returns the longest token that has at most so many bytes.
fn padded(provider: &Provider, bytes: usize) -> Login {
    let token = |padding| provider.token(&json!({"padding": "x".repeat(padding)}));
    let estimate = (bytes - token(0).secret.len()) * 3 / 4;
    (0..estimate + 3).rev().map(token).find(|it| it.secret.len() <= bytes).unwrap()
}

fn update_secret(client: &mut Amqp, token: &Login) -> Said {
    client.call(0, MethodId(10, 70), |it| it.long(token.secret.as_bytes()).short(b"test")).unwrap()
}

#[test]
fn a_jwt_of_up_to_16_kib_works_on_every_protocol() {
    let (provider, site) = start("");
    for token in [provider.token(&json!({})), padded(&provider, JWT_BYTES_MAX)] {
        for login in [token.as_password(), token] {
            Consumers::connect(site.addresses(), &login).assert_served("hello");
            assert_eq!(login.call(site.addresses(), "GET /v1/me").is(200)["user"], "joe");
        }
    }
    Consumers::assert_denied(site.addresses(), &padded(&provider, JWT_BYTES_MAX + 2));
    site.await_log(&["denied a JWT", "longer than 16 KiB"]);
}

#[test]
fn rsa_ecdsa_and_eddsa_are_accepted() {
    let provider = Provider::start();
    let keys = [("rsa", Algorithm::RS256), ("ec", Algorithm::ES256), ("ed", Algorithm::EdDSA)];
    let keys = keys.map(|(id, algorithm)| Key::new(id, algorithm));
    provider.publish(&keys.each_ref());
    let (site, claims) = (site(&provider.entry("")), provider.claims(&json!({})));
    for key in keys {
        for header in [json!({}), json!({"kid": null})] {
            assert_eq!(key.sign_with(&header, &claims).outcome(site.addresses()), "ok");
        }
    }
}

#[test]
fn only_mapped_claim_values_grant_roles() {
    let (provider, site) = start("user_claim = 'name'\nuser_prefix = 'id:'\nroles_claim = '/a/b'");
    for (values, may, is_admin) in [
        (json!(["other", "staff"]), 4, false),
        (json!("ops"), 4, true),
        (json!(["root", "admin", "member", "*"]), 0, false),
    ] {
        let token = provider.token(&json!({"name": "root", "roles": "ops", "a": {"b": values}}));
        let me = token.call(site.addresses(), "GET /v1/me").json();
        assert_eq!(me["may"].as_array().map_or(0, Vec::len), may, "{values}: {me}");
        assert_eq!(me["admin"] == true, is_admin, "{values}: {me}");
        assert!(may == 0 || me["user"] == "id:root", "{me}");
    }
}

#[test]
fn an_invalid_jwt_is_denied_and_the_log_has_the_reason() {
    let (provider, foreign) = (Provider::start(), Provider::start());
    let hmac = Key::new("hmac", Algorithm::HS256);
    provider.publish(&[&provider.key, &hmac]);
    let site = site(&provider.entry(""));
    let (at, claims, time) = (site.addresses(), provider.claims(&json!({})), now().as_secs());
    add_user(at, "ann", "member");
    let text = |token: &str| Login::token("ignored", token);
    let none = provider.key.sign_with(&json!({"alg": "none"}), &claims);
    let key_url = json!({"jku": format!("{}/keys", foreign.issuer)});
    let [unsupported, signature] = ["malformed, or is not signed with RSA", "no key that matches"];
    let tokens = [
        (text("eyJ.."), unsupported),
        (text("eyJhbGciOiJFUzI1NiJ9.%.%"), unsupported),
        (text(none.secret.trim_end_matches(|it| it != '.')), unsupported),
        (none, unsupported),
        (hmac.sign(&claims), unsupported),
        (foreign.token(&json!({})), "its iss claim"),
        (provider.token(&json!({"iss": null})), "its iss claim"),
        (foreign.key.sign_with(&key_url, &claims), signature),
        (Key::new("unknown", Algorithm::ES256).sign(&claims), signature),
        (provider.token(&json!({"exp": time - 1})), "it has expired"),
        (provider.token(&json!({"exp": time - 3600})), "it has expired"),
        (provider.token(&json!({"exp": null})), "lacks the claim"),
        (provider.token(&json!({"aud": null})), "lacks the claim"),
        (provider.token(&json!({"aud": ["other"]})), "its aud claim"),
        (provider.token(&json!({"nbf": time + 600})), "its nbf claim"),
        (provider.token(&json!({"sub": null})), "its user_claim"),
        (provider.token(&json!({"sub": "a\nb"})), "its user_claim"),
        (provider.token(&json!({"sub": "root"})), "names a local user"),
        (provider.token(&json!({"sub": "ann"})), "names a local user"),
    ];
    for (token, reason) in &tokens {
        let lines = || site.server().stderr().matches(reason).count();
        let (before, started) = (lines(), Instant::now());
        assert_eq!(token.outcome(at), "bad-credentials", "{reason}");
        assert!(soak_seed().is_none() || started.elapsed() < Duration::from_millis(500));
        // Each reason is logged at most once per second.
        until(reason, || token.outcome(at) == "bad-credentials" && lines() > before);
    }
    for (token, _) in &tokens[2..6] {
        Consumers::assert_denied(at, token);
    }
    // The denials have locked nobody out, and a clock may be a minute ahead.
    assert_eq!(provider.token(&json!({"nbf": now().as_secs() + 30})).outcome(at), "ok");
    assert_eq!(foreign.requests(), 0);
    assert!(!site.server().stderr().contains("eyJ"));
}

#[test]
fn expiry_closes_idle_connections_requeues_messages_and_publishes_the_will() {
    let (provider, site) = start("");
    site.declare("DECLARE queue:jobs\nDECLARE topic:wills");
    let (at, mut admin) = (site.addresses(), site.text(ADMIN));
    admin.lines("SUB topic:wills sub_id:w").unwrap();
    admin.put("queue:jobs", b"job").unwrap();
    let (token, expires) = short_token(&provider);
    let (mut worker, mut device) =
        (token.text(at).unwrap(), Mqtt::raw(at.mqtt, Version::V5).unwrap());
    worker.line("GET queue:jobs").unwrap();
    let hello = Hello { id: "device", is_clean: true, will: Some(("wills", "gone")), expiry_s: 0 };
    assert_eq!(device.log_in(&hello, "any", &token.secret).unwrap().0, 0);
    Consumers::connect(at, &token).assert_closed(expires);
    assert!(Instant::now() + Duration::from_millis(10) > expires, "closed before the expiry");
    assert_eq!(admin.message().unwrap().body, b"gone");
    admin.line("SUB queue:jobs sub_id:j").unwrap();
    assert_eq!(admin.message().unwrap().attempt, 2);
    Consumers::assert_denied(at, &token);
}

fn check_update_secret(start: fn(&str) -> Site, is_cluster: bool) {
    let provider = Provider::start();
    let site = start(&configuration(&provider.entry("")));
    site.declare("DECLARE topic:news");
    let (at, lasting) = (site.addresses(), provider.token(&json!({})));
    let token = short_token(&provider).0;
    let [mut renewed, mut expiring] = [(); 2].map(|()| amqp_consumer(at, &token).unwrap());
    assert_eq!(update_secret(&mut renewed, &lasting).id, id::UPDATE_SECRET_OK);
    expiring.expect(id::CLOSE).unwrap();
    publish(at, "later");
    assert_eq!(renewed.expect(id::DELIVER).unwrap().body(), "later");
    assert_eq!(renewed.declare("q", 2, |_| {}).unwrap().id, id::QUEUE_DECLARE_OK);

    // The new token has fewer roles.
    call(at, r#"PUT /v1/roles/app {"publish":["q"]}"#).is(204);
    let mut heard = vec![update_secret(&mut renewed, &provider.token(&json!({"roles": "app"})))];
    let expected = if is_cluster { id::CLOSE } else { id::CANCEL };
    while heard.iter().all(|it| it.id != expected) {
        heard.push(renewed.hear().unwrap_or_else(|error| panic!("{error} after {heard:?}")));
    }
    for changes in [json!({"sub": "other"}), json!({"aud": "other"})] {
        let mut client = amqp_consumer(at, &lasting).unwrap();
        assert_eq!(update_secret(&mut client, &provider.token(&changes)).id, id::CLOSE);
    }
    // A connection with a password ignores the secret, and gains nothing from it.
    let mut client = site.amqp(&add_user(at, "ann", "app").user);
    let ops = provider.token(&json!({"sub": "ann", "roles": "ops"}));
    assert_eq!(update_secret(&mut client, &ops).id, id::UPDATE_SECRET_OK);
    assert_eq!(client.declare("other", 2, |_| {}).unwrap().code(), 403);
}

#[test]
fn update_secret_replaces_the_token() {
    check_update_secret(Site::start, false);
}

#[test]
fn update_secret_replaces_the_token_at_a_follower() {
    check_update_secret(Site::at_follower, true);
}

#[test]
fn a_new_key_is_fetched_and_a_removed_one_closes_its_connections() {
    let (provider, site) = start("");
    let (at, first) = (site.addresses(), provider.token(&json!({})));
    let mut old = Consumers::connect(at, &first);
    let second = Key::new("second", Algorithm::ES256);
    provider.publish(&[&provider.key, &second]);
    let token = second.sign(&provider.claims(&json!({})));
    until("the new key is accepted", || token.outcome(at) == "ok");
    old.assert_served("both");

    let (requests, started) = (provider.requests(), Instant::now());
    let unknown = Key::new("unknown", Algorithm::ES256).sign(&provider.claims(&json!({})));
    (0..10).for_each(|_| assert_eq!(unknown.outcome(at), "bad-credentials"));
    let fetches = 1 + usize::try_from(started.elapsed().as_secs() / 10).unwrap();
    assert!(provider.requests() <= requests + 2 * fetches, "each unknown key causes a fetch");

    let (mut new, removed) = (Consumers::connect(at, &token), Instant::now());
    provider.publish(&[&second]);
    site.reload(&configuration(&provider.entry("")));
    old.assert_closed(removed);
    assert_eq!(first.outcome(at), "bad-credentials");
    new.assert_served("second");

    let removed = Instant::now();
    site.reload(&configuration(""));
    new.assert_closed(removed);
    assert_eq!(token.outcome(at), "bad-credentials");
}

#[test]
fn saved_keys_work_after_a_restart_while_the_provider_is_down() {
    let (provider, mut site) = start("");
    let token = provider.token(&json!({}));
    assert_eq!(token.outcome(site.addresses()), "ok");
    provider.stop();
    site.kill();
    site.await_log(&["cannot fetch the keys"]);
    assert_eq!(token.outcome(site.addresses()), "ok");

    // Without keys, the error tells the client to try again.
    std::fs::remove_file(site.data().join("jwt-keys-0.json")).unwrap();
    site.kill();
    assert_eq!(token.outcome(site.addresses()), "login-unavailable");
    token.call(site.addresses(), "GET /v1/me").is(503);
    provider.publish(&[&provider.key]);
    site.reload(&configuration(&provider.entry("")));
    until("the keys are fetched", || token.outcome(site.addresses()) == "ok");
}

#[test]
fn rabbitmq_scopes_grant_what_they_name_if_they_are_enabled() {
    let (provider, site) = start("rabbitmq_scopes = true");
    site.declare("DECLARE queue:jobs\nDECLARE queue:keyed\nDECLARE queue:foreign");
    let scope = "courant.configure:%2F/own.* courant.read:*/jobs courant.write:%2F/news/* \
                 courant.read:%2F/keyed/key other.read:*/* courant.read:other/*";
    let token = provider.token(&json!({"roles": null, "scope": scope}));
    let mut client = token.text(site.addresses()).unwrap();
    client.lines("DECLARE queue:own.a\nSUB queue:jobs").unwrap();
    client.put("topic:news", b"x").unwrap();
    for denied in
        ["DECLARE queue:own-a", "SUB queue:keyed", "SUB queue:foreign", "PUB queue:jobs 1\nx"]
    {
        assert_eq!(client.refused(denied).unwrap().name, "not-allowed", "{denied}");
    }
    let monitor = provider.token(&json!({"roles": null, "scope": ["courant.tag:monitoring"]}));
    monitor.call(site.addresses(), "GET /v1/users/root").is(200);

    site.reload(&configuration(&provider.entry("")));
    monitor.call(site.addresses(), "GET /v1/users/root").is(403);
    token.call(site.addresses(), "PUT /v1/queues/own.b {}").is(403);
}

#[test]
fn a_role_that_a_provider_grants_cannot_be_removed() {
    let (_provider, site) = start("");
    done(&site, "courant role set app; courant role set other; courant role rm other");
    fails(&site, ROOT, "courant role rm app", "a [[jwt]] entry grants it");
}
