//! A change of a stored user applies to the connections that are open.

use std::io::{Read, Write};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use courant_client::{Client, Destination, Options, Subscribe};
use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::random::soak_seed;
use courant_wire::mqtt::Version;
use serde_json::json;

use super::consumers::{Consumers, amqp_consumer, publish, wait};
use super::provider::Provider;
use super::{Login, add_token, add_user, call, configuration, done, password_hash, site};

#[test]
fn a_revoked_credential_loses_its_connections_on_every_protocol() {
    let site = site("");
    let at = site.addresses();
    let mut others = Consumers::connect(at, &add_user(at, "bob", "member"));
    let new_password = json!({"password_hash": password_hash("new")});
    for (nth, (request, is_token)) in [
        ("DELETE /v1/users/NAME", false),
        ("DELETE /v1/users/NAME", true),
        (r#"PUT /v1/users/NAME {"disabled":true}"#, false),
        (r#"PUT /v1/users/NAME {"disabled":true}"#, true),
        ("DELETE /v1/users/NAME/tokens/main", true),
        (&format!("PUT /v1/users/NAME {new_password}"), false),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("user-{nth}");
        let password = add_user(at, &name, "member");
        let login = if is_token { add_token(at, &name, "main") } else { password };
        let (consumers, revoked) = (Consumers::connect(at, &login), Instant::now());
        call(at, &request.replace("NAME", &name)).is(204);
        others.assert_served(request);
        consumers.assert_closed(revoked);
        Consumers::assert_denied(at, &login);
    }
    done(&site, "courant user set user-2 --enable");
    assert_eq!(Login::of("user-2").outcome(at), "ok");
}

#[test]
fn rotating_a_token_keeps_the_connections_of_other_credentials() {
    let site = site("");
    let at = site.addresses();
    let password = add_user(at, "ann", "member");
    let mut old = Consumers::connect(at, &add_token(at, "ann", "old"));
    let mut kept = [password, add_token(at, "ann", "new")].map(|it| Consumers::connect(at, &it));
    // Setting the same password again, as a deployment tool does, revokes nothing.
    done(&site, "echo $COURANT_PASSWORD | courant user set ann --password-stdin");
    old.assert_served("before");
    let revoked = Instant::now();
    done(&site, "courant token rm ann old");
    old.assert_closed(revoked);
    publish(at, "after");
    for consumers in &mut kept {
        consumers.assert_received("before");
        consumers.assert_received("after");
    }
}

#[test]
fn a_client_with_a_token_source_keeps_its_subscription() {
    let site = site("");
    let at = site.addresses();
    site.declare("DECLARE queue:jobs");
    add_user(at, "ann", "member");
    let token = Arc::new(Mutex::new(add_token(at, "ann", "old").secret));
    let current = Arc::clone(&token);
    let options = Options::new(at.native.to_string())
        .token_source(move || std::future::ready(Ok(current.lock().unwrap().clone())));
    let client = wait(Client::connect(options)).unwrap();
    let subscribe = Subscribe::new(Destination::queue("jobs").unwrap());
    let mut subscription = wait(client.subscribe(subscribe)).unwrap();
    *token.lock().unwrap() = add_token(at, "ann", "new").secret;
    call(at, "DELETE /v1/users/ann/tokens/old").is(204);
    site.text(ADMIN).put("queue:jobs", b"job").unwrap();
    assert_eq!(wait(subscription.next()).unwrap().payload(), "job");
}

#[test]
fn an_expired_token_loses_its_connections() {
    let site = site("");
    let (at, lifetime) = (site.addresses(), super::LIFETIME);
    add_user(at, "ann", "member");
    let token = done(&site, &format!("courant token create ann --expires {lifetime:?}"));
    let (login, expires) = (Login::token("ann", token.trim()), Instant::now() + lifetime);
    Consumers::connect(at, &login).assert_closed(expires);
    Consumers::assert_denied(at, &login);
}

#[test]
fn a_changed_role_applies_to_open_connections() {
    let site = site("");
    site.declare("DECLARE queue:a\nDECLARE queue:b");
    done(&site, "courant role set worker --consume a");
    let mut ann = add_user(site.addresses(), "ann", "worker").text(site.addresses()).unwrap();
    ann.line("SUB queue:a sub_id:a").unwrap();
    done(&site, "courant role set worker --consume b");
    assert_eq!(ann.notice().unwrap().field("reason"), Some("not_allowed"));
    ann.line("SUB queue:b sub_id:b").unwrap();
    done(&site, "courant user set ann --remove-role worker");
    assert_eq!(ann.notice().unwrap().field("sub_id"), Some("b"));
}

#[test]
fn only_a_removed_user_loses_its_mqtt_client_id() {
    let provider = Provider::start();
    for start in [Site::start, Site::at_follower] {
        let site = start(&configuration(&provider.entry("")));
        let at = site.addresses();
        let [ann, bob] = ["ann", "bob"].map(|name| add_user(at, name, "member"));
        let joe = provider.token(&json!({}));
        // Returns the reason code, and whether a session was present.
        let connect = |login: &Login, id| {
            let mut client = Mqtt::raw(at.mqtt, Version::V5).unwrap();
            let hello = Hello { id, is_clean: false, will: None, expiry_s: 600 };
            let result = client.log_in(&hello, &login.user, &login.secret).unwrap();
            if result.0 == 0 {
                client.subscribe("news", 1).unwrap();
                client.disconnect().unwrap();
            }
            result
        };
        assert_eq!([connect(&ann, "a"), connect(&joe, "j")], [(0, false); 2]);
        done(&site, "courant user set ann --disable");
        assert_eq!([connect(&bob, "a").0, connect(&bob, "j").0], [0x87; 2]);
        done(&site, "courant user rm ann");
        assert_eq!([connect(&bob, "a"), connect(&bob, "a")], [(0, false), (0, true)]);
        assert_eq!(connect(&joe, "j"), (0, true));
    }
}

#[test]
fn a_client_that_does_not_read_is_cut_off() {
    let site = site("");
    let (at, ann) = (site.addresses(), add_user(site.addresses(), "ann", "member"));
    let (_amqp, mut sse) = (amqp_consumer(at, &ann).unwrap(), ann.http(at));
    assert_eq!(sse.call("GET /v1/topics/news/events", "").unwrap().status, 200);
    // The broker's end of a connection has the listener's port, and the state 01 is ESTABLISHED.
    let has_amqp_socket = || {
        let local = format!(": 0100007F:{:04X} ", at.amqp.port());
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        sockets.lines().any(|it| it.contains(&local) && it.contains(" 01 "))
    };
    let has_session = || done(&site, "courant ls connections --json").contains(r#""ann""#);
    until("both are connected", || has_amqp_socket() && has_session());
    publish(at, &"x".repeat(7_000_000));
    let revoked = Instant::now();
    call(at, "DELETE /v1/users/ann").is(204);
    until("both have ended", || !has_amqp_socket() && !has_session());
    // A short run only excludes that the write timeout is the cause.
    assert!(revoked.elapsed().as_secs() < if soak_seed().is_some() { 2 } else { 20 });
}

#[test]
fn changing_ones_own_password_reports_success() {
    let site = site("");
    let mut login = add_user(site.addresses(), "ann", super::ROOT);
    for password in (0..100).map(|nth| nth.to_string()) {
        let user = json!({"password_hash": password_hash(&password)});
        login.call(site.addresses(), &format!("PUT /v1/users/ann {user}")).is(204);
        login.secret = password;
    }
}

#[test]
fn no_command_fails_after_the_error_that_closes_its_connection() {
    let site = site("");
    let at = site.addresses();
    for round in 0..12 {
        let mut client = add_user(at, "ann", super::ROOT).text(at).unwrap();
        client.lines("DECLARE queue:jobs\nDECLARE topic:t").unwrap();
        client.publish("queue:jobs", b"job").unwrap();
        client.line("GET queue:jobs").unwrap();
        let extend = format!("EXTEND msg_id:{}\n", client.message().unwrap().handle.unwrap());
        let commands =
            [&extend, "PUB topic:t 1\nx\n", "STATS queue:jobs\n"][round % 3].repeat(5000);
        let [mut writer, mut reader] = [(); 2].map(|()| client.socket().unwrap());
        let mut replies = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| (0..1000).try_for_each(|_| writer.write_all(commands.as_bytes())));
            client.reply().unwrap();
            scope.spawn(|| reader.read_to_end(&mut replies));
            call(at, "DELETE /v1/users/ann").is(204);
        });
        let replies = String::from_utf8(replies).unwrap();
        let mut errors = replies.lines().filter(|it| it.starts_with("ERR"));
        assert_eq!(errors.find(|it| !it.contains("304")), None);
    }
}
