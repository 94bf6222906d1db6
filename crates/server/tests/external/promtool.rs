//! Prometheus's own tool checks the metrics and the alert rules.

use courant_e2e::binary;
use courant_e2e::curl::Broker;
use std::process::{Command, Stdio};

#[test]
fn the_metrics_are_well_formed() {
    let broker = Broker::start();
    // This name needs escaping in a label.
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/a%20%22b%22%20%5C"]).is(204);
    broker.curl(&["-d", "x", "/v1/queues/a%20%22b%22%20%5C/messages"]).is(200);
    let metrics = broker.curl(&["/metrics"]);
    assert!(metrics.body.contains("courant_queue_ready{"), "{}", metrics.body);
    let mut judge = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool (apt-get install prometheus)");
    let mut stdin = judge.stdin.take().expect("a pipe");
    std::io::Write::write_all(&mut stdin, metrics.body.as_bytes()).expect("written");
    drop(stdin);
    let said = judge.wait_with_output().expect("its end");
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
}

#[test]
fn alerts_go_off_when_they_should() {
    let tests = ["alerts_test.yml", "cluster_alerts_test.yml"];
    let tests = tests.map(|file| binary::workspace().join("monitoring").join(file));
    let judged = Command::new("promtool").args(["test", "rules"]).args(tests).output();
    let judged = judged.expect("promtool (apt-get install prometheus)");
    assert!(judged.status.success(), "{}", String::from_utf8_lossy(&judged.stdout));
}
