//! Trace context through the doors, and what a collector of OpenTelemetry gets (`collector.py`).

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::{Broker, until};
use courant_e2e::cli::{self, Running};
use courant_e2e::{binary, client::field};
use courant_wire::amqp::{Basic, Field, MethodId};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

const PARENT: &str = "00-5ca1ab1e00000000000000000000c0de-00000000feedf00d-01";

struct Collector {
    process: Running,
    port: String,
}

impl Collector {
    fn start(arguments: &[&str]) -> Self {
        let (root, mut command) = (binary::workspace(), Command::new("python3"));
        command.arg(root.join("crates/server/tests/external/collector.py")).args(arguments);
        command.env("PYTHONPATH", root.join("target/otlp-python"));
        let process = cli::start_command(command).unwrap();
        let port =
            process.line().unwrap().expect("its schema: `cargo xtask external tests` installs it");
        Self { process, port: port.trim().to_owned() }
    }

    /// A broker with all doors and `queue:q`, that sends it spans only.
    fn broker(&self) -> Broker {
        let url = format!("http://127.0.0.1:{}", self.port);
        let arguments = ["--otel-endpoint", &url, "--otel-metrics-every", "0ms"];
        let broker = Broker::launched(|launch| launch.http().amqp().mqtt().arguments(&arguments));
        broker.done("declare queue:q");
        broker
    }

    fn next(&self) -> Value {
        self.process.line().unwrap().unwrap().parse().unwrap()
    }

    /// The next span, which has to be of our trace and to have these fields.
    #[track_caller]
    fn span(&self, wanted: &Value) -> Value {
        let span = self.next();
        assert_eq!((&span["parent"], &span["service.name"]), (&json!(PARENT), &json!("courant")));
        for (key, value) in wanted.as_object().unwrap() {
            assert_eq!(&span[key], value, "{key} of {span}");
        }
        span
    }
}

fn curl(broker: &Broker, arguments: &str, path: &str) -> String {
    let address = broker.server().http_address().unwrap();
    broker.shell(&format!("curl -sSf {arguments} 'http://{address}{path}'")).success().unwrap()
}

fn publish(broker: &Broker, parent: &str) {
    broker.client().publish(&format!("queue:q h:traceparent={parent}"), b"work").unwrap();
}

#[test]
fn one_trace_goes_from_a_publish_over_http_to_an_ack_over_amqp() {
    let collector = Collector::start(&[]);
    let broker = collector.broker();
    let head = format!("-H 'Traceparent: {PARENT}' -H 'tracestate: a=1' -H 'tracestate: b=2'");
    let answer = curl(&broker, &format!("{head} -d work"), "/v1/queues/q/messages");
    let id = &answer.parse::<Value>().unwrap()["id"];
    let published = collector.span(&json!({"name": "publish q", "door": "http", "failed": false,
        "outcome": "published", "messaging.message.id": id, "state": "a=1,b=2"}));
    let mut amqp = Amqp::open(broker.server().amqp_address().unwrap()).unwrap();
    let consume = MethodId(60, 20);
    amqp.call(1, consume, |it| it.u16(0).short(b"q").short(b"").u8(0).table(|_| {})).unwrap();
    let got = amqp.hear().unwrap();
    let headers = got.basic().headers;
    assert_eq!(headers.unwrap().get("traceparent"), Some(Field::Text(PARENT.as_bytes())));
    let at_work = u64::try_from(jiff::Timestamp::now().as_nanosecond()).ok();
    amqp.say(1, MethodId(60, 80), |it| it.u64(1).u8(0)).unwrap();
    let delivered = collector.span(&json!({"name": "deliver q", "door": "amqp", "queue": "q",
        "outcome": "acked", "messaging.message.id": id, "attempt": 1, "failed": false}));
    let [start, end] = ["start", "end"].map(|key| delivered[key].as_u64());
    assert!(
        [published["start"].as_u64(), published["end"].as_u64(), start, at_work, end].is_sorted()
    );
    assert_ne!(published["id"], delivered["id"]);
    amqp.publish(("amq.topic", "nobody"), Basic { headers, ..Basic::default() }, b"").unwrap();
    collector.span(&json!({"name": "publish amq.topic", "door": "amqp", "outcome": "unroutable"}));
}

