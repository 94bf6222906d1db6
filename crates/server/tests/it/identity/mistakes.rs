//! Imports and commands do not widen access, restore a credential or stop work unnoticed.

use courant_e2e::broker::site::{PASSWORD, Site};
use courant_e2e::broker::until;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use serde_json::json;

use super::imports::{definitions, devices};
use super::{
    Login, ROOT, accounts, add_token, add_user, call, configuration, done, fails, hash_of,
    password_hash, site, write,
};

const DENIED: &str = "bad-credentials";

/// Runs a `courant` command, whose output must contain all `parts`.
#[track_caller]
fn prints(site: &Site, command: &str, parts: &[&str]) {
    let output = done(site, &format!("courant {command} 2>&1"));
    assert!(parts.iter().all(|it| output.contains(it)), "{command}: {output}");
}

/// Writes `USER.conf`, the configuration of a Mosquitto broker that has one user.
fn mosquitto(site: &Site, user: &str, acl: &str) {
    write(site, user, &format!("{user}:{}\n", password_hash(PASSWORD)));
    write(site, "acl", acl);
    let acl = if acl.is_empty() { "" } else { "acl_file acl" };
    write(site, &format!("{user}.conf"), &format!("password_file {user}\n{acl}\n"));
}

#[test]
fn a_second_mosquitto_import_leaves_the_roles_of_the_first() {
    let site = site("");
    mosquitto(&site, "d1", "pattern readwrite d/%u/#\n");
    done(&site, "for _ in 1 2; do courant import mosquitto d1.conf --store; done");
    mosquitto(&site, "lab", "");
    let (before, second) = (accounts(site.addresses()), "import mosquitto lab.conf --store");
    fails(&site, ROOT, &format!("courant {second}"), r#"1 existing role ("everybody")"#);
    let preview = [r#"would replace 1 role ("everybody")"#, r#"would create 1 user ("lab")"#];
    prints(&site, &format!("{second} --replace-roles --dry-run"), &preview);
    assert_eq!(accounts(site.addresses()), before);

    let reads_other = |user| site.mqtt(user, user, 0).subscribe("d/d2/#", 0).unwrap() == 0;
    prints(&site, &format!("{second} --role-prefix lab-"), &["stored 1 user"]);
    assert_eq!(["d1", "lab"].map(reads_other), [false, true]);
    prints(&site, &format!("{second} --replace-roles"), &[r#"replaced 1 role ("everybody")"#]);
    assert!(reads_other("d1"));
}

#[test]
fn a_rabbitmq_import_keeps_what_an_administrator_has_changed() {
    let (site, import) = (site(""), "import rabbitmq export.json --store");
    let export = definitions("monitoring");
    write(&site, "export.json", &export.to_string());
    prints(&site, import, &[]);
    done(&site, "echo new | courant user set ann --password-stdin");
    prints(&site, import, &[r#"password of 1 user ("ann")"#]);
    let logins = [Login::of("ann"), Login::password("ann", "new")];
    assert_eq!(logins.map(|it| it.outcome(site.addresses())), [DENIED, "ok"]);
    for (change, error) in [
        ("user set ann --remove-role monitor", r#"give roles to 1 existing user ("ann")"#),
        ("role set ann@/ --consume one", r#"change 1 existing role ("ann@/")"#),
    ] {
        fails(&site, ROOT, &format!("courant {change}; courant {import}"), error);
    }
    prints(&site, &format!("{import} --replace-roles --replace-credentials"), &["1 replaced"]);
    assert_eq!(Login::of("ann").outcome(site.addresses()), "ok");
}

#[test]
fn an_import_restores_no_revoked_token() {
    let mut site = site("");
    write(&site, "users", &devices(4));
    done(&site, "courant user import users");
    // d0 and d1 are rotated, d2 is only revoked, and d3 is in the middle of a rotation.
    let new = [("d0", "new"), ("d1", "2"), ("d3", "new")];
    let new = new.map(|(user, name)| add_token(site.addresses(), user, name));
    done(&site, "for user in d0 d1 d2; do courant token rm $user 1; done");
    site.kill();
    let at = site.addresses();
    let imported = || ["t0", "t1", "t2", "t3", "t4"].map(|it| Login::token("", it).outcome(at));
    write(&site, "users", &devices(5));
    let output = done(&site, "courant user import users 2>&1");
    assert_eq!(imported(), [DENIED, DENIED, DENIED, "ok", "ok"]);
    assert_eq!(new.each_ref().map(|it| it.outcome(at)), ["ok"; 3]);
    assert!(output.contains(r#"4 users ("d0", "d1", "d2", "d3")"#), "{output}");
    assert_eq!(call(at, "GET /v1/users/d2").is(200)["tokens"], json!([]));

    let line = json!({"name": "d0", "token_hashes": [hash_of("t0"), hash_of("more")]});
    write(&site, "one", &line.to_string());
    done(&site, "courant user import one");
    let logins = [Login::token("d0", "t0"), Login::token("d0", "more"), new[0].clone()];
    assert_eq!(logins.map(|it| it.outcome(at)), [DENIED, "ok", "ok"]);

    let (before, forced) = (accounts(at), "user import users --replace-credentials");
    prints(&site, &format!("{forced} --dry-run"), &["would replace the tokens of 4 users"]);
    assert_eq!(accounts(at), before);
    prints(&site, forced, &["replaced the tokens of 4 users"]);
    assert_eq!(imported(), ["ok"; 5]);
    prints(&site, "user rm d4", &["remove its line too"]);
}

#[test]
fn a_file_can_rotate_tokens_but_not_back() {
    let site = site("");
    for (file, valid) in [("a", "a"), ("ab", "ab"), ("b", "b"), ("a", "b"), ("ac", "c"), ("", "")] {
        let hashes: Vec<_> = file.chars().map(|it| hash_of(&it.to_string())).collect();
        write(
            &site,
            "users",
            &json!({"name": "d", "token_hashes": hashes, "roles": ["member"]}).to_string(),
        );
        done(&site, "courant user import users");
        let works = |it: &&str| Login::token("d", it).outcome(site.addresses()) == "ok";
        assert_eq!(["a", "b", "c"].into_iter().filter(works).collect::<String>(), valid, "{file}");
    }
}

#[test]
fn expired_tokens_give_up_their_places_and_names() {
    let site = site("");
    let at = site.addresses();
    add_user(at, "ann", "member");
    let lasting = add_token(at, "ann", "lasting");
    for nth in (0..20).chain([19]) {
        let token = json!({"name": format!("t{nth}"), "expires_in_ms": 1});
        let created = call(at, &format!("POST /v1/users/ann/tokens {token}")).is(201);
        let expires = u128::from(created["expires"].as_u64().unwrap());
        until("it expires", || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() > expires);
    }
    assert_eq!(lasting.outcome(at), "ok");
}

#[test]
fn removing_an_owner_lists_its_work_and_offers_another_owner() {
    let endpoint = Endpoint::start(|_| Response::status(204));
    let more = "push.allow = ['127.0.0.1']\nmqtt.anonymous_user = 'bob'";
    for start in [Site::start, Site::at_follower] {
        let site = start(&configuration(more));
        for (user, role) in [("ann", ROOT), ("bob", ROOT), ("eve", "monitor")] {
            add_user(site.addresses(), user, role);
        }
        let setup = format!(
            "courant declare namespace b; export COURANT_NAMESPACE=b; courant declare queue q
             courant schedule set s --cron @yearly --to q --ttl 7s --owner ann
             courant push set p --from queue:q --url {} --owner ann",
            endpoint.url()
        );
        done(&site, &setup);
        let owned = [r#"schedule "s" in namespace "b""#, r#"push subscription "p""#, "owner"];
        prints(&site, "user set ann --disable", &owned);
        fails(&site, ROOT, "courant user rm ann --new-owner eve", "nobody was removed");
        prints(&site, "user rm ann --new-owner bob", &["transferred", "removed user:ann"]);
        prints(&site, "user rm bob", &[owned[0], owned[1], "--new-owner", "mqtt.anonymous_user"]);
        prints(&site, "user rm bob --new-owner root", &owned[..2]);
        prints(&site, "push ls --namespace b --json", &[r#""owner":"root""#]);
        prints(&site, "schedule ls --namespace b --json", &[r#""owner":"root""#, "7000"]);
    }
}

#[test]
fn a_schedule_can_change_only_its_owner() {
    let site = site("");
    add_user(site.addresses(), "ann", "member");
    done(&site, "courant schedule set s --cron @yearly --to topic:news --ttl 7s");
    done(&site, "courant schedule set s --owner ann");
    prints(&site, "schedule ls --json", &[r#""owner":"ann""#]);
    let request =
        json!({"op": "with_owner", "owner": ROOT, "request": {"op": "set_schedule", "name": "s"}});
    call(site.addresses(), &format!("POST /v1/admin {request}")).is(200);
    prints(&site, "schedule ls --json", &[r#""owner":"root""#, "7000"]);
}

#[test]
fn replacing_a_role_or_the_roles_of_a_user_shows_the_old_ones() {
    let site = site("");
    let set = "courant role set r --consume a 2>&1; courant user set ann --role r 2>&1";
    assert!(!done(&site, &format!("{set}; {set}")).contains("warning"));
    prints(&site, "role set r --publish b", &["were: consume a"]);
    prints(&site, "user set ann --role monitor", &[r#"no longer has the role "r""#]);
}

#[test]
fn an_import_changes_a_policy_only_on_request() {
    let (site, import) = (site(""), "import rabbitmq export.json");
    let definition = json!({"max-length": 1, "overflow": "drop-head", "expires": 9_000_000,
        "dead-letter-exchange": "", "dead-letter-routing-key": "k", "alternate-exchange": "x"});
    let export = json!({"queues": [{"name": "q", "durable": true}],
        "policies": [{"name": "p", "pattern": "^q", "definition": definition}]});
    write(&site, "export.json", &export.to_string());
    done(&site, &format!("courant {import} && courant {import}"));
    done(&site, "courant policy set p ^q max-length=777; seq 5 | courant pub q --lines");
    fails(&site, ROOT, &format!("courant {import}"), "nothing was imported");
    prints(&site, &format!("{import} --dry-run"), &["777", "would fail", "--replace-policies"]);
    prints(&site, "show q --json", &[r#""ready":5"#]);
    prints(&site, &format!("{import} --replace-policies"), &["777"]);
    prints(&site, import, &[]);
}

#[test]
fn an_import_takes_over_a_user_only_on_request() {
    let (site, import) = (site(""), "courant import mosquitto d.conf --store");
    mosquitto(&site, "d", "");
    done(&site, import);
    write(&site, "d", &format!("d:{}\n", password_hash("other")));
    fails(&site, ROOT, import, r#"credentials of 1 existing user ("d")"#);
    assert_eq!(Login::of("d").outcome(site.addresses()), "ok");
    done(&site, &format!("{import} --replace-credentials"));
    assert_eq!(Login::password("d", "other").outcome(site.addresses()), "ok");

    let mut export = definitions("monitoring");
    for (password, output) in [(PASSWORD, "created"), ("other", "keeps its login")] {
        export["users"][0]["password"] = password.into();
        write(&site, "export.json", &export.to_string());
        prints(&site, "import rabbitmq export.json --store", &[output]);
        assert_eq!(Login::of("ann").outcome(site.addresses()), "ok");
    }
}

#[test]
fn a_disabled_or_removed_owner_is_named_as_the_cause() {
    for start in [Site::start, Site::at_follower] {
        let site = start(&configuration(""));
        done(&site, "courant user set o --role admin; courant user set x --role admin --disable");
        done(&site, "courant declare topic:news");
        done(&site, "courant schedule set s --cron '* * * * * *' --to topic:news --owner o");
        fails(&site, ROOT, "courant user rm o --new-owner x", r#""x" is disabled"#);
        done(&site, "courant user rm o");
        let finding = r#"schedule "s" is blocked: access was revoked"#;
        until(finding, || done(&site, "courant explain").contains(finding));
    }
}

#[test]
fn a_file_undoes_its_own_changes_of_roles_and_state_but_not_those_of_a_command() {
    let mut site = site("");
    let check = |site: &Site, roles: &[&str], disabled: bool| {
        let user = call(site.addresses(), "GET /v1/users/d").is(200);
        assert_eq!(json!([user["roles"], user["disabled"]]), json!([roles, disabled]));
    };
    for (role, disabled) in [(ROOT, false), ("member", true), (ROOT, false)] {
        let line = json!({"name": "d", "roles": [role], "disabled": disabled});
        write(&site, "users", &line.to_string());
        done(&site, "courant user import users");
        check(&site, &[role], disabled);
    }
    done(&site, "courant user set d --role monitor --disable");
    site.kill();
    for _ in 0..2 {
        prints(&site, "user import users", &["--replace-roles", "stay disabled"]);
        check(&site, &["monitor"], true);
    }
    for flags in ["--replace-roles --replace-credentials", ""] {
        let output = done(&site, &format!("courant user import users {flags} 2>&1"));
        assert!(!output.contains("warning"), "{output}");
        check(&site, &[ROOT], false);
    }
}

#[test]
fn a_file_gives_tokens_to_users_that_a_command_has_created() {
    let site = site("");
    done(&site, "for user in d0 d1; do courant user set $user --role member; done");
    add_token(site.addresses(), "d1", "own");
    write(&site, "users", &devices(2));
    done(&site, "courant user import users");
    assert_eq!(["t0", "t1"].map(|it| Login::token("", it).outcome(site.addresses())), ["ok"; 2]);
}

/// Sends a request that must return 204, and returns its header `Courant-Warning`.
fn warning(site: &Site, method: &str, path: &str, body: &str) -> String {
    write(site, "body", body);
    let (at, json) = (site.addresses().http, "Content-Type:application/json");
    let curl = format!("curl -si --noproxy '*' -u {ROOT}:{PASSWORD} -H {json} -d @body");
    let head = done(site, &format!("{curl} -X {method} http://{at}{path}"));
    assert!(head.contains(" 204 "), "{head}");
    head.lines().filter_map(|it| it.strip_prefix("courant-warning: ")).collect()
}

#[test]
#[ignore = "needs curl"]
fn posted_definitions_name_the_access_that_they_replace() {
    let site = site("");
    let post =
        || warning(&site, "POST", "/api/definitions", &definitions("monitoring").to_string());
    assert_eq!([post(), post()], ["", ""]);
    done(&site, "echo new | courant user set ann --password-stdin --remove-role monitor");
    done(&site, "courant role set ann@/ --consume one");
    let (text, parts) = (post(), [r#"password of "ann""#, "roles of", r#"of "ann" in "/""#]);
    assert!(parts.iter().all(|it| text.contains(it)), "{text}");
    site.await_log(&["changed existing users", "ann"]);
    assert_eq!(Login::of("ann").outcome(site.addresses()), "ok");
}

#[test]
#[ignore = "needs curl"]
fn removing_an_owner_over_http_lists_its_work() {
    let endpoint = Endpoint::start(|_| Response::status(204));
    let site = site("push.allow = ['127.0.0.1']\nmqtt.anonymous_user = 'ann'");
    for user in ["ann", "bob"] {
        add_user(site.addresses(), user, ROOT);
    }
    let setup = format!(
        "courant declare namespace b; export COURANT_NAMESPACE=b; courant declare queue q
         courant schedule set é --cron @yearly --to q --owner ann
         courant push set p --from queue:q --url {} --owner ann",
        endpoint.url()
    );
    done(&site, &setup);
    assert_eq!(warning(&site, "DELETE", "/v1/users/bob", ""), "");
    for (method, path, body) in [
        ("PUT", "/v1/users/ann", r#"{"disabled":true}"#),
        ("DELETE", "/v1/users/ann", ""),
        ("DELETE", "/api/users/ann", ""),
        ("POST", "/api/users/bulk-delete", r#"{"users":["ann"]}"#),
    ] {
        add_user(site.addresses(), "ann", ROOT);
        let text = warning(&site, method, path, body);
        let parts = [r#"schedule "%C3%A9" in namespace "b""#, r#"subscription "p""#, "mqtt"];
        assert!(parts.iter().all(|it| text.contains(it)), "{path}: {text}");
    }
    site.await_log(&["stopped along with the user", "schedule"]);
}

#[test]
fn a_new_policy_deletes_queued_messages_only_on_request() {
    let (site, import) = (site(""), "courant import rabbitmq export.json");
    done(&site, "seq 5 | courant pub queue:q --lines --declare");
    let export = |name: &str, pattern: &str, key: &str, value: u64| {
        let policy = json!({"name": name, "pattern": pattern, "definition": {key: value}});
        write(&site, "export.json", &json!({"queues": [], "policies": [policy]}).to_string());
    };
    for key in ["max-length", "max-length-bytes", "message-ttl", "expires"] {
        export("a", "^q", key, if key == "expires" { 1000 } else { 1 });
        fails(&site, ROOT, import, r#"can delete messages of queue "q""#);
    }
    for (name, pattern, max) in [("b", "^q", 5), ("c", "^other", 1)] {
        export(name, pattern, "max-length", max);
        done(&site, import);
    }
    prints(&site, "show q --json", &[r#""ready":5"#]);
    export("a", "^q", "max-length", 1);
    done(&site, &format!("{import} --replace-policies"));
}

#[test]
fn an_import_keeps_the_limits_that_it_does_not_name() {
    let (site, mut export) = (site(""), definitions("monitoring"));
    let (at, import) = (site.addresses(), "courant import rabbitmq export.json --store");
    write(&site, "export.json", &export.to_string());
    done(&site, import);
    call(at, r#"PUT /api/user-limits/ann/max-connections {"value":1}"#).is(204);
    export["users"][0]["limits"] = json!({"max-channels": 2});
    write(&site, "export.json", &export.to_string());
    done(&site, import);
    let limits = json!({"max-connections": 1, "max-channels": 2});
    assert_eq!(call(at, "GET /api/users/ann").is(200)["limits"], limits);
}

#[track_caller]
fn has_roles(site: &Site, user: &str, roles: &[&str]) {
    let user = call(site.addresses(), &format!("GET /v1/users/{user}")).is(200);
    assert_eq!(user["roles"], json!(roles));
}

#[test]
fn a_file_demotes_a_user_that_a_command_has_promoted() {
    let site = site("");
    write(&site, "users", r#"{"name":"d","roles":["monitor"]}"#);
    done(&site, "courant user import users; courant user set d --role admin");
    for _ in 0..2 {
        done(&site, "courant user import users");
        has_roles(&site, "d", &["monitor"]);
    }
}

#[test]
#[ignore = "needs curl"]
fn posted_definitions_record_no_revocation() {
    let site = site("");
    write(&site, "users", r#"{"name":"ann","roles":["monitor"]}"#);
    done(&site, "courant user import users");
    let plaintext = json!({"name": "ann", "tags": "", "password": "new"});
    for user in [definitions("")["users"][0].clone(), plaintext] {
        warning(&site, "POST", "/api/definitions", &json!({"users": [user]}).to_string());
        has_roles(&site, "ann", &[]);
        done(&site, "courant user import users");
        has_roles(&site, "ann", &["monitor"]);
    }
    assert_eq!(Login::password("ann", "new").outcome(site.addresses()), "ok");
}

#[test]
fn an_import_demotes_another_administrator_only_on_request() {
    let (site, import) = (site(""), "import rabbitmq export.json --store --replace-roles");
    add_user(site.addresses(), "ann", ROOT);
    done(&site, "courant user set ann --add-role admin");
    write(&site, "export.json", &definitions("").to_string());
    for flags in ["", "--replace-credentials --user ann"] {
        prints(&site, &format!("{import} {flags}"), &["already an administrator"]);
        has_roles(&site, "ann", &[ROOT, "admin"]);
    }
    let notes = ["replaced the roles", r#"replaces the administrator "ann""#];
    prints(&site, &format!("{import} --replace-credentials"), &notes);
    has_roles(&site, "ann", &["ann@/"]);
}

#[test]
fn an_import_removes_the_last_role_of_a_user_only_on_request() {
    let (site, import) = (site(""), "import rabbitmq export.json --store");
    let mut export = definitions("");
    write(&site, "export.json", &export.to_string());
    prints(&site, import, &[]);
    let closed = json!([{"name": "/", "limits": {"max-connections": 0}}]);
    for (list, value) in [("vhosts", closed), ("permissions", json!([]))] {
        export[list] = value;
        write(&site, "export.json", &export.to_string());
        prints(&site, import, &[r#"kept the roles of 1 existing user ("ann")"#]);
        has_roles(&site, "ann", &["ann@/"]);
    }
    prints(&site, &format!("{import} --replace-roles"), &["replaced the roles"]);
    has_roles(&site, "ann", &[]);
    prints(&site, "token create ann --name 2", &["can replace it"]);
}
