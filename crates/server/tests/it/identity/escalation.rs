//! No user can raise their own permissions.

use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;
use serde_json::json;

use super::imports::definitions;
use super::provider::Provider;
use super::{
    Login, ROOT, accounts, add_token, add_user, call, configuration, done, fails, hash_of, run,
    site, write,
};
use crate::push_admin::Endpoint;

/// Each of these would give `ann` the permissions of an administrator.
fn changes() -> Vec<String> {
    let ann = json!({"name": "ann", "roles": [ROOT]});
    let set_user = json!({"op": "set_user", "name": "ann", "roles": [ROOT]});
    let all = r#"{"configure":".*","write":".*","read":".*"}"#;
    let requests = [
        json!({"op": "import_users", "users": [ann]}),
        json!({"op": "merge_users", "users": [ann], "dry_run": true}),
        json!({"op": "import_users", "users": [ann], "dry_run": true}),
        json!({"op": "with_owner", "owner": ROOT, "request": set_user}),
        set_user,
    ];
    let routes = [
        format!("PUT /v1/users/ann {ann}"),
        format!("PUT /v1/users/boss {}", json!({"token_hashes": [hash_of("mine")]})),
        r#"PUT /v1/users/boss {"password":"mine"}"#.to_owned(),
        r#"POST /v1/users/boss/tokens {"name":"mine"}"#.to_owned(),
        r#"POST /v1/users/ann/tokens {"name":"mine"}"#.to_owned(),
        r##"PUT /v1/roles/app {"publish":["#"]}"##.to_owned(),
        r#"PUT /api/users/ann {"tags":"administrator"}"#.to_owned(),
        format!("PUT /api/permissions/%2F/ann {all}"),
        "DELETE /api/permissions/%2F/ann".to_owned(),
        "DELETE /api/users/boss".to_owned(),
    ];
    requests.iter().map(|it| format!("POST /v1/admin {it}")).chain(routes).collect()
}

/// Stores the administrator `boss`, and `ann`, who may do everything with names such as `own.a`.
fn prepare(site: &Site) -> Login {
    site.declare("DECLARE queue:own.q\nDECLARE queue:secret");
    let own = "--publish 'own.#' --consume 'own.#' --configure 'own.#' --inspect '#'";
    done(site, &format!("courant role set app {own}"));
    add_user(site.addresses(), "boss", ROOT);
    add_user(site.addresses(), "ann", "app")
}

fn assert_no_jobs(site: &Site) {
    for list in ["schedules", "pushes"] {
        assert_eq!(call(site.addresses(), &format!("GET /v1/{list}")).is(200)["items"], json!([]));
    }
}

