//! `peek`, bare queue names, URLs, the lists of clients and topics, dry runs, and schedules in
//! topology files.

use std::process::Command;

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::{binary, cli};
use serde_json::json;

#[test]
fn peek_shows_complete_messages_and_changes_nothing() {
    let broker = Broker::start();
    broker.done("pub orders one --declare -H source=shop --content-type text/plain");
    let large = "größe %\n".repeat(20_000);
    let mut client = broker.client();
    client.put("queue:orders", large.as_bytes()).unwrap();
    client.put("queue:orders", &vec![0xff; 90_000]).unwrap();
    assert_eq!(broker.done("peek orders -n 2"), format!("one\n{large}\n"));
    assert!(broker.done("peek orders -n 1 -v").contains("Header source"));

    let peeked = broker.json("peek orders --json");
    assert_eq!(peeked.len(), 3);
    assert_eq!(peeked[0]["headers"], json!({"source": "shop"}));
    assert_eq!(peeked[0]["properties"], json!({"content_type": "text/plain"}));
    assert_eq!((&peeked[0]["state"], &peeked[0]["deliveries"]), (&json!("ready"), &json!(0)));
    assert_eq!(peeked[2]["body_base64"], "/".repeat(120_000));
    let consumed = broker.json("get orders -n 3 --json");
    assert!(consumed.len() == 3 && consumed.iter().all(|message| message["attempt"] == 1));
    assert_eq!(broker.done("peek orders"), "");
    broker.refused("peek missing", "201 no-such-queue");
}

#[test]
fn a_bare_name_is_a_queue() {
    let broker = Broker::start();
    assert_eq!(broker.done("declare orders"), "declared queue:orders\n");
    broker.done("declare exchange logs --type fanout");
    assert_eq!(broker.done("bind logs orders"), "bound exchange:logs to queue:orders\n");
    broker.done("pub orders one");
    broker.done("pub queue orders two");
    assert_eq!(broker.done("sub orders -n 1 --prefetch 1"), "one\n");
    assert_eq!(broker.json("purge orders --json")[0]["messages"], 1);
    for line in ["pub topci:events body --declare", "delete queue"] {
        assert_eq!(broker.run(line).code(), Some(2), "{line}");
    }
    assert_eq!(broker.done("delete orders"), "deleted queue:orders\n");
}

/// Runs `courant` with a URL in `COURANT_ADDR`.
fn run_at(url: &str, line: &str) -> cli::Ended {
    let mut command = Command::new(binary::path().unwrap());
    command.args(line.split(' ')).env("COURANT_ADDR", url);
    let ended = cli::start_command(command).and_then(cli::Running::end).unwrap();
    assert!(!format!("{}{}", ended.stdout, ended.stderr).contains(PASSWORD), "{line}: {ended:?}");
    ended
}

#[test]
fn a_url_has_the_login_and_the_namespace_and_is_never_printed() {
    let site = Site::start("");
    let address = site.address();
    let encoded = format!("%{:02X}{}", PASSWORD.as_bytes()[0], &PASSWORD[1..]);
    let root = format!("courant://{ADMIN}:{encoded}@{address}");
    run_at(&root, "declare namespace a/b").success().unwrap();
    let url = format!("courant://{ADMIN}:{PASSWORD}@{address}/a%2Fb");
    run_at(&url, "pub orders one --declare").success().unwrap();
    assert_eq!(run_at(&root, "peek orders --namespace a/b").stdout, "one\n");
    let missing = run_at(&url, "get orders --namespace /");
    assert!(missing.stderr.contains("declare queue:orders --namespace /\n"), "{missing:?}");
    assert_eq!(run_at(&url, &format!("peek orders --addr {root}")).code(), Some(1));
    run_at(&url, "peek --help").success().unwrap();
    // Another user does not get the password of the URL.
    assert!(run_at(&url, "peek orders --user other").stderr.contains("requires a password"));

    let wrong = run_at(&url.replace("courant:", "amqp:"), "ls queues");
    assert_eq!(wrong.code(), Some(1));
    assert!(wrong.stderr.contains("courant://127.0.0.1:7530"), "{wrong:?}");
    assert_eq!(run_at(&url.replace("courant:", "courants:"), "ls queues").code(), Some(1));
}

