//! Queues, exchanges and bindings as a file, through the real binary.

use courant_e2e::broker::Broker;
use std::path::Path;

const WANTED: &str = "\u{feff}\
[queues.orders]\r
max-length = 1000\r
retry_delay = \"10s\"\r
\r
[exchanges.logs]\r
kind = \"topic\"\r
\r
[[bindings]]\r
from = \"exchange:logs\"\r
to = \"queue:orders\"\r
key = \"app.*\"\r
";

fn write(folder: &Path, text: &str) -> String {
    let file = folder.join("topology.toml");
    std::fs::write(&file, text).unwrap();
    file.display().to_string()
}

#[test]
fn a_broker_becomes_what_a_file_says() {
    let (broker, folder) = (Broker::start(), tempfile::tempdir().unwrap());
    let file = write(folder.path(), WANTED);
    let planned = broker.done(&format!("plan {file}"));
    for line in [
        "+ exchange:logs kind:topic",
        "+ queue:orders max_length:1000 retry_delay:10000",
        "+ exchange:logs → queue:orders key:app.*",
    ] {
        assert!(planned.contains(line), "{planned}");
    }
    assert_eq!(broker.done("ls queues --json"), "", "a plan does nothing");
    assert!(broker.done(&format!("apply {file}")).ends_with("3 changes made\n"));
    broker.done("pub exchange:logs --key app.x hello");
    assert!(broker.done(&format!("plan {file}")).starts_with("nothing to do"));

    // What was written goes elsewhere, and is the same there.
    let exported = write(folder.path(), &broker.done("export"));
    let other = Broker::start();
    other.done(&format!("apply {exported}"));
    assert_eq!(other.done("export"), broker.done("export"));
    assert_eq!(other.done("ls bindings --json"), broker.done("ls bindings --json"));

    // Somebody else was faster.
    let file = write(folder.path(), "[queues.orders]\nmax_length = 5\n");
    let plan = broker.json(&format!("plan {file} --delete --json"))[0]["plan"].clone();
    let plan = plan.as_str().unwrap();
    broker.done("declare queue more");
    let late = broker.run(&format!("apply {file} --delete --plan {plan}"));
    assert_eq!(late.code(), Some(1));
    assert!(late.stderr.contains("is out of date"), "{}", late.stderr);

    // What comes and goes by itself is compared if the file names it, and else left alone.
    broker.done("declare queue passing --auto-delete");
    assert!(!broker.done("export").contains("passing"));
    let named = write(folder.path(), "[queues.passing]\nauto_delete = true\n");
    assert!(broker.done(&format!("plan {named}")).starts_with("nothing to do"));
    let file = write(folder.path(), "[queues.orders]\nmax_length = 5\n");

    // What is not in the file stays unless it is said.
    let left = broker.done(&format!("plan {file}"));
    assert!(left.contains("--delete would remove them:\n- queue:more with 0 messages"), "{left}");
    broker.done(&format!("apply {file} --delete"));
    assert_eq!(broker.done("export"), "[queues.orders]\nmax_length = 5\n");
    assert_eq!(broker.done("get queue:orders"), "hello\n", "messages stay");
}

#[test]
fn an_empty_file_deletes_nothing_unless_that_is_allowed() {
    let broker = Broker::start();
    broker.done("pub queue:orders kept --declare");
    let file = write(broker.folder(), "# nothing\n");
    broker.refused(&format!("apply {file} --delete"), "--allow-empty");
    broker.done("show queue:orders");
    broker.done(&format!("apply {file} --delete --allow-empty"));
    broker.refused("show queue:orders", "201 ");
}

#[test]
fn an_export_needs_no_change_whatever_the_names_are() {
    let broker = Broker::start();
    broker.done("declare exchange:x --kind fanout");
    for queue in ["a%2541", "100%25%20done", "orders.created"] {
        broker.done(&format!("declare queue:{queue}"));
        broker.done(&format!("bind exchange:x queue:{queue}"));
    }
    let file = write(broker.folder(), &broker.done("export"));
    assert_eq!(broker.json(&format!("apply {file} --delete --json"))[0]["changes"], 0);
    let file = write(broker.folder(), "[queues.orders.created]\n");
    broker.refused(&format!("plan {file}"), "[queues.\"orders.created\"]");
}

#[test]
fn an_exchange_type_can_have_any_case_and_a_name_any_prefix() {
    let broker = Broker::start();
    let text = "[queues.q]\n[exchanges.\"topic:x\"]\ntype = \"FANOUT\"\n\
                [[bindings]]\nfrom = \"exchange:topic:x\"\nto = \"queue:q\"\n";
    broker.done(&format!("apply {}", write(broker.folder(), text)));
    let file = write(broker.folder(), &broker.done("export"));
    assert_eq!(broker.json(&format!("apply {file} --delete --json"))[0]["changes"], 0);
}
