//! The groups, scopes and user names of JWTs.

use courant_e2e::broker::site::{Addresses, Site};
use courant_e2e::client::Client;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;
use serde_json::json;

use super::provider::Provider;
use super::{Login, call, configuration, site};

const HELLO: Hello<'_> = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };

fn enter(at: Addresses, token: &Login, namespace: &str) -> Option<Client> {
    let (token, namespace) = (Some(token.secret.clone()), Some(namespace.to_owned()));
    let login = courant_wire::text::Login { token, namespace, ..Default::default() };
    Client::login(at.native, &login).ok()
}

#[test]
fn a_group_with_a_space_is_one_group() {
    let provider = Provider::start();
    let site = site(&provider.entry(""));
    for (keys, claims, is_admin) in [
        ("", json!({"roles": "ops trainees"}), false),
        ("roles_separator = ' '", json!({"roles": "ops trainees"}), true),
        ("roles_separator = ' '", json!({"roles": ["ops trainees"]}), false),
        ("roles_separator = ','", json!({"roles": "a b, ops"}), true),
        ("roles_claim = '/scope'", json!({"scope": "openid ops"}), true),
        ("roles_claim = 'https://a.example/g'", json!({"https://a.example/g": "ops"}), true),
    ] {
        site.reload(&configuration(&provider.entry(keys)));
        let me = provider.token(&claims).call(site.addresses(), "GET /v1/me").json();
        assert_eq!(me["admin"] == true, is_admin, "{keys} {claims}");
    }
    site.await_log(&["ops trainees", "set roles_separator"]);
}

#[test]
fn scopes_come_from_several_claims_and_ignored_ones_are_logged() {
    let provider = Provider::start();
    let entry = |more: &str| provider.entry(&format!("rabbitmq_scopes = true\n{more}"));
    let (site, scope) = (site(&entry("")), "courant.read:*/*");
    for (keys, mut claims, logged) in [
        ("", json!({"scp": format!("openid {scope}")}), None),
        ("", json!({"authorization": {"permissions": [{"scopes": [scope]}]}}), None),
        ("", json!({"roles": [scope]}), Some("Add that to scopes_claim")),
        ("scopes_claim = 'roles'", json!({"roles": [scope]}), None),
        ("scopes_claim = ['a', 'permissions']", json!({"permissions": [scope]}), None),
        ("scopes_claim = 'a.b'", json!({"a": {"b": {"courant": "read:*/*"}}}), None),
        ("", json!({"scope": "rabbitmq.read:*/*"}), Some("set scope_prefix")),
        ("scope_prefix = ''", json!({"scope": "read:*/*"}), None),
        ("", json!({"scope": "courant.read:*/*/key"}), Some("cannot limit routing keys")),
        ("", json!({"scope": "courant.read:*/{team}*"}), Some("its variable is missing")),
        ("", json!({"scope": "courant.write:*/{a}*", "a": "am"}), Some("match amq.default")),
        ("", json!({"scope": "courant.read:%00/*"}), Some("must have the form")),
    ] {
        site.reload(&configuration(&entry(keys)));
        claims.as_object_mut().unwrap().entry("roles").or_insert(json!([]));
        let is_admitted = provider.token(&claims).outcome(site.addresses()) == "ok";
        assert_eq!(is_admitted, logged.is_none(), "{keys} {claims}");
        logged.inspect(|it| site.await_log(&["ignored a scope", "joe", it]));
    }
}

fn check_wildcards_and_variables(start: fn(&str) -> Site) {
    let provider = Provider::start();
    let site = start(&configuration(&provider.entry("rabbitmq_scopes = true")));
    let scope = "courant.configure:prod-*/{sub}-* courant.configure:prod-*/{vhost}.* \
                 courant.configure:{team}/{vhost}";
    let token = provider.token(&json!({"roles": null, "scope": scope, "team": "t*"}));
    let at = site.addresses();
    for namespace in ["prod-eu", "test"] {
        call(at, &format!("PUT /api/vhosts/{namespace}")).is(201);
    }
    let mut client = enter(at, &token, "prod-eu").unwrap();
    assert_eq!(token.call(at, "GET /v1/me?any_namespace=true").is(200)["namespace"], "prod-eu");
    // A change of roles must leave the connection as it is.
    call(at, "PUT /v1/roles/unrelated {}").is(204);
    client.lines("DECLARE queue:joe-1\nDECLARE queue:prod-eu.a").unwrap();
    for name in ["ann-1", "prod-us.a"] {
        assert_eq!(client.refused(&format!("DECLARE queue:{name}")).unwrap().name, "not-allowed");
    }
    assert!(enter(at, &token, "test").is_none() && enter(at, &token, "/").is_none());
    call(at, "PUT /api/vhosts/t*").is(201);
    enter(at, &token, "t*").unwrap();
    let star = provider.token(&json!({"roles": null, "scope": scope, "sub": "*"}));
    enter(at, &star, "prod-eu").unwrap().refused("DECLARE queue:joe-2").unwrap();
}

