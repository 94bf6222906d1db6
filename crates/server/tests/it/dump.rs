//! `courant dump`, the summary tables and `courant sql schema`, on SQLite.

use std::path::Path;

use courant_e2e::broker::site::{PASSWORD, Site, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::cluster::WITHIN;
use courant_e2e::{binary, markdown};
use courant_sql::Value;
use serde_json::json;

fn url(directory: &Path) -> String {
    format!("sqlite:{}", directory.join("test.db").display())
}

/// Starts a broker whose store is the database at `url`.
fn broker_on(url: &str) -> Broker {
    Broker::launched(|launch| launch.with("COURANT_STORAGE_URL", &url))
}

fn await_rows(app: &mut App, sql: &str, expected: &[&str]) {
    until(&format!("{sql} returns {expected:?}"), || app.rows(sql).is_ok_and(|it| it == expected));
}

#[test]
fn a_dump_has_states_properties_and_whole_payloads() {
    let broker = Broker::start();
    let (mut client, url) = (broker.client(), url(broker.folder()));
    client.line("DECLARE queue:orders").unwrap();
    client.publish("queue:orders", b"failed").unwrap();
    client.line("GET queue:orders").unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    client.line(&format!("NACK msg_id:{handle} delay:3600000 reason:timeout")).unwrap();
    client.publish("queue:orders", b"it's open").unwrap();
    client.line("GET queue:orders").unwrap();
    broker.done("pub orders {} -H region=eu --content-type a/b --priority 3 --dedup-key d");
    let large: Vec<u8> = (0..=250).cycle().take(2_500_000).collect();
    for payload in [&b""[..], b"a\0b", &large] {
        client.publish("queue:orders", payload).unwrap();
    }
    let before = broker.done("ls messages queue:orders --json");

    let result = broker.json(&format!("dump orders --to {url} --json"));
    let expected = json!({"queue": "orders", "namespace": "/", "table": "courant_messages",
        "messages": 6, "bytes": 2_500_020});
    assert_eq!(result, [expected]);
    assert_eq!(broker.done("ls messages queue:orders --json"), before);
    let mut app = App::new(&url).unwrap();
    let rows = app.rows(
        "SELECT state, deliveries, failed_attempts, last_error, deliver_at > enqueued_at, priority,
         content_type, dedup_key, headers ->> 'region', payload, length(payload_bytes)
         FROM courant_messages ORDER BY seq",
    );
    let expected = [
        "delayed|1|1|timeout|1|NULL|NULL|NULL|NULL|failed|NULL",
        "delivered|0|0|NULL|NULL|NULL|NULL|NULL|NULL|it's open|NULL",
        "ready|0|0|NULL|NULL|3|a/b|d|eu|{}|NULL",
        "ready|0|0|NULL|NULL|NULL|NULL|NULL|NULL||NULL",
        "ready|0|0|NULL|NULL|NULL|NULL|NULL|NULL|NULL|3",
        "ready|0|0|NULL|NULL|NULL|NULL|NULL|NULL|NULL|2500000",
    ];
    assert_eq!(rows.unwrap(), expected);
    let sql = "SELECT count(*) FROM courant_messages WHERE payload_bytes = ?";
    let same = app.with(async |db| db.query_one(sql, &[Value::from(large)]).await?.int(0));
    assert_eq!(same.unwrap(), 1);
}

#[test]
fn a_repeated_dump_replaces_only_the_rows_of_its_queue() {
    let broker = Broker::start();
    let url = url(broker.folder());
    // The messages share an ordering key, and some are longer than a list shows.
    let line = |number: usize| format!("{number:0width$}\n", width = number % 100 * 12);
    let lines: String = (0..2100).map(line).collect();
    broker.run_with("pub orders --lines --declare --ordering-key k", &lines).success().unwrap();
    broker.done("pub other one --declare");
    broker.done(&format!("dump other --to {url}"));
    let printed = broker.done(&format!("dump queue:orders --to {url}"));
    assert_eq!(printed, "dumped 2100 messages (1.2 MiB) from queue:orders to courant_messages\n");
    let mut app = App::new(&url).unwrap();
    let payloads = "SELECT payload FROM courant_messages WHERE queue = 'orders' ORDER BY seq";
    assert_eq!(app.rows(payloads).unwrap(), lines.lines().collect::<Vec<_>>());

    let counts = "SELECT queue, count(*) FROM courant_messages GROUP BY queue ORDER BY queue";
    broker.done("get orders");
    broker.done(&format!("dump orders --to {url}"));
    assert_eq!(app.rows(counts).unwrap(), ["orders|2099", "other|1"]);
    broker.client().line("PURGE queue:orders").unwrap();
    until("the queue is empty", || broker.done("peek orders").is_empty());
    broker.done(&format!("dump orders --to {url}"));
    assert_eq!(app.rows(counts).unwrap(), ["other|1"]);
}

#[test]
fn a_dump_needs_only_the_consume_permission_and_explains_its_errors() {
    let site =
        Site::start(&(user("reader", "consume = ['#']") + &user("viewer", "inspect = ['#']")));
    site.declare("DECLARE queue:orders");
    let url = url(site.folder());
    let dump = |queue: &str, to: &str, user: &str| {
        format!("dump {queue} --to {to} --user {user} --password {PASSWORD}")
    };
    site.refused(&dump("orders", &url, "viewer"), "lacks the consume permission");
    site.refused(&dump("missing", &url, "reader"), "does not exist");
    assert!(!site.folder().join("test.db").exists());
    let error = site.refused(&dump("orders", "oracle://u:53cret@h/d", "reader"), "--to");
    assert!(!error.contains("53cret"), "{error}");
    assert!(site.done(&dump("orders", &url, "reader")).starts_with("dumped 0 messages"));
    App::new(&url).unwrap().run("ALTER TABLE courant_messages DROP COLUMN state").unwrap();
    site.refused(&dump("orders", &url, "reader"), "cannot use the table courant_messages");
}

#[test]
fn the_summary_follows_the_broker_and_writes_only_changed_rows() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(directory.path());
    let (mut broker, mut app) = (broker_on(&url), App::new(&url).unwrap());
    let topology = "DECLARE queue:orders max_length:5\nDECLARE queue:idle\nDECLARE queue:gone
        DECLARE exchange:shop kind:direct\nBIND exchange:shop queue:orders key:eu
        BIND exchange:shop queue:gone key:us\nDECLARE namespace:eu";
    broker.client().lines(topology).unwrap();
    broker.done("pub orders hello");
    broker.done("declare queue orders --namespace eu");
    // A broker refreshes the tables when it starts, which saves waiting for the next round.
    broker.restart();
    let bindings = "SELECT exchange, destination_type, destination, binding_key \
        FROM courant_bindings ORDER BY destination";
    await_rows(&mut app, bindings, &["shop|queue|gone|us", "shop|queue|orders|eu"]);
    let queues = "SELECT namespace, name, ready_count, settings ->> 'max_length' \
        FROM courant_queues ORDER BY namespace, name";
    let expected = ["/|gone|0|NULL", "/|idle|0|NULL", "/|orders|1|5", "eu|orders|0|NULL"];
    await_rows(&mut app, queues, &expected);
    let exchanges = "SELECT type, binding_count FROM courant_exchanges WHERE name = 'shop'";
    await_rows(&mut app, exchanges, &["direct|2"]);

    app.run(
        "CREATE TABLE writes (name); CREATE TRIGGER watch AFTER UPDATE ON courant_queues
         BEGIN INSERT INTO writes VALUES (new.name); END",
    )
    .unwrap();
    broker.done("pub orders again");
    broker.done("delete queue gone");
    await_rows(&mut app, bindings, &["shop|queue|orders|eu"]);
    await_rows(&mut app, queues, &["/|idle|0|NULL", "/|orders|2|5", "eu|orders|0|NULL"]);
    assert_eq!(app.rows("SELECT DISTINCT name FROM writes").unwrap(), ["orders"]);
    await_rows(&mut app, "SELECT name FROM courant_queues WHERE oldest_at > '2020'", &["orders"]);
}

