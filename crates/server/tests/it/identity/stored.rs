//! Creating, reading and keeping stored users, roles and tokens.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, Addresses, PASSWORD, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::Client;
use courant_e2e::cluster::WITHIN;
use courant_e2e::http::Http;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::server::{Launch, Server};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use courant_wire::mqtt::Version;
use serde_json::{Value, json};

use super::consumers::Consumers;
use super::{
    Login, ROOT, accounts, add_token, add_user, call, configuration, done, fails, hash_of, site,
};

fn addresses(server: &Server) -> Addresses {
    Addresses {
        native: server.address().unwrap(),
        amqp: server.amqp_address().unwrap(),
        mqtt: server.mqtt_address().unwrap(),
        http: server.http_address().unwrap(),
    }
}

/// Returns a launch with all listeners and without users.
fn without_users(data: &std::path::Path) -> Launch {
    Launch::new(data).unwrap().http().amqp().mqtt()
}

fn with_root(launch: Launch) -> Launch {
    launch.with("COURANT_ADMIN_USER", &ROOT).with("COURANT_ADMIN_PASSWORD", &PASSWORD)
}

/// Returns whether each listener admits a client without valid credentials.
fn admitted(at: Addresses) -> [bool; 4] {
    let hello = Hello { id: "stranger", is_clean: true, will: None, expiry_s: 0 };
    [
        Client::connect(at.native).is_ok(),
        Amqp::open(at.amqp).is_ok(),
        Mqtt::open(at.mqtt, Version::V5, &hello).is_ok(),
        Http::connect(at.http).unwrap().call("GET /v1/queues", "").unwrap().status == 200,
    ]
}

#[test]
fn the_cli_and_the_rest_api_store_the_same() {
    let (by_cli, by_rest) = (site(""), site(""));
    let token = done(
        &by_cli,
        "{ courant role set devices --publish 'd.%u.#' --inspect 'd.*' --impersonate
         courant role set gone --all-namespaces; courant role rm gone
         echo pw | courant user set d17 --role devices --role member --password-stdin
         courant user set d17 --remove-role member --add-role monitor
         courant user set off; courant user set off --disable
         courant user set gone; courant user rm gone
         courant token create d17 --name gone; courant token rm d17 gone; } >&2
         courant token create d17",
    );
    let at = by_rest.addresses();
    for request in [
        r#"PUT /v1/roles/devices {"namespace":"/","publish":["d.%u.#"],"inspect":["d.*"],
            "impersonate":true}"#,
        "PUT /v1/roles/gone {}",
        "DELETE /v1/roles/gone",
        r#"PUT /v1/users/d17 {"roles":["devices","member"],"password":"pw"}"#,
        r#"PUT /v1/users/d17 {"remove_roles":["member"],"add_roles":["monitor"]}"#,
        "PUT /v1/users/off {}",
        r#"PUT /v1/users/off {"disabled":true}"#,
        "PUT /v1/users/gone {}",
        "DELETE /v1/users/gone",
    ] {
        call(at, request).is(204);
    }
    add_token(at, "d17", "gone");
    call(at, "DELETE /v1/users/d17/tokens/gone").is(204);
    let tokens = [Login::token("d17", token.trim()), add_token(at, "d17", "main")];
    assert_eq!(accounts(by_cli.addresses()), accounts(at));

    let user = json!({"name": "d17", "source": "stored", "roles": ["devices", "monitor"],
        "disabled": false, "has_password": true, "tokens": [{"name": "main", "expires": null}]});
    let role = json!({"name": "devices", "source": "stored", "namespace": "/", "consume": [],
        "publish": ["d.%u.#"], "configure": [], "inspect": ["d.*"], "impersonate": true});
    assert_eq!(call(at, "GET /v1/users/d17").is(200), user);
    assert_eq!(call(at, "GET /v1/roles/devices").is(200), role);
    for (command, item) in [("user ls", &user), ("role ls", &role)] {
        let listed = done(&by_cli, &format!("courant {command} --json"));
        assert!(listed.lines().any(|it| it.parse::<Value>().unwrap() == *item), "{listed}");
    }
    for (site, token) in [by_cli, by_rest].iter().zip(tokens) {
        site.declare("DECLARE topic:d.d17.t\nDECLARE topic:d.d18.t");
        for login in [Login::password("d17", "pw"), token] {
            let mut client = login.text(site.addresses()).unwrap();
            client.line("PUB topic:d.d17.t 1\nx").unwrap();
            assert_eq!(client.refused("PUB topic:d.d18.t 1\nx").unwrap().name, "not-allowed");
        }
    }
}