#[test]
fn connections_consumers_and_topics_are_listed() {
    let site = Site::start("");
    site.declare("DECLARE topic:events\nDECLARE exchange:logs\nDECLARE queue:orders");
    let mut consumer = site.text(ADMIN);
    consumer.line("SUB queue:orders credit:7").unwrap();
    let mut amqp = site.amqp(ADMIN);
    // Channel.Open for a second channel.
    amqp.send(&[1, 0, 2, 0, 0, 0, 5, 0, 20, 0, 10, 0, 0xce]).unwrap();
    amqp.hear().unwrap();
    let url = format!("courant://{ADMIN}:{PASSWORD}@{}", site.address());
    let list = |line: &str| run_at(&url, line).success().unwrap();
    assert_eq!(list("ls topics --json"), "{\"topic\":\"events\",\"bindings\":0}\n");
    assert_eq!(list("ls connections --json").matches("\"door\":\"amqp\"").count(), 1);
    assert_eq!(list("ls consumers orders --json"), list("ls subscriptions queue:orders --json"));
    assert!(list("ls consumers").contains("Prefetch  Unacked"));
}

#[test]
fn a_dry_run_counts_what_a_rewind_would_redeliver() {
    let broker = Broker::start();
    broker.done("declare queue orders --retain 1h");
    broker.run_with("pub orders --lines", "a\nb\nc\n").success().unwrap();
    let second = broker.json("peek orders --json")[1]["msg_id"].as_str().unwrap().to_owned();
    broker.done("get orders -n 3");
    until("all are retained", || broker.json("show orders --json")[0]["retained"] == 3);
    let all = broker.done("rewind orders --all --dry-run");
    assert_eq!(all, "would redeliver 3 messages from queue:orders\n");
    let rewind = format!("rewind orders --to-message {second} --json");
    assert_eq!(broker.json(&format!("{rewind} --dry-run"))[0]["messages"], 2);
    assert_eq!(broker.done("peek orders"), "");
    assert_eq!(broker.json(&rewind)[0]["messages"], 2);
}

const SCHEDULES: &str = r#"
[queues."eu orders"]

[schedules.report]
cron = " 0 6 1 1 * "
timezone = "Europe/Berlin"
to = "eu orders"
ttl = "1h"
content_type = "application/json"
body = '{"share": "5%"}'

[schedules.binary]
cron = "0 7 1 1 *"
to = "queue:eu%20orders"
missed = "skip"
paused = true
body_base64 = "/wA="
"#;

#[test]
fn schedules_survive_a_round_trip_through_a_file() {
    let (first, second) = (Broker::start(), Broker::start());
    let run =
        |broker: &Broker, line: &str, file: &str| broker.run_with(line, file).success().unwrap();
    run(&first, "apply -", SCHEDULES);
    assert!(run(&first, "plan - --prune", SCHEDULES).starts_with("nothing to do"));
    let exported = first.done("export");
    run(&second, "apply -", &exported);
    assert_eq!(second.done("export"), exported);
    second.done("schedule run report");
    second.done("schedule run binary");
    let messages = second.json("get eu%20orders -n 2 --json");
    assert_eq!(messages[0]["body"], r#"{"share": "5%"}"#);
    assert_eq!(messages[1]["body_base64"], "/wA=");

    // A file without the table leaves all schedules alone.
    let old = "[queues.\"eu orders\"]\n";
    assert_eq!(run(&first, "apply - --delete", old), "0 changes made\n");
    let reduced = format!("{old}[schedules.report]\ncron = '0 6 1 1 *'\nto = 'eu orders'\n");
    assert!(run(&first, "apply -", &reduced).ends_with("1 change made\n"));
    assert_eq!(run(&first, "apply - --delete", &reduced), "- schedule:binary\n1 change made\n");
    assert!(run(&first, "plan - --delete", &reduced).starts_with("nothing to do"));
    assert_eq!(first.run_with("apply - --delete", "[schedules]").code(), Some(1));
    run(&first, "apply - --delete", &format!("{old}[schedules]"));
    assert_eq!(first.done("schedule ls"), "no schedules\n");
}

#[test]
fn the_body_of_a_schedule_requires_the_configure_permission() {
    let site = Site::start(&user("viewer", "inspect = ['#']\n"));
    site.declare("DECLARE queue:q\nDECLARE schedule:s cron:0%200%201%201%20* to:queue:q body:x");
    assert_eq!(site.text("viewer").refused("LIST schedules offset:0").unwrap().number, 300);
    let exported = run_at(&format!("courant://viewer:{PASSWORD}@{}", site.address()), "export");
    assert!(exported.stderr.contains("no schedules are exported"), "{exported:?}");
    assert_eq!(exported.success().unwrap(), "[queues.q]\n");
}