#[test]
fn the_other_doors_carry_it_both_ways() {
    let collector = Collector::start(&[]);
    let broker = collector.broker();
    let port = broker.server().mqtt_address().unwrap().port();
    let mqtt = format!("-V 5 -h 127.0.0.1 -p {port} -q 1 -t '$queue/q'");
    let http = format!("curl -sSf http://{}/v1", broker.server().http_address().unwrap());
    let batch = json!({"messages": [{"to": "queue:q"}]});
    for (doors, publish, consume) in [
        (
            ["mqtt", "binary"],
            format!("mosquitto_pub {mqtt} -m a -D publish user-property traceparent {PARENT}"),
            "courant sub queue:q -n 1 --json".to_owned(),
        ),
        (
            ["http", "mqtt"],
            format!("{http}/publish -H 'traceparent: {PARENT}' -d '{batch}'"),
            format!("mosquitto_sub {mqtt} -C 1 -F %P"),
        ),
        (
            ["binary", "http"],
            format!("courant pub queue:q a -H 'traceparent: {PARENT}'"),
            format!("{http}/queues/q/claim?lease=1s -X POST"),
        ),
    ] {
        broker.shell(&publish).success().unwrap();
        collector.span(&json!({"name": "publish q", "door": doors[0]}));
        let got = broker.shell(&consume).success().unwrap();
        assert!(got.contains(PARENT), "{consume}: {got}");
        collector.span(&json!({"name": "deliver q", "door": doors[1]}));
    }
}

#[test]
fn each_attempt_is_a_span_that_says_how_it_ended_also_after_a_kill() {
    let collector = Collector::start(&[]);
    let mut broker = collector.broker();
    // These have no spans, and are carried all the same.
    for other in [&PARENT.replace("-01", "-00"), "nonsense"] {
        publish(&broker, other);
        let got = broker.client().drain("q").unwrap();
        assert_eq!(field(&got[0].headers, "traceparent"), Some(other));
    }
    broker.client().publish(&format!("queue:none h:traceparent={PARENT}"), b"").unwrap_err();
    collector.span(&json!({"name": "publish none", "failed": true}));
    publish(&broker, PARENT);
    collector.span(&json!({"name": "publish q", "door": "text"}));
    broker.kill();
    curl(&broker, "-X POST", "/v1/queues/q/claim?lease=1s");
    collector.span(&json!({"queue": "q", "attempt": 1, "outcome": "timed-out", "failed": true}));
    broker.client().drain("q").unwrap();
    collector.span(&json!({"queue": "q", "attempt": 2, "failed": false}));
    publish(&broker, PARENT);
    collector.span(&json!({"name": "publish q"}));
    let mut client = broker.client();
    client.line("SUB queue:q").unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    client.line(&format!("NACK msg_id:{handle} reason:no%20stock")).unwrap();
    collector.span(&json!({"outcome": "nacked", "reason": "no stock", "failed": true}));
    client.message().unwrap();
    broker.done("delete queue:q");
    broker.terminate(Duration::from_secs(30));
    collector.span(&json!({"attempt": 2, "outcome": "queue-deleted"}));
}

#[test]
fn a_busy_collector_is_asked_again_and_what_it_refuses_is_counted() {
    let collector = Collector::start(&["400", "503"]);
    let broker = collector.broker();
    let is_one = || curl(&broker, "", "/metrics").contains("\ncourant_spans_dropped_total 1\n");
    publish(&broker, PARENT);
    until("the span is counted", is_one);
    publish(&broker, PARENT);
    collector.span(&json!({"name": "publish q"}));
    until("the log says so", || {
        broker.server().stderr().contains("exports to the collector have resumed")
    });
    assert!(is_one() && broker.server().stderr().contains("400 Bad Request"));
}

