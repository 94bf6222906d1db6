//! The tags, limits and routes of users in the management API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use courant_e2e::broker::site::{PASSWORD, Site, all_on, user};
use courant_e2e::broker::until;
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::id;
use serde_json::json;
use sha2::{Digest as _, Sha256, Sha512};

use super::management::Api;
use crate::identity::{ROOT, root};

const ALL: &str = r#"{"configure":".*","write":".*","read":".*"}"#;

fn start(launch: fn(&str) -> Site) -> (Site, Api) {
    let site = launch(&root());
    let api = Api(site.http(ROOT));
    (site, api)
}

/// Stores a user who has `.*` in `/`.
fn add(api: &mut Api, name: &str, tags: &str) {
    let hash = BASE64.encode([b"salt", &Sha256::digest(format!("salt{PASSWORD}"))[..]].concat());
    api.call(201, &format!("PUT /users/{name} {}", json!({"password_hash": hash, "tags": tags})));
    api.call(201, &format!("PUT /permissions/%2F/{name} {ALL}"));
}

/// Requests, after the least tag that they require.
const ROUTES: &str = r#"management GET /overview
    management GET /vhosts
    management GET /health/checks/is-in-service
    management PUT /queues/%2F/q {}
    management GET /policies/%2F
    management GET /vhosts/%2F/connections
    policymaker PUT /policies/%2F/p {"pattern":"q","definition":{"max-length":1}}
    policymaker DELETE /policies/%2F/p
    policymaker GET /parameters
    monitoring GET /nodes
    monitoring GET /connections/username/other
    monitoring GET /user-limits/root
    administrator DELETE /connections/username/other
    monitoring GET /users
    monitoring GET /permissions
    monitoring GET /definitions/%2F
    administrator POST /definitions {}
    administrator PUT /operator-policies/%2F/p {"pattern":"q","definition":{"max-length":1}}
    administrator PUT /vhosts/%2F {}
    administrator DELETE /vhosts/%2F/
    administrator DELETE /vhosts/%252F?escaped=twice"#;

#[test]
fn each_route_requires_its_tag() {
    let (site, mut admin) = start(Site::start);
    for tag in ["", "impersonator", "management", "policymaker", "monitoring", "administrator"] {
        add(&mut admin, &format!("u{tag}"), tag);
        let mut http = site.http(&format!("u{tag}"));
        for row in ROUTES.lines() {
            let words: Vec<_> = row.trim().splitn(4, ' ').chain([""]).collect();
            let is_allowed = [words[0], "administrator"].contains(&tag)
                || words[0] == "management" && ["policymaker", "monitoring"].contains(&tag);
            let reply = http.call(&format!("{} /api{}", words[1], words[2]), words[3]).unwrap();
            let expected = if is_allowed { 200..205 } else { 401..402 };
            assert!(expected.contains(&reply.status), "{tag:?} {row}: {reply:?}");
        }
    }
    assert_eq!(Api(site.http("umanagement")).get("/whoami")["tags"], json!(["management"]));
    site.await_log(&["denied", "management API"]);
}

#[test]
fn a_permission_in_the_configuration_does_not_delete_its_vhost() {
    let app = user("app@/", &format!("namespace = '/'\n{}", all_on("'#'")));
    let site = Site::start(&app.replacen("app@/", "app", 1));
    Api(site.http("app")).run(
        "201 PUT /queues/%2F/q\n204 PUT /vhosts/%2F\n401 DELETE /vhosts/%2F\n200 GET /queues/%2F/q",
    );
}

#[test]
fn a_user_sees_and_closes_only_its_own_connections() {
    let (site, mut admin) = start(Site::start);
    add(&mut admin, "ann", "management");
    let (mut own, mut other, mut ann) = (site.amqp("ann"), site.amqp(ROOT), Api(site.http("ann")));
    assert_eq!(ann.get("/connections?columns=user"), json!([{"user": "ann"}]));
    let listed = admin.get("/connections/username/root");
    let name = listed[0]["name"].as_str().unwrap();
    ann.run(&format!("401 GET /connections/{name}\n401 DELETE /connections/{name}"));
    ann.run("204 DELETE /connections/username/ann");
    own.expect(id::CLOSE).unwrap();
    assert_eq!(other.declare("q", 0, |_| {}).unwrap().id, id::QUEUE_DECLARE_OK);
}

#[test]
fn a_configured_administrator_can_be_granted_what_it_has() {
    let (_site, mut api) = start(Site::start);
    api.run(&format!(
        r#"201 PUT /vhosts/v
           204 PUT /permissions/v/root {ALL}
           400 PUT /permissions/v/root {{"configure":"","write":"","read":".*"}}
           204 PUT /users/root {{"password":"{PASSWORD}","tags":"administrator"}}
           400 PUT /users/root {{"password":"{PASSWORD}","tags":""}}
           400 PUT /users/root {{"password":"other","tags":"administrator"}}"#
    ));
}

