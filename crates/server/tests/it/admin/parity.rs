//! Every operation has the same result and the same effect in each interface that offers it.
//!
//! Each test runs the table on two brokers: through one interface, and through `POST /v1/admin`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use courant_client::{Options, RequestError};
use courant_e2e::broker::Broker;
use courant_e2e::broker::grpc::{Grpc, Message, pb, well_known};
use courant_e2e::client::Client;
use courant_e2e::http::Http;
use courant_wire::admin::Request;
use serde_json::{Value, json};

use super::recorded::{normalize, until_ready};
use crate::push_admin::Endpoint;

/// The format of the table is described in the file.
const TABLE: &str = include_str!("operations.txt");

/// One request, its expected result, and its spelling in the other interfaces.
struct Row(&'static str);

impl Row {
    fn all() -> impl Iterator<Item = Self> {
        TABLE.split("\n\n").filter(|row| !row.starts_with('#')).map(Self)
    }

    fn get(&self, label: &str) -> Option<&'static str> {
        self.0.lines().find_map(|line| line.strip_prefix(label)?.strip_prefix(' ')).map(str::trim)
    }
}

/// A broker with the state that the table starts from.
struct Site {
    broker: Broker,
    http: Http,
    /// The connection that the table closes, and its ID.
    victim: Client,
    victim_id: String,
    webhook: String,
    /// The messages `ID1` to `ID7`.
    ids: [String; 7],
}

impl Site {
    fn start(webhook: &Endpoint) -> Self {
        let webhook = webhook.url();
        let allowed = webhook.replace("http://", "");
        let broker = Broker::launched(|it| {
            it.http()
                .with("COURANT_PUSH_ALLOW", &allowed)
                .with("COURANT_NATIVE_PING_INTERVAL", &"1h")
        });
        let (http, mut victim) = (broker.server().http_address().unwrap(), broker.client());
        victim.line("DECLARE queue:work retain:3600000 max_attempts:9").unwrap();
        let ids = [(); 7].map(|()| victim.publish("queue:work", b"job").unwrap().to_string());
        victim.lines(&format!("GET queue:work\nACK msg_id:{} confirm:synced", ids[0])).unwrap();
        victim.lines(&format!("GET queue:work\nREJECT msg_id:{}", ids[1])).unwrap();
        until_ready(&mut victim, "work/dead");
        let mut http = Http::connect(http).unwrap();
        let sessions: Value = http.call("GET /v1/sessions", "").unwrap().body.parse().unwrap();
        let victim_id = sessions["items"][0]["session"].as_str().unwrap().to_owned();
        Self { broker, http, victim, victim_id, webhook, ids }
    }

    fn fill(&self, template: &str) -> String {
        let text = template.replace("SESSION", &self.victim_id).replace("WEBHOOK", &self.webhook);
        (1..).zip(&self.ids).fold(text, |text, (n, id)| text.replace(&format!("ID{n}"), id))
    }

    fn post(&mut self, json: &str) -> String {
        self.http.call("POST /v1/admin", json).unwrap().body
    }

