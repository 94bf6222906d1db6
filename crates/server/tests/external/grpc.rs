//! gRPC with third-party tools: `buf`, `grpcurl` and Python's `grpcio`.

use std::path::Path;
use std::process::Command;

use courant_e2e::broker::Broker;
use courant_e2e::cli::{self, Ended, Running};
use courant_e2e::server::Launch;
use courant_e2e::{binary, markdown};
use serde_json::{Value, json};

/// The address in the examples of the reference page.
const EXAMPLE_ADDRESS: &str = "localhost:7531";

/// Returns a command that finds the tools which `cargo xtask external tests` installs.
fn tool(program: &str, directory: &Path) -> Command {
    let (target, mut command) = (binary::workspace().join("target"), Command::new("env"));
    let path = format!("{}/conda/grpc/bin:{}", target.display(), std::env::var("PATH").unwrap());
    let modules = format!("{}/grpc-python:{}", target.display(), directory.display());
    command.env("PATH", path).env("PYTHONPATH", modules).current_dir(directory).arg(program);
    command
}

fn output(command: Command) -> String {
    cli::start_command(command).and_then(Running::end).and_then(Ended::success).unwrap()
}

fn address(broker: &Broker) -> String {
    broker.server().http_address().unwrap().to_string()
}

/// Returns the code blocks of the reference page in one language, with the broker's address.
fn examples(language: &str, broker: &Broker) -> Vec<String> {
    let page = binary::workspace().join("docs/reference/protocols/grpc.md");
    let page = std::fs::read_to_string(page).unwrap().replace(EXAMPLE_ADDRESS, &address(broker));
    markdown::fenced(&page, language)
}

fn generate_python(directory: &Path) {
    let mut protoc = tool("python3", directory);
    protoc.args(["-m", "grpc_tools.protoc", "--python_out=.", "--grpc_python_out=.", "-I"]);
    protoc.arg(binary::workspace().join("proto/courant/v1")).arg("courant.proto");
    output(protoc);
}

#[test]
fn the_proto_file_passes_buf_lint() {
    let mut buf = tool("buf", &binary::workspace());
    buf.args(["lint", "proto"]);
    assert_eq!(output(buf), "");
}

#[test]
fn the_grpcurl_examples_publish_and_claim_with_reflection_alone() {
    let broker = Broker::launched(Launch::http);
    let mut shell = tool("sh", broker.folder());
    shell.args(["-ec", &examples("sh", &broker)[0]]);
    let printed = output(shell);
    for part in ["courant.v1.BrokerService", "CONFIRM_LEVEL_COMMITTED", "aGVsbG8=", "SERVING"] {
        assert!(printed.contains(part), "{part} is missing: {printed}");
    }
}

#[test]
fn grpcurl_consumes_and_acks_over_tls() {
    let directory = tempfile::tempdir().unwrap();
    let pem = directory.path().join("tls.pem");
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    std::fs::write(&pem, params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
    let pem = pem.to_str().unwrap();
    let flags = ["--tls-certificate", pem, "--tls-key", pem];
    let broker = Broker::launched(|launch| launch.http().arguments(&flags));
    let grpcurl = |method: &str, request: &Value| {
        let mut command = tool("grpcurl", directory.path());
        command.args(["-cacert", pem, "-servername", "localhost", "-d", "@", &address(&broker)]);
        command.arg(format!("courant.v1.BrokerService/{method}"));
        let mut running = cli::start_command(command).unwrap();
        running.feed(format!("{request}\n").as_bytes()).unwrap();
        running
    };
    let start = json!({"start": {"to": "queue:q"}});
    let failed = grpcurl("Consume", &start).end().unwrap().stderr;
    assert!(failed.contains("NotFound") && failed.contains(r#""NO_SUCH_QUEUE""#), "{failed}");

    grpcurl("Declare", &json!({"queue": {"name": "q"}})).end().unwrap().success().unwrap();
    let batch = json!({"to": "queue:q", "messages": [{"payload": "aGk="}]});
    grpcurl("PublishStream", &batch).end().unwrap().success().unwrap();
    let mut consumer = grpcurl("Consume", &start);
    let mut lines = std::iter::from_fn(|| consumer.line().unwrap());
    let id = lines.find_map(|it| Some(it.trim().strip_prefix(r#""id": ""#)?.replace("\",", "")));
    assert!(lines.next().unwrap().contains("aGk="));
    consumer.feed(json!({"ack": {"ids": [id.unwrap()]}}).to_string().as_bytes()).unwrap();
    consumer.end().unwrap().success().unwrap();
    let stats = grpcurl("Stats", &json!({"target": "queue:q"})).end().unwrap().success().unwrap();
    let state = &stats.parse::<Value>().unwrap()["state"];
    assert_eq!((&state["ready"], &state["open"]), (&json!(0), &json!(0)), "{stats}");
}

#[test]
fn the_python_example_runs() {
    let broker = Broker::launched(Launch::http);
    generate_python(broker.folder());
    let mut python = tool("python3", broker.folder());
    python.args(["-c", &examples("python", &broker)[0]]);
    assert_eq!(output(python), "b'hello'\n");
    broker.refused("get queue:orders", "402 ");
}

#[test]
fn grpcio_loses_no_confirmed_message_while_the_broker_is_killed() {
    let mut broker = Broker::launched(Launch::http);
    broker.done("declare queue:orders");
    generate_python(broker.folder());
    let mut python = tool("python3", broker.folder());
    python.args(["-c", include_str!("grpc_client.py")]);
    let mut python = cli::start_command(python).unwrap();
    let kills = if std::env::var_os("SOAK_SEED").is_some() { 30 } else { 3 };
    for _ in 0..kills {
        python.feed(format!("run {}\n", address(&broker)).as_bytes()).unwrap();
        assert_eq!(python.line().unwrap().as_deref().map(str::trim), Some("busy"));
        broker.kill();
    }
    python.feed(format!("drain {}\n", address(&broker)).as_bytes()).unwrap();
    let report = python.line().unwrap().unwrap_or_default();
    let ended = python.end().unwrap();
    assert!(report.starts_with("0 lost of ") && !ended.stderr.contains("Traceback"), "{ended:?}");
    println!("{report}");
}