#[test]
fn only_an_administrator_changes_users_and_roles() {
    let provider = Provider::start();
    for start in [Site::start, Site::at_follower] {
        let site = start(&configuration(&provider.entry("")));
        let (at, ann) = (site.addresses(), prepare(&site));
        let logins = [
            ann,
            add_token(at, "ann", "main"),
            add_user(at, "member", "member"),
            add_user(at, "monitor", "monitor"),
            Login::of(ADMIN),
            provider.token(&json!({"roles": ["staff", "root", "admin"]})),
        ];
        let before = accounts(at);
        for login in &logins {
            for request in changes() {
                let response = login.call(at, &request);
                let is_denied = response.body.contains(r#""name":"not-allowed""#);
                assert!(is_denied, "{} sent {request}: {response:?}", login.user);
            }
            login.call(at, &format!("POST /api/definitions {}", definitions("administrator")));
            let mut client = login.text(at).unwrap();
            let request = json!({"op": "create_token", "user": "boss", "name": "mine"});
            assert_eq!(client.refused(&format!("ADMIN {request}")).unwrap().name, "not-allowed");
        }
        assert_eq!(accounts(at), before);
        let ops = provider.token(&json!({"roles": "ops"}));
        for (login, name) in [(Login::of("boss"), "one"), (ops, "two")] {
            login.call(at, &format!("PUT /v1/users/{name} {{}}")).is(204);
        }
    }
}

#[test]
fn imports_and_topology_files_grant_nothing() {
    let site = site("");
    prepare(&site);
    let before = accounts(site.addresses());
    write(&site, "users", r#"{"name":"ann","roles":["root"]}"#);
    write(&site, "definitions.json", &definitions("administrator").to_string());
    write(&site, "users.toml", "[[users]]\nname = 'ann'\nroles = ['root']\n");
    let schedule = "[schedules.'own.s']\ncron = '@yearly'\nto = 'secret'\n";
    write(&site, "schedule.toml", schedule);
    write(&site, "owner.toml", &format!("{schedule}owner = 'root'\n"));
    for user in ["ann", ADMIN] {
        fails(&site, user, "courant user import users", "not-allowed");
        fails(&site, user, "courant import rabbitmq definitions.json --store", "not-allowed");
        fails(&site, user, "courant apply users.toml", "users");
        fails(&site, user, "courant apply owner.toml", "owner");
    }
    fails(&site, "ann", "courant apply schedule.toml", "publish permission");
    assert_eq!(accounts(site.addresses()), before);
    assert_no_jobs(&site);
}

#[test]
fn only_an_administrator_chooses_an_owner() {
    let endpoint = Endpoint::start();
    let site = site(&endpoint.allowlist());
    prepare(&site);
    let push = format!("courant push set own.p --from secret --url {}", endpoint.url());
    for command in ["courant schedule set own.s --cron @yearly --to secret", &push] {
        fails(&site, "ann", command, "not-allowed");
        for (user, owner) in [("ann", "boss"), ("ann", "ann"), (ADMIN, "boss")] {
            fails(&site, user, &format!("{command} --owner {owner}"), "role admin");
        }
    }
    assert_no_jobs(&site);
    // A user who changes where a message goes, or what it contains, becomes the owner.
    done(&site, "courant schedule set own.s --cron @yearly --to secret");
    done(&site, &push);
    fails(&site, "ann", "courant schedule set own.s --body mine", "not-allowed");
    let redirect = format!("courant push set own.p --url {}/mine", endpoint.url());
    fails(&site, "ann", &redirect, "not-allowed");
}

#[test]
fn an_owner_lends_only_its_own_permissions() {
    let site = site("");
    prepare(&site);
    let set = "courant schedule set own.s --cron @yearly";
    fails(&site, ROOT, &format!("{set} --to own.q --owner none"), "no-such-user");
    done(&site, &format!("{set} --to own.q --owner ann; courant schedule run own.s"));
    assert!(done(&site, "courant schedule ls --json").contains(r#""owner":"ann""#));
    site.await_log(&[r#"user="root""#, r#"action="delegate" object="user:ann""#]);
    let other = r#"POST /v1/admin {"op":"with_owner","owner":"ann","request":{"op":"stats"}}"#;
    call(site.addresses(), other).is(400);
    let denied = run(&site, ROOT, &format!("{set} --to secret --owner ann"));
    assert!(denied.stderr.contains(r#"user "ann" lacks the publish permission"#), "{denied:?}");
}

#[test]
fn a_jwt_owns_nothing_that_outlives_it() {
    let (provider, endpoint) = (Provider::start(), Endpoint::start());
    for start in [Site::start, Site::at_follower] {
        let site = start(&configuration(&(endpoint.allowlist() + &provider.entry(""))));
        prepare(&site);
        let [staff, ops] = ["staff", "ops"].map(|it| provider.token(&json!({"roles": it})).secret);
        let push = format!("push set own.p --from own.q --url {}", endpoint.url());
        let commands = ["schedule set own.s --cron @yearly --to own.q", &push];
        for command in commands {
            for token in [&staff, &ops] {
                site.refused(&format!("{command} --token {token}"), "a JWT cannot own");
            }
            site.refused(&format!("{command} --token {staff} --owner ann"), "role admin");
        }
        assert_no_jobs(&site);
        for command in commands {
            site.done(&format!("{command} --token {ops} --owner ann"));
        }
        for command in ["schedule set own.s --body mine", "push rotate own.p"] {
            site.refused(&format!("{command} --token {staff}"), "a JWT cannot own");
        }
        for list in ["schedule", "push"] {
            let listed = done(&site, &format!("courant {list} ls --json"));
            assert!(listed.contains(r#""owner":"ann""#), "{listed}");
        }
    }
}

#[test]
fn a_wildcard_in_a_name_or_client_id_widens_no_pattern() {
    let provider = Provider::start();
    for start in [Site::start, Site::at_follower] {
        let site = start(&configuration(&provider.entry("")));
        site.declare("DECLARE queue:user.ann\nDECLARE queue:client.ann");
        done(&site, "courant role set app --publish 'user.%u' --publish 'client.%c'");
        let publish = |user, id, queue| {
            let token = provider.token(&json!({"sub": user, "roles": "app"})).secret;
            let mut client = Mqtt::raw(site.addresses().mqtt, Version::V5).unwrap();
            let hello = Hello { id, is_clean: true, will: None, expiry_s: 0 };
            assert_eq!(client.log_in(&hello, "any", &token).unwrap().0, 0);
            client.publish_acked((&format!("$queue/{queue}.ann"), "x"), false, &[]).unwrap()
        };
        // One user keeps the client ID `ann`, because its earlier connection may still hold it.
        assert_eq!([publish("ann", "a", "user"), publish("%c", "ann", "client")], [0, 0]);
        for (user, id, queue) in [
            ("*", "b", "user"),
            ("#", "c", "user"),
            ("%c", "ann", "user"),
            ("bob", "#", "client"),
            ("bob", "a*", "client"),
        ] {
            assert_eq!(publish(user, id, queue), 0x87, "user {user} with client ID {id}");
        }
    }
}

#[test]
fn a_reload_does_not_replace_a_narrow_role_with_the_built_in_one() {
    let site = site("[[roles]]\nname = 'monitor'\ninspect = ['own.#']\n");
    let ann = add_user(site.addresses(), "ann", "monitor");
    site.reload_without_waiting(&configuration(""));
    site.await_log(&["its own admin, monitor or impersonator role is gone"]);
    ann.call(site.addresses(), "GET /v1/users").is(403);
}