    /// Returns the objects that the table changes.
    fn state(&mut self) -> Vec<Value> {
        let lists = ["queues", "exchanges", "bindings", "namespaces", "schedules", "policies"];
        let lists = lists.map(|what| self.post(&json!({"op": "list", "what": what}).to_string()));
        let mut state = lists.map(|list| normalize(list.parse().unwrap(), false)).to_vec();
        // The size of a stored message includes the client ID of its publisher.
        for queue in state[0]["items"].as_array_mut().unwrap() {
            queue["bytes"].take();
        }
        let pushes: Value = self.post(r#"{"op":"list_pushes"}"#).parse().unwrap();
        let fields = ["name", "from", "url", "paused", "concurrency"];
        state.extend(fields.map(|field| pushes["items"][0][field].clone()));
        state
    }
}

/// Runs the table. `send` returns the output of an interface, or `None` if it lacks the operation.
fn compare(mut send: impl FnMut(&mut Site, &Row) -> Option<String>) {
    let webhook = Endpoint::start();
    let (mut site, mut reference) = (Site::start(&webhook), Site::start(&webhook));
    for row in Row::all() {
        let request = row.get("json").unwrap();
        let output = send(&mut site, &row).unwrap_or_else(|| site.post(&site.fill(request)));
        for output in [output, reference.post(&reference.fill(request))] {
            // This leaves `key:value`, whether the output is JSON, text or a debug form.
            let plain = output.replace(['"', ' ', '\\'], "");
            let is_error = ["ERR", "detail:", "Err("].iter().any(|it| plain.contains(it));
            assert_eq!(is_error, row.get("fails").is_some(), "{request}: {output}");
            let expected = row.get("fails").or(row.get("gives")).unwrap_or_default();
            assert!(plain.contains(expected), "{request}: no {expected} in {output}");
        }
        // A purge finishes in the background.
        let deadline = Instant::now() + Duration::from_secs(30);
        while site.state() != reference.state() {
            if Instant::now() > deadline {
                assert_eq!(site.state(), reference.state(), "after {request}");
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    site.victim.rest(Duration::from_secs(30)).unwrap();
}

/// Sends a text command, and returns its lines up to the OK or ERR.
fn text(client: &mut Client, command: &str) -> String {
    client.send(format!("{command}\n").as_bytes()).unwrap();
    let mut output = String::new();
    loop {
        let line = String::from_utf8(client.raw_line().unwrap()).unwrap();
        output.push_str(&line);
        if line.starts_with("OK") || line.starts_with("ERR") {
            return output;
        }
    }
}

#[test]
fn the_table_has_every_operation() {
    let op = |row: Row| row.get("json").unwrap().parse::<Value>().unwrap()["op"].to_string();
    let all = Request::operations().iter().map(|op| json!(op).to_string());
    assert_eq!(Row::all().map(op).collect::<BTreeSet<_>>(), all.collect());
}

#[test]
fn text_commands_agree() {
    compare(|site, row| Some(text(&mut site.broker.client(), &site.fill(row.get("text")?))));
}

#[test]
fn the_admin_command_agrees() {
    compare(|site, row| {
        Some(text(&mut site.broker.client(), &format!("ADMIN {}", site.fill(row.get("json")?))))
    });
}

#[test]
fn the_admin_command_splits_a_long_answer() {
    let broker = Broker::start();
    let (mut client, payload) = (broker.client(), "é".repeat(40_000));
    client.line("DECLARE queue:q").unwrap();
    client.publish("queue:q", payload.as_bytes()).unwrap();
    let request = json!({"op": "list", "what": "messages", "of": "queue:q", "offset": 0});
    let output = text(&mut client, &format!("ADMIN req:1 {request}"));
    assert!(output.ends_with("\nOK req:1 count:3\n"), "{output}");
    let answer: String = output.lines().filter_map(|it| it.strip_prefix("ITEM json:")).collect();
    assert_eq!(answer.parse::<Value>().unwrap()["items"][0]["message"]["payload"], payload);
    assert!(text(&mut client, "ADMIN").starts_with("ERR 103 "));
}

#[test]
fn admin_frames_agree() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    compare(|site, row| {
        let request: Request = serde_json::from_str(&site.fill(row.get("json")?)).unwrap();
        let answer: Result<_, RequestError> = runtime.block_on(async {
            let options = Options::new(site.broker.address().to_string());
            courant_client::Client::connect(options).await.unwrap().admin(request).await
        });
        Some(format!("{:?}", answer.map(|it| serde_json::to_string(&it).unwrap())))
    });
}

#[test]
fn rest_routes_agree() {
    compare(|site, row| {
        let request = site.fill(row.get("rest")?);
        let (route, body) = request.split_at(request.find(" {").unwrap_or(request.len()));
        Some(site.http.call(route, body).unwrap().body)
    });
}

#[test]
fn cli_commands_agree() {
    compare(|site, row| {
        let ended = site.broker.run(&format!("{} --json", site.fill(row.get("cli")?)));
        Some(if ended.status.success() { ended.stdout } else { format!("ERR {}", ended.stderr) })
    });
}

#[test]
fn grpc_methods_agree() {
    compare(|site, row| {
        let grpc = Grpc::connect(site.broker.server().http_address().unwrap());
        call_grpc(&grpc, &row.get("json")?.parse().unwrap())
    });
}

/// Translates a request of the table, if gRPC has a method for it.
fn call_grpc(grpc: &Grpc, request: &Value) -> Option<String> {
    use pb::declare_request::{Exchange, Namespace, Object, Queue, Subscriber, Topic};
    fn call<R: Message + Default + std::fmt::Debug>(
        grpc: &Grpc,
        method: &str,
        request: &impl Message,
    ) -> String {
        match grpc.call::<R>(method, request) {
            Ok(response) => format!("{response:?}"),
            Err(status) => format!("ERR {}", status.reason.to_lowercase().replace('_', "-")),
        }
    }
    let field = |name: &str| request.pointer(name).and_then(Value::as_str).unwrap_or("").to_owned();
    let [name, target, subscriber, source, destination] =
        ["/name", "/target", "/subscriber", "/from", "/to"].map(field);
    let settings = request["settings"].as_object().map(|settings| {
        let number = |it: &Value| well_known::Value::from(it.as_f64().unwrap_or_default());
        let fields = settings.iter().map(|(name, value)| (name.clone(), number(value)));
        well_known::Struct { fields: fields.collect() }
    });
    let rule = Some(pb::BindingRule { key: field("/rule/key"), ..Default::default() });
    let declare = |object| {
        call::<pb::DeclareResponse>(grpc, "Declare", &pb::DeclareRequest { object: Some(object) })
    };
    Some(match request["op"].as_str()? {
        "declare_queue" => declare(Object::Queue(Queue { name, settings })),
        "declare_topic" => declare(Object::Topic(Topic { name })),
        "declare_namespace" => declare(Object::Namespace(Namespace { name })),
        "declare_subscriber" => {
            declare(Object::Subscriber(Subscriber { topic: field("/topic"), name, settings }))
        }
        "declare_exchange" => {
            let (r#type, alternate) = (pb::ExchangeType::Topic.into(), field("/alternate"));
            declare(Object::Exchange(Exchange { name, r#type, alternate, ..Exchange::default() }))
        }
        "delete" => {
            let if_empty = request["if_empty"] == true;
            let request = pb::DeleteRequest { target, subscriber, if_empty, if_unused: false };
            call::<pb::DeleteResponse>(grpc, "Delete", &request)
        }
        "bind" => {
            call::<pb::BindResponse>(grpc, "Bind", &pb::BindRequest { source, destination, rule })
        }
        "unbind" => {
            let request = pb::UnbindRequest { source, destination, rule };
            call::<pb::UnbindResponse>(grpc, "Unbind", &request)
        }
        "purge" => {
            call::<pb::PurgeResponse>(grpc, "Purge", &pb::PurgeRequest { queue: field("/queue") })
        }
        "list" => {
            let request = pb::ListRequest { what: field("/what"), ..Default::default() };
            call::<pb::ListResponse>(grpc, "List", &request)
        }
        "show" | "stats" => {
            call::<pb::StatsResponse>(grpc, "Stats", &pb::StatsRequest { target, subscriber })
        }
        "explain" => {
            let request = pb::ExplainRequest { target, ..Default::default() };
            call::<pb::ExplainResponse>(grpc, "Explain", &request)
        }
        _ => return None,
    })
}