#[test]
fn scopes_have_wildcards_and_variables() {
    check_wildcards_and_variables(Site::start);
}

#[test]
fn scopes_have_wildcards_and_variables_at_a_follower() {
    check_wildcards_and_variables(Site::at_follower);
}

fn check_colons(start: fn(&str) -> Site) {
    const NAME: &str = "system:serviceaccount:shop:mailer";
    let provider = Provider::start();
    let site = start(&configuration(&provider.entry("user_prefix = 'k8s-'")));
    let (at, token) = (site.addresses(), provider.token(&json!({"sub": NAME, "roles": "ops"})));
    call(at, "PUT /api/vhosts/shop").is(201);
    for (name, namespace) in [
        (NAME.to_owned(), "/"),
        (format!("k8s-{NAME}"), "/"),
        (format!("shop:{NAME}"), "shop"),
        ("shop:mailer".to_owned(), "shop"),
    ] {
        let mut reader = enter(at, &token, namespace).unwrap();
        reader.lines("DECLARE topic:news\nSUB topic:news sub_id:s").unwrap();
        let mut device = Mqtt::raw(at.mqtt, Version::V5).unwrap();
        assert_eq!(device.log_in(&HELLO, &name, &token.secret).unwrap().0, 0, "{name}");
        device.publish_acked(("news", &name), false, &[]).unwrap();
        assert_eq!(reader.message().unwrap().body, name.as_bytes());
    }
    let mut device = Mqtt::raw(at.mqtt, Version::V5).unwrap();
    assert_ne!(device.log_in(&HELLO, &format!("typo:{NAME}"), &token.secret).unwrap().0, 0);
}

#[test]
fn an_mqtt_user_name_can_have_colons() {
    check_colons(Site::start);
}

#[test]
fn an_mqtt_user_name_can_have_colons_at_a_follower() {
    check_colons(Site::at_follower);
}

#[test]
fn a_jwt_is_found_after_colons_before_a_line_break_and_without_a_name() {
    use courant_e2e::mqtt::{packet, text};

    let provider = Provider::start();
    let site = site(&provider.entry(""));
    let (at, token) = (site.addresses(), provider.token(&json!({})).secret);
    Login::password("system:serviceaccount:a:b", &token).call(at, "GET /v1/me").is(200);
    assert_eq!(Login::token("", &format!("{token}\r\n")).outcome(at), "ok");
    let mut device = Mqtt::raw(at.mqtt, Version::V5).unwrap();
    let connect = packet(0x10, &[&text("MQTT"), &[5, 0x42, 0, 0, 0], &text("a"), &text(&token)]);
    device.send(&connect).unwrap();
    assert_eq!(device.hear().unwrap().body[1], 0);
}

#[test]
fn only_the_administrator_tag_reaches_the_routes_of_administrators() {
    let provider = Provider::start();
    let site = site(&provider.entry("rabbitmq_scopes = true"));
    let at = site.addresses();
    for (tag, is_admin) in [("", false), ("courant.tag:administrator", true)] {
        let scope = format!("courant.configure:*/* courant.read:*/* courant.write:*/* {tag}");
        let token = provider.token(&json!({"roles": null, "scope": scope}));
        for request in [
            "PUT /api/vhosts/v",
            r#"PUT /api/vhost-limits/v/max-queues {"value":1}"#,
            r#"PUT /api/operator-policies/%2F/p {"pattern":"q","definition":{"max-length":1}}"#,
            "POST /api/definitions {}",
            "GET /api/users",
        ] {
            let expected = if is_admin { 200..205 } else { 401..402 };
            assert!(expected.contains(&token.call(at, request).status), "{tag} {request}");
        }
        token.call(at, "GET /api/queues").is(200);
        assert_eq!(token.call(at, "GET /api/whoami").body.contains("administrator"), is_admin);
    }
}