#[test]
fn the_rabbitmq_api_returns_what_was_written() {
    let site = site("");
    let (at, ann) = (site.addresses(), Login::password("ann", "pw"));
    let user = r#"PUT /api/users/ann {"password":"pw","tags":"policymaker, monitoring"}"#;
    let written = json!({"user": "ann", "vhost": "/",
        "configure": "^(ann|tmp)-\\d+$", "write": ".*", "read": ""});
    for request in [user, &format!("PUT /api/permissions/%2F/ann {written}")] {
        call(at, request).is(201);
        call(at, request).is(204);
    }
    let tags = &call(at, "GET /api/users/ann").is(200)["tags"];
    assert_eq!(*tags, json!(["policymaker", "monitoring"]));
    assert_eq!(call(at, "GET /api/permissions/%2F/ann").is(200), written);
    assert_eq!(call(at, "GET /api/users/ann/permissions").is(200), json!([written]));
    assert_eq!(call(at, "GET /v1/users/ann").is(200)["roles"], json!(["monitor", "ann@/"]));
    let mut client = ann.text(at).unwrap();
    client.lines("DECLARE queue:ann-1").unwrap();
    for denied in ["DECLARE queue:ann-x", "GET queue:ann-1"] {
        assert_eq!(client.refused(denied).unwrap().name, "not-allowed", "{denied}");
    }

    let all = r#"{"configure":".*","write":".*","read":".*"}"#;
    for path in ["permissions/none/ann", "permissions/%2F/none", "topic-permissions/%2F/ann"] {
        call(at, &format!("PUT /api/{path} {all}")).is(400);
    }
    call(at, r#"PUT /api/permissions/%2F/ann {"configure":"(","write":"","read":""}"#).is(400);
    // A tool sends back the placeholder that it has read.
    call(at, r#"PUT /api/users/copy {"password_hash":"hidden","tags":[]}"#).is(400);
    call(at, r#"PUT /api/users/copy {"password_hash":""}"#).is(201);
    call(at, "DELETE /api/users/copy").is(204);
    call(at, r#"PUT /api/users/ann {"password_hash":"hidden","tags":[]}"#).is(204);
    assert_eq!(ann.outcome(at), "ok");
    assert_eq!(call(at, "GET /v1/users/ann").is(200)["roles"], json!(["ann@/"]));
    call(at, "DELETE /api/users/ann").is(204);
    for path in ["api/users/ann", "api/permissions/%2F/ann", "v1/roles/ann@%2F"] {
        call(at, &format!("GET /{path}")).is(404);
    }
    assert_eq!(ann.outcome(at), "bad-credentials");
}

#[test]
fn users_survive_a_crash_a_backup_a_snapshot_and_a_copy_to_sqlite() {
    let mut site = site("");
    let at = site.addresses();
    call(at, r#"PUT /v1/roles/reader {"consume":["news"]}"#).is(204);
    let valid = [add_user(at, "ann", "reader"), add_token(at, "ann", "new")];
    let invalid =
        [add_token(at, "ann", "old"), add_user(at, "bob", "reader"), add_user(at, "eve", "reader")];
    call(at, "DELETE /v1/users/ann/tokens/old").is(204);
    call(at, "DELETE /v1/users/bob").is(204);
    call(at, r#"PUT /v1/users/eve {"disabled":true}"#).is(204);
    let stored = |at| {
        let mut items: Vec<_> =
            accounts(at).iter().flat_map(|it| it["items"].as_array().unwrap().clone()).collect();
        items.retain(|it| it["source"] == "stored");
        items
    };
    let before = stored(at);
    assert_eq!(before.len(), 3);
    let check = |at| {
        assert_eq!(stored(at), before);
        for it in &valid {
            drop(it.text(at).unwrap().line("SUB topic:news").unwrap());
        }
        for it in &invalid {
            assert_eq!(it.outcome(at), "bad-credentials", "{it:?}");
        }
    };
    site.kill();
    check(site.addresses());

    done(&site, "courant backup b.tar --data data");
    site.terminate(WITHIN);
    done(&site, "rm -r data; courant restore b.tar --data data");
    site.start_again();
    check(site.addresses());

    let mut client = site.text(ADMIN);
    client.line("DECLARE queue:filler").unwrap();
    for _ in 0..20 {
        client.put("queue:filler", &vec![b'x'; 1 << 20]).unwrap();
    }
    site.await_log(&["snapshot written"]);
    site.kill();
    site.await_log(&["has_snapshot=true"]);
    check(site.addresses());

    site.terminate(WITHIN);
    done(&site, "courant copy data sqlite:copy.db");
    let url = format!("sqlite:{}", site.folder().join("copy.db").display());
    let launch = without_users(&site.folder().join("unused")).with("COURANT_STORAGE_URL", &url);
    check(addresses(&with_root(launch).start().unwrap()));
}

#[test]
fn a_store_that_had_a_user_never_returns_to_open_access() {
    let mut broker = Broker::launched(|it| it.http().amqp().mqtt());
    assert_eq!(admitted(addresses(broker.server())), [true; 4]);
    broker.refused("user set ann --role admin", "COURANT_ADMIN_USER");
    broker.terminate(WITHIN);
    let launch = without_users(&broker.data());
    let server = with_root(launch.clone()).start().unwrap();
    let ann = add_user(addresses(&server), "ann", "admin");
    server.kill().unwrap();

    // The last administrator is a stored one, and removes itself.
    let server = launch.start().unwrap();
    let at = addresses(&server);
    assert_eq!((admitted(at), Login::of(ROOT).outcome(at)), ([false; 4], "bad-credentials".into()));
    ann.call(at, "DELETE /v1/users/ann").is(204);
    assert_eq!((admitted(at), ann.outcome(at)), ([false; 4], "bad-credentials".into()));
    server.kill().unwrap();
    broker.start_again();
    assert_eq!(admitted(addresses(broker.server())), [false; 4]);
    broker.terminate(WITHIN);

    let server = with_root(launch).start().unwrap();
    assert_eq!(add_user(addresses(&server), "ann", "admin").outcome(addresses(&server)), "ok");
}

#[test]
fn a_configured_name_wins_until_it_is_removed() {
    let site = site("");
    let at = site.addresses();
    done(&site, "courant role set ann --publish '#'");
    done(&site, "echo pw | courant user set ann --role ann --password-stdin");
    let stored = [Login::password("ann", "pw"), add_token(at, "ann", "main")];
    let mut connected = stored[1].text(at).unwrap();

    site.reload(&configuration(&user("ann", "inspect = ['#']")));
    assert!(String::from_utf8(connected.rest(WITHIN).unwrap()).unwrap().contains("ERR 304 "));
    assert_eq!(stored.each_ref().map(|it| it.outcome(at)), ["bad-credentials"; 2]);
    assert_eq!(site.text("ann").refused("PUB topic:news 1\nx").unwrap().name, "not-allowed");
    for path in ["users/ann", "roles/ann"] {
        assert_eq!(call(at, &format!("GET /v1/{path}")).is(200)["source"], "config");
    }
    for command in ["user set", "user rm", "token create", "role set", "role rm"] {
        fails(&site, ROOT, &format!("courant {command} ann"), "the configuration");
    }

    site.reload(&configuration(""));
    assert_eq!(stored.each_ref().map(|it| it.outcome(at)), ["ok"; 2]);
    assert_eq!(Login::of("ann").outcome(at), "bad-credentials");
}

#[test]
fn invalid_changes_are_rejected_and_change_nothing() {
    let site = site("");
    let at = site.addresses();
    call(at, "PUT /v1/roles/used {}").is(204);
    add_user(at, "ann", "used");
    let tokens: Vec<_> = (0..16).map(|nth| add_token(at, "ann", &format!("t{nth}"))).collect();
    let before = accounts(at);
    let too_many: Vec<_> = (0..17).map(|nth| hash_of(&nth.to_string())).collect();
    let taken = [hash_of(&tokens[0].secret)];
    let patterns: Vec<_> = (0..10_000).map(|nth| format!("queue-{nth}")).collect();
    let long_name = format!("PUT /v1/users/{}", "x".repeat(256));
    for (route, body, status, error) in [
        ("POST /v1/users/ann/tokens", json!({"name": "more"}), 409, "at most 16 tokens"),
        ("POST /v1/users/ann/tokens", json!({"name": "t0"}), 409, "already has a token"),
        ("POST /v1/users/bob/tokens", json!({"name": "t0"}), 404, "no-such-user"),
        ("DELETE /v1/users/ann/tokens/none", json!({}), 404, "no-such-token"),
        ("PUT /v1/users/bob", json!({"token_hashes": too_many}), 409, "at most 16 tokens"),
        ("PUT /v1/users/bob", json!({"token_hashes": taken}), 400, "token"),
        ("PUT /v1/users/bob", json!({"roles": ["none"]}), 400, "does not exist"),
        ("PUT /v1/users/bob", json!({"role": "used"}), 400, "unknown field"),
        ("PUT /v1/users/bob", json!({"password_hash": "x"}), 400, "invalid password hash"),
        ("PUT /v1/users/a%0Ab", json!({}), 400, "invalid user name"),
        (&long_name, json!({}), 400, "invalid user name"),
        ("PUT /v1/roles/big", json!({"publish": patterns}), 400, "more than 65536 bytes"),
        ("PUT /v1/roles/bad", json!({"publish": ["$regex:("]}), 400, "regular expression"),
        ("PUT /v1/roles/monitor", json!({}), 409, "built in"),
        ("DELETE /v1/roles/used", json!({}), 409, r#"user \"ann\" has it"#),
        ("DELETE /v1/roles/none", json!({}), 404, "no-such-role"),
    ] {
        let response = call(at, &format!("{route} {body}"));
        assert!(
            response.status == status && response.body.contains(error),
            "{route}: {response:?}"
        );
    }
    assert_eq!(accounts(at), before);
}

#[test]
fn a_token_is_a_password_of_its_own_user_on_every_protocol() {
    let site = site("");
    let at = site.addresses();
    call(at, r#"PUT /v1/users/d17 {"roles":["member"]}"#).is(204);
    add_user(at, "other", "member");
    let token = add_token(at, "d17", "main");
    for login in [token.as_password(), token.clone()] {
        Consumers::connect(at, &login).assert_served("hello");
    }
    for (user, password) in
        [("other", &token.secret), ("d17", &hash_of(&token.secret)), ("d17", &"wrong".to_owned())]
    {
        Consumers::assert_denied(at, &Login::password(user, password));
    }
    assert_eq!(Login::password("d17", "").outcome(at), "bad-credentials");
}

#[test]
fn only_a_role_with_impersonate_permits_another_user_id() {
    let site = site("");
    let at = site.addresses();
    site.declare("DECLARE queue:q");
    add_user(at, "ann", "member");
    done(&site, "courant role set here --impersonate");
    done(&site, "courant role set there --impersonate --namespace other");
    for (roles, is_permitted) in [("there", false), ("here", true), ("impersonator", true)] {
        call(at, &format!("PUT /v1/users/ann {}", json!({"roles": ["member", roles]}))).is(204);
        let mut client = site.amqp("ann");
        client.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
        let basic = Basic { user_id: Some("bob"), ..Basic::default() };
        client.publish(("", "q"), basic, b"x").unwrap();
        let expected = if is_permitted { id::ACK } else { id::CHANNEL_CLOSE };
        assert_eq!(client.hear().unwrap().id, expected, "{roles}");
    }
    let mut client = site.amqp(ROOT);
    assert_eq!(client.get("q").unwrap().unwrap().basic().user_id, Some("bob"));
    client.publish(("", "q"), Basic { user_id: Some("bob"), ..Basic::default() }, b"x").unwrap();
    assert_eq!(client.expect(id::CHANNEL_CLOSE).unwrap().code(), 406);
}

#[test]
fn an_anonymous_user_can_be_a_stored_one() {
    let site = site("[mqtt]\nanonymous_user = 'visitor'\nanonymous_networks = ['127.0.0.0/8']");
    let at = site.addresses();
    assert_eq!(admitted(at), [false; 4]);
    done(&site, "courant role set open --publish open; courant user set visitor --role open");
    assert_eq!(admitted(at), [false, false, true, false]);
    let hello = Hello { id: "visitor", is_clean: true, will: None, expiry_s: 0 };
    let mut client = Mqtt::open(at.mqtt, Version::V5, &hello).unwrap().0;
    assert!(client.publish_acked(("open", "x"), false, &[]).unwrap() < 0x80);
    assert_eq!(client.publish_acked(("news", "x"), false, &[]).unwrap(), 0x87);
    done(&site, "courant user set visitor --disable");
    until("the connection is closed", || client.is_closed());
    assert_eq!(admitted(at), [false; 4]);
}

#[test]
fn an_mqtt_name_selects_a_namespace_unless_a_user_has_that_name() {
    let site = site("");
    let at = site.addresses();
    done(&site, "courant declare namespace shop; courant declare topic news --namespace shop");
    done(&site, "courant role set shop --namespace shop --publish news --consume news");
    add_user(at, "ann", "shop");
    add_user(at, "bob", "member");
    let hello = Hello { id: "device", is_clean: true, will: None, expiry_s: 0 };
    for denied in ["ann", "shop:bob", "none:ann"] {
        assert!(at.mqtt(denied, Version::V5, &hello).is_err(), "{denied}");
    }
    add_user(at, "shop:eve", "member");
    let mut clients =
        ["shop:ann", "shop:eve"].map(|user| at.mqtt(user, Version::V5, &hello).unwrap());
    for it in &mut clients {
        assert_eq!(it.subscribe("news", 0).unwrap(), 0);
    }
    done(&site, "courant pub topic:news default; courant pub topic:news shop --namespace shop");
    assert_eq!(clients.map(|mut it| it.message().unwrap().payload), ["shop", "default"]);
}

#[test]
fn taking_access_from_an_unknown_user_fails() {
    let site = site("");
    for option in ["--disable", "--enable", "--remove-role member", "--no-password"] {
        fails(&site, ROOT, &format!("courant user set mailr {option}"), "no-such-user");
    }
}

#[test]
fn an_empty_secret_never_logs_in() {
    let hashes = format!("token_hashes = ['{}']", hash_of(""));
    let site = site(&format!("[[users]]\nname = 'bob'\n{hashes}\nroles = ['member']\n"));
    let at = site.addresses();
    let user = json!({"password_hash": super::password_hash(""), "roles": ["member"]});
    call(at, &format!("PUT /v1/users/ann {user}")).is(204);
    for name in ["ann", "bob"] {
        Login::password(name, "").call(at, "GET /v1/me").is(401);
    }
}

#[test]
fn the_rabbitmq_api_removes_a_password_and_shows_other_roles() {
    let site = site("");
    let at = site.addresses();
    call(at, r#"PUT /api/users/ann {"password":"secret","password_hash":"","tags":""}"#).is(201);
    done(&site, "courant user set ann --add-role member");
    call(at, &format!("PUT /api/users/ann {}", call(at, "GET /api/users/ann").is(200))).is(204);
    assert_eq!(Login::of("ann").outcome(at), "ok");
    assert_eq!(call(at, "GET /api/users/ann/permissions").is(200)[0]["write"], ".*");
    call(at, "DELETE /api/permissions/%2F/ann").is(400);
    call(at, r#"PUT /api/users/ann {"password_hash":""}"#).is(204);
    assert_eq!(Login::of("ann").outcome(at), "bad-credentials");
}

#[test]
fn a_misspelled_role_or_pattern_is_pointed_out() {
    let site = site("");
    add_user(site.addresses(), "ann", "member");
    fails(&site, ROOT, "courant user set ann --remove-role membr", "no-such-role");
    let said = done(&site, "courant role set r --consume queue:q --publish 'd/%u/#' 2>&1");
    assert!(said.contains("takes its prefix") && said.contains("is an MQTT filter"), "{said}");
}