#[test]
fn the_printed_schema_is_enough_for_a_broker_that_does_not_migrate() {
    let directory = tempfile::tempdir().unwrap();
    let url = url(directory.path());
    let mut other = Broker::start();
    other.terminate(WITHIN);
    let schema = |arguments: &str| other.shell(&format!("courant sql schema {arguments}"));
    let text = |arguments: &str| schema(arguments).success().unwrap();
    assert_eq!(text("postgres"), text("postgresql://user@127.0.0.1:1/db"));
    assert_eq!(text("mariadb --outbox"), text("mysql:// --outbox"));
    assert!(!text("turso --inbox").contains("courant_outbox"));
    assert!(schema("oracle").stderr.contains("expected sqlite, postgres"));
    assert_eq!(text(&url), text("sqlite"));
    assert!(!directory.path().join("test.db").exists());

    let mut app = App::new(&url).unwrap();
    app.run(&text("sqlite")).unwrap();
    let mut broker = Broker::launched(|launch| {
        launch.with("COURANT_STORAGE_URL", &url).with("COURANT_STORAGE_MIGRATE", &false)
    });
    broker.done("pub orders hello --declare");
    broker.restart();
    await_rows(&mut app, "SELECT name FROM courant_queues", &["orders"]);

    broker.done(&format!("dump orders --to {url}"));
    let guide = binary::workspace().join("docs/guides/queues-in-sql.md");
    for query in markdown::fenced(&std::fs::read_to_string(guide).unwrap(), "sql") {
        app.rows(query.trim().trim_end_matches(';')).unwrap();
    }
}