#[test]
fn metrics_come_over_tls_with_the_names_that_prometheus_sees() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let pem = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&pem, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let collector = Collector::start(&["--tls", pem.path().to_str().unwrap()]);
    let broker = Broker::launched(|launch| {
        launch
            .http()
            .with("SSL_CERT_FILE", &pem.path().display())
            .with("COURANT_OTEL_ENDPOINT", &format!("https://127.0.0.1:{}/", collector.port))
            .with("COURANT_OTEL_HEADERS", &"Authorization=Basic YQ==")
            .with("COURANT_OTEL_ATTRIBUTES", &"service.name=shop")
            .with("COURANT_OTEL_METRICS_EVERY", &"200ms")
    });
    broker.done("pub queue:q a --declare");
    let mut points = (0..10_000).map(|_| collector.next());
    let is_ready = |point: &Value| point["name"] == "courant_queue_ready" && point["value"] == 1;
    let ready = points.find(is_ready).unwrap();
    assert_eq!([&ready["queue"], &ready["service.name"]], ["q", "shop"]);
    assert_eq!(ready["authorization"], "Basic YQ==");
    let page = curl(&broker, "", "/metrics");
    let lines: Vec<_> = page.lines().filter(|line| !line.starts_with('#')).collect();
    let round: Vec<_> = points.take(lines.len()).collect();
    let sent: BTreeSet<_> = round.iter().map(|point| point["name"].as_str()).collect();
    assert_eq!(sent, lines.iter().map(|line| line.split(['{', ' ']).next()).collect());
    for point in &round {
        let counter = format!("# TYPE {} counter", point["name"].as_str().unwrap());
        assert_eq!(point["counter"], page.contains(&counter), "{point}");
    }
}

#[test]
fn metrics_have_units() {
    let collector = Collector::start(&[]);
    let url = format!("http://127.0.0.1:{}", collector.port);
    let arguments = ["--otel-endpoint", &url, "--otel-metrics-every", "200ms"];
    let broker = Broker::launched(|launch| launch.arguments(&arguments));
    broker.done("pub queue:q a --declare");
    for (suffix, unit) in [("_bytes", "By"), ("_seconds", "s"), ("_ready", "")] {
        let has_suffix = |point: &Value| point["name"].as_str().unwrap().ends_with(suffix);
        let point = (0..10_000).map(|_| collector.next()).find(has_suffix).unwrap();
        assert_eq!(point["unit"], unit, "{point}");
    }
}

#[test]
fn the_name_of_a_span_omits_a_temporary_queue() {
    let collector = Collector::start(&[]);
    let broker = collector.broker();
    let mut client = broker.client();
    let reply = client.line("DECLARE queue: exclusive:yes durable:no").unwrap();
    let name = field(&reply, "queue").unwrap();
    client.publish(&format!("queue:{name} h:traceparent={PARENT}"), b"reply").unwrap();
    client.drain(name).unwrap();
    for step in ["publish", "deliver"] {
        collector.span(&json!({"name": step, "messaging.destination.temporary": true}));
    }
}

#[test]
fn wrong_options_are_named_and_secrets_are_not() {
    let broker = Broker::start();
    for (endpoint, header, said) in [
        ("localhost:4318", "key=hush", "must be a URL"),
        ("http://localhost:4318/v1/traces", "key=hush", "must be a URL"),
        ("http://localhost:4318", "key: hush", "NAME=VALUE"),
        ("http://localhost:4318", "key=hush", "(hidden)"),
    ] {
        let text = format!("[otel]\nendpoint = {endpoint:?}\nheaders = [{header:?}]\n");
        std::fs::write(broker.folder().join("c.toml"), text).unwrap();
        let ended =
            broker.shell("courant config check c.toml && courant config show --config c.toml");
        let all = ended.stdout + &ended.stderr;
        assert!(all.contains(said) && !all.contains("hush"), "{all}");
    }
}
