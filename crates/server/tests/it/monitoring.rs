//! The alert rules and the Grafana dashboard in `monitoring/` use only metrics that exist.

use courant_e2e::binary;
use courant_e2e::cluster::Cluster;
use courant_e2e::curl::Broker;
use std::collections::BTreeSet;

/// The names of metrics in a text.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_');
    words.filter(|word| word.starts_with("courant_")).collect()
}

#[test]
#[ignore = "needs curl"]
fn alerts_and_dashboard_name_metrics_that_there_are() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "-d", "{}", "/v1/queues/orders"]).is(204);
    let metrics = broker.curl(&["/metrics"]).body;
    let node = Cluster::sharded(3, 2)[0].call("GET /metrics", "").expect("a response").body;
    let mut there = names(&metrics);
    there.extend(names(&node));
    // It exists only with TLS, and `certificates.rs` checks it.
    there.insert("courant_tls_certificate_expiry_timestamp_seconds");
    for file in ["alerts.yml", "grafana.json"] {
        let path = binary::workspace().join("monitoring").join(file);
        let text = std::fs::read_to_string(&path).expect("a file");
        let named = names(&text);
        assert!(named.len() > 5, "{file} names {named:?}");
        let unknown: Vec<_> = named.difference(&there).collect();
        assert!(
            unknown.is_empty(),
            "{file} names metrics that the broker does not have: {unknown:?}"
        );
    }
}
