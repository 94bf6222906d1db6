//! Permissions on paths that outlive a request, and patterns that could match too much.

use courant_e2e::broker::site::{ADMIN, Site, all_on, user};
use courant_e2e::broker::{bodies, until};
use courant_e2e::mqtt::Hello;
use courant_wire::amqp::Field;
use courant_wire::amqp::method::MethodId;
use courant_wire::amqp::properties::Basic;
use courant_wire::mqtt::{Version, reason};

#[test]
fn a_schedule_runs_with_the_current_permissions_of_its_owner() {
    const START_MS: u64 = 1_800_000_000_000;
    let directory = tempfile::tempdir().unwrap();
    let clock = directory.path().join("clock");
    let set_minute =
        |minute: u64| std::fs::write(&clock, (START_MS + minute * 60_000).to_string()).unwrap();
    set_minute(0);
    let owner = user("ann", &all_on("'#'"));
    let mut site = Site::launched(&owner, |launch| launch.clock(&clock).unwrap());
    site.text("ann")
        .lines("DECLARE queue:q\nDECLARE schedule:s cron:*%20*%20*%20*%20* to:queue:q")
        .unwrap();
    let published = |site: &Site| site.count("courant_queue_ready");
    set_minute(1);
    until("it runs", || published(&site) == 1);
    site.reload(&user("ann", "inspect = ['#']"));
    set_minute(2);
    site.await_log(&["permission denied", "ann", "schedule"]);
    site.reload("");
    site.kill();
    site.await_log(&["cannot publish a scheduled message", "access was revoked for ann"]);
    assert_eq!(published(&site), 1);
    site.reload(&owner);
    until("it runs again", || published(&site) == 2);
}

#[test]
fn a_server_named_queue_needs_the_permission_for_its_dead_letters() {
    let site = Site::start(&user("ann", "configure = ['amq.#']"));
    site.declare("DECLARE exchange:secret");
    let exclusive = 4;
    let reply = site.amqp("ann").declare("", exclusive, |table| {
        table.add("x-dead-letter-exchange", Field::Text(b"secret"));
    });
    let error = reply.unwrap().text();
    assert!(error.contains("lacks the publish permission"), "{error}");
}

#[test]
fn revoking_consume_ends_the_bindings_of_an_exclusive_queue() {
    let own = "configure = ['amq.#']\ninspect = ['amq.#']";
    let site = Site::start(&user("ann", &format!("{own}\nconsume = ['news', 'amq.#']")));
    site.declare("DECLARE topic:news");
    let mut ann = site.amqp("ann");
    ann.declare("", 4, |_| ()).unwrap();
    ann.call(1, MethodId(50, 20), |it| {
        it.u16(0).short(b"").short(b"news").short(b"").u8(0).table(|_| ())
    })
    .unwrap();
    site.text(ADMIN).put("topic:news", b"before").unwrap();
    site.reload(&user("ann", &format!("{own}\nconsume = ['amq.#']")));
    site.text(ADMIN).put("topic:news", b"after").unwrap();
    assert_eq!(ann.get("").unwrap().unwrap().body(), "before");
    assert_eq!(ann.get("").unwrap(), None);
}

#[test]
fn a_fork_cannot_inherit_a_dead_letter_destination_that_its_creator_may_not_use() {
    let site = Site::start(&user("ann", &all_on("'own*'")));
    site.declare("DECLARE queue:bank\nDECLARE queue:own dead_letter:queue:bank");
    assert_eq!(site.text("ann").refused("FORK queue:own queue:own-fork").unwrap().number, 300);
}

#[test]
fn a_pattern_that_matches_amq_topic_by_chance_does_not_cover_all_topics() {
    let site = Site::start(
        &(user("pairs", &all_on("'*.*'")) + &user("device", &all_on("'%c.#', 'other'"))),
    );
    for (name, id) in [("pairs", "a"), ("device", "amq")] {
        let mut client = site.mqtt(name, id, 0);
        assert_eq!(client.subscribe("x/y/+", 1).unwrap(), reason::NOT_AUTHORIZED, "{name}");
        assert_eq!(
            client.publish_acked(("x/y/z", ""), false, &[]).unwrap(),
            reason::NOT_AUTHORIZED,
            "{name}"
        );
    }
    assert_eq!(site.mqtt("pairs", "b", 0).subscribe("+/+", 1).unwrap(), 1);
}

#[test]
fn a_publish_pattern_can_be_limited_to_queues_or_to_exchanges() {
    let site = Site::start(
        &(user("queues", "publish = ['$queue:#']")
            + &user("exchanges", "publish = ['$exchange:app.#']")),
    );
    site.declare(
        "DECLARE queue:app.q\nDECLARE exchange:app.x\nBIND exchange:app.x queue:app.q key:app.q",
    );
    for (name, exchange, is_allowed) in [
        ("queues", "", true),
        ("queues", "app.x", false),
        ("exchanges", "", false),
        ("exchanges", "app.x", true),
    ] {
        let mut client = site.amqp(name);
        client.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
        client.publish((exchange, "app.q"), Basic::default(), name.as_bytes()).unwrap();
        assert_eq!(client.hear().unwrap().code() != 403, is_allowed, "{name} to {exchange:?}");
    }
    until("both are queued", || site.count("courant_queue_ready") == 2);
    assert_eq!(bodies(&site.text(ADMIN).drain("app.q").unwrap()), ["queues", "exchanges"]);
}

#[test]
fn a_will_is_checked_against_the_patterns_of_its_client_id() {
    let site = Site::start(&user("device", "publish = ['status.%c']"));
    let mut watcher = site.mqtt(ADMIN, "", 0);
    watcher.subscribe("status/#", 0).unwrap();
    let hello =
        Hello { id: "pump", is_clean: true, will: Some(("status/pump", "gone")), expiry_s: 0 };
    drop(site.addresses().mqtt("device", Version::V5, &hello).unwrap());
    assert_eq!(watcher.message().unwrap().payload, "gone");
}