#[test]
fn users_without_permissions_are_listed_and_deleted_together() {
    let (_site, mut api) = start(Site::start);
    add(&mut api, "ann", "");
    api.run("201 PUT /users/bob {}");
    assert_eq!(api.get("/users/without-permissions?columns=name"), json!([{"name": "bob"}]));
    api.run(r#"204 POST /users/bulk-delete {"users":["ann","none","bob"]}"#);
    api.run("404 GET /users/ann\n404 GET /users/bob");
}

#[test]
fn an_export_keeps_sha_512_hashes_and_limits() {
    let hash = BASE64.encode([b"salt", &Sha512::digest(format!("salt{PASSWORD}"))[..]].concat());
    let ann = json!({"name": "ann", "password_hash": hash, "tags": ["monitoring"],
        "hashing_algorithm": "rabbit_password_hashing_sha512", "limits": {"max-channels": 5}});
    for is_command in [false, true] {
        let ((site, mut api), export) = (start(Site::start), json!({"users": [ann]}));
        if is_command {
            std::fs::write(site.folder().join("d.json"), export.to_string()).unwrap();
            let login = format!("COURANT_USER={ROOT} COURANT_PASSWORD={PASSWORD}");
            let ended =
                site.shell(&format!("export {login}; courant import rabbitmq d.json --store"));
            assert!(ended.status.success(), "{ended:?}");
        } else {
            api.call(204, &format!("POST /definitions {export}"));
        }
        assert_eq!(Api(site.http("ann")).get("/user-limits/ann")[0]["value"], ann["limits"]);
        let client = courant_e2e::amqp::Amqp::raw(site.addresses().amqp).unwrap();
        assert!(client.open_as("ann", "wrong").is_err());
    }
}

#[test]
fn the_limits_of_a_user_apply_and_survive_a_change_of_tags() {
    for launch in [Site::start, Site::at_follower] {
        let (site, mut api) = start(launch);
        add(&mut api, "ann", "");
        api.run(
            r#"204 PUT /user-limits/ann/max-connections {"value":1}
               204 PUT /user-limits/ann/max-channels {"value":1}
               400 PUT /user-limits/ann/max-queues {"value":1}
               404 PUT /user-limits/none/max-channels {"value":1}
               204 PUT /users/ann {"tags":"management"}"#,
        );
        let limits = json!({"max-connections": 1, "max-channels": 1});
        assert_eq!(api.get("/user-limits"), json!([{"user": "ann", "value": limits}]));
        assert_eq!(api.get("/users/ann")["tags"], json!(["management"]));
        let mut first = site.amqp("ann");
        assert!(site.addresses().text("ann").is_err());
        first.say(2, MethodId(20, 10), |it| it.short(b"")).unwrap();
        while first.hear().unwrap().id != id::CLOSE {}
        drop(first);
        until("the connection no longer counts", || site.addresses().text("ann").is_ok());
        api.run("204 DELETE /user-limits/ann/max-connections");
        let _both = [site.text("ann"), site.text("ann")];
    }
}

fn put_natively(api: &mut Api, path: &str, body: &serde_json::Value) {
    let reply = api.0.call(&format!("PUT /v1/{path}"), body.to_string()).unwrap();
    assert!(reply.status < 300, "{reply:?}");
}

#[test]
fn a_limit_changes_neither_the_tags_nor_the_access_of_a_user() {
    let (site, mut api) = start(Site::start);
    for (name, roles) in [("ann", json!(["admin"])), ("bob", json!([]))] {
        put_natively(
            &mut api,
            &format!("users/{name}"),
            &json!({"password": PASSWORD, "roles": roles}),
        );
    }
    api.call(201, &format!("PUT /permissions/%2F/bob {ALL}"));
    for name in ["ann", "bob"] {
        let view = |api: &mut Api| {
            let (mut own, path) = (Api(site.http(name)), format!("/users/{name}"));
            own.run("200 GET /nodes\n200 GET /definitions");
            [
                own.get("/whoami"),
                api.get(&path)["tags"].take(),
                api.get(&format!("{path}/permissions")),
            ]
        };
        let (before, limit) = (view(&mut api), format!("/user-limits/{name}/max-channels"));
        api.call(204, &format!(r#"PUT {limit} {{"value":9}}"#));
        assert_eq!(view(&mut api), before);
        api.call(204, &format!("DELETE {limit}"));
        assert_eq!(view(&mut api), before);
    }
}

#[test]
fn limits_are_set_without_tags() {
    let (_site, mut api) = start(Site::start);
    add(&mut api, "ann", "management");
    api.run(r#"204 PUT /users/ann {"limits":{"max-channels":5}}"#);
    let expected = json!({"tags": ["management"], "limits": {"max-channels": 5}});
    assert_eq!(api.get("/users/ann?columns=tags,limits"), expected);
}

#[test]
fn whoami_follows_a_change_of_roles() {
    let (site, mut api) = start(Site::start);
    add(&mut api, "ann", "administrator");
    put_natively(&mut api, "users/ann", &json!({"roles": ["monitor"]}));
    assert_eq!(Api(site.http("ann")).get("/whoami")["tags"], json!(["monitoring"]));
}

#[test]
fn a_role_in_another_vhost_does_not_reveal_connections() {
    let (site, mut api) = start(Site::start);
    add(&mut api, "ann", "");
    put_natively(&mut api, "roles/viewer", &json!({"namespace": "v", "inspect": ["#"]}));
    put_natively(&mut api, "users/ann", &json!({"roles": ["ann@/", "viewer"]}));
    let (_other, mut ann) = (site.amqp(ROOT), Api(site.http("ann")));
    for path in ["/connections", "/channels", "/connections/username/root"] {
        assert_eq!(ann.get(path), json!([]), "{path}");
    }
}
