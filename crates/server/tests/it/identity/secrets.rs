//! Passwords, tokens and their hashes appear in no output.

use courant_e2e::broker::site::Site;
use courant_e2e::cluster::WITHIN;
use serde_json::json;

use super::consumers::Consumers;
use super::provider::Provider;
use super::{
    Login, ROOT, add_token, add_user, call, configuration, done, fails, hash_of, password_hash,
    site,
};

const ROUTES: &str = "v1/users v1/users/ann v1/users/bob v1/users/root v1/roles v1/sessions \
                      v1/subscriptions v1/overview v1/me api/users api/users/ann api/users/bob \
                      api/permissions api/connections api/definitions metrics";

#[test]
fn lists_logs_metrics_exports_and_errors_contain_no_secret() {
    let provider = Provider::start();
    let mut site = Site::launched(&configuration(&provider.entry("")), |launch| {
        launch.with("COURANT_LOG_LEVEL", &"trace")
    });
    site.declare("DECLARE topic:news");
    let (at, hash) = (site.addresses(), password_hash("hunter3"));
    done(&site, "echo hunter2 | courant user set ann --role member --password-stdin");
    let bob = json!({"password_hash": hash, "roles": ["member"]});
    call(at, &format!("PUT /v1/users/bob {bob}")).is(204);
    call(at, r#"PUT /api/users/eve {"password":"hunter4","tags":""}"#).is(201);
    let (token, jwt) = (add_token(at, "ann", "main"), provider.token(&json!({})));
    let logins = [Login::password("ann", "hunter2"), token.clone(), jwt.clone()];
    let _connected = logins.map(|login| Consumers::connect(at, &login));
    Consumers::assert_denied(at, &Login::password("ann", "hunter5"));
    Consumers::assert_denied(at, &Login::token("bob", "hunter6"));

    let mut output = String::new();
    for route in ROUTES.split(' ') {
        output += &call(at, &format!("GET /{route}")).body;
    }
    output +=
        &Login::of("root").call(at, &format!("GET /v1/me?access_token={}", token.secret)).body;
    for body in [
        json!({"password_hash": "hunter7"}),
        json!({"password_hash": "$argon2id$hunter7"}),
        json!({"password_hash": hash, "password": "hunter7"}),
        json!({"token_hashes": [token.secret[1..]]}),
        json!({"token_hashes": [hash_of(&token.secret)]}),
    ] {
        output += &call(at, &format!("PUT /v1/users/new {body}")).is(400).to_string();
    }
    output += &call(at, r#"PUT /api/users/new {"password_hash":"hunter8"}"#).is(400).to_string();
    output += &done(
        &site,
        "for list in 'user ls' 'role ls' 'token ls ann' 'ls connections'; do
             courant $list; courant $list --json
         done; courant export",
    );
    output += &site.terminate(WITHIN).stderr;
    output += &done(&site, "for it in '' --json; do courant inspect data --records $it; done");
    assert!(output.contains("users-and-roles") && output.contains("token:ann/main"));

    let signature = jwt.secret.rsplit('.').next().unwrap();
    let plain = ["hunter", &token.secret[1..], signature];
    let digest = hash_of(&token.secret);
    for secret in plain.into_iter().chain(["$argon2id$v=19$m", "73616c74", &digest]) {
        // The error for an invalid hash has an example of a valid one.
        let mut lines = output.split(['\n', '}']).filter(|it| !it.contains("a PHC string such as"));
        assert_eq!(lines.find(|it| it.contains(secret)), None, "{secret}");
    }
    assert!(!output.contains("hunter"));
    for file in std::fs::read_dir(site.data()).unwrap().flatten() {
        let path = file.path();
        let bytes = std::fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        assert!(!plain.iter().any(|it| text.contains(it)), "{}", path.display());
    }
}

#[test]
fn an_error_does_not_repeat_a_secret_of_the_wrong_type() {
    let site = site("");
    for fields in [r#""password":271828"#, r#""token_hashes":"271828""#] {
        for request in [
            format!("PUT /v1/users/ann {{{fields}}}"),
            format!(r#"POST /v1/admin {{"op":"set_user","name":"ann",{fields}}}"#),
        ] {
            let error = call(site.addresses(), &request).is(400).to_string();
            assert!(!error.contains("271828"), "{request}: {error}");
        }
    }
}

#[test]
fn a_token_in_place_of_a_name_is_not_repeated() {
    let site = site("");
    let at = site.addresses();
    add_user(at, "ann", "member");
    let token = add_token(at, "ann", "main").secret;
    for name in [&token, &format!("Bearer {token}"), &format!("ann:{token}"), "last"] {
        assert_eq!(Login::of(name).outcome(at), "bad-credentials");
    }
    site.await_log(&["login refused", "last"]);
    let line = format!("courant token rm ann {token}");
    let error = fails(&site, ROOT, &line, "no-such-token");
    assert!(!(error + &site.server().stderr()).contains(&token));
}
