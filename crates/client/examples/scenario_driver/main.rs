//! Runs the shared SDK scenarios with this client. `sdk/runner/README.md` specifies the protocol.

#![allow(clippy::print_stdout, reason = "the protocol is on stdout")]

mod failure;
mod message;
mod work;

use std::time::Duration;

use courant_client::admin::KEY_PREFIX;
use courant_client::{
    BufferOptions, BufferedPublisher, Client, Destination, EnqueueError, Handle, JobRef, Mode,
    NewMessage, Options, QueueSettings, Subscribe, Tls, Transaction, WhenFull,
};
use serde_json::{Value, json};

use crate::failure::Failure;

#[derive(Default)]
struct Driver {
    client: Option<Client>,
    publisher: Option<BufferedPublisher>,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Runtime::new()?;
    let mut driver = Driver::default();
    for line in std::io::stdin().lines() {
        let command = serde_json::from_str(&line?)?;
        match runtime.block_on(driver.execute(&command)) {
            Ok(result) => println!("{}", json!({ "ok": result })),
            Err(Failure(error)) => println!("{}", json!({ "error": error })),
        }
    }
    runtime.shutdown_background();
    Ok(())
}

impl Driver {
    async fn execute(&mut self, command: &Value) -> Result<Value, Failure> {
        let op = command["op"].as_str().unwrap_or_default();
        if op == "connect" {
            self.client = Some(Client::connect(options(command)?).await?);
            return Ok(json!({}));
        }
        let client = self.client.as_ref().ok_or_else(|| Failure::config("not connected"))?;
        let publisher = self.publisher.as_ref().ok_or_else(|| Failure::config("no publisher"));
        let to = || destination(&command["to"]);
        match op {
            "publish" => {
                let receipt = client.publish_with_receipt(&to()?, message::build(command)?).await?;
                let (id, duplicate) = (receipt.id.map(|id| id.to_string()), receipt.is_duplicate);
                return Ok(json!({ "id": id, "duplicate": duplicate, "queues": receipt.queues }));
            }
            "transaction" => {
                let mut transaction = Transaction::new();
                for one in command["messages"].as_array().into_iter().flatten() {
                    transaction.publish(&destination(&one["to"])?, message::build(one)?)?;
                }
                client.commit(transaction).await?;
            }
            "request" => {
                let within = duration(&command["timeout_ms"]).unwrap_or(Duration::from_secs(30));
                let reply = client.request(&to()?, message::build(command)?, within).await?;
                return Ok(message::describe(&reply)?);
            }
            "subscribe" => return subscribe(client, to()?, count(&command["count"])).await,
            "publisher" => {
                self.publisher = Some(client.buffered_publisher(buffer_options(command)).await?);
            }
            "enqueue" => return enqueue(publisher?, &to()?, command).await,
            "flush" => {
                let stats = publisher?.flush().await;
                let (confirmed, dropped, failed) = (stats.confirmed, stats.dropped, stats.failed);
                return Ok(json!({ "confirmed": confirmed, "dropped": dropped, "failed": failed }));
            }
            "work" => work::run(client, command).await?,
            _ => return administer(client, op, command).await,
        }
        Ok(json!({}))
    }
}

async fn administer(client: &Client, op: &str, command: &Value) -> Result<Value, Failure> {
    let to = || destination(&command["to"]);
    let id = job_ref(command["id"].as_str().unwrap_or_default());
    match op {
        "status" => {
            let status = client.job_status(id?).await?;
            let events: Vec<_> = status.events.into_iter().map(|it| it.event).collect();
            let failure = status.failures.last();
            return Ok(json!({ "state": status.state, "events": events, "failure": failure }));
        }
        "cancel" => return Ok(json!({ "canceled": client.cancel(id?).await? })),
        "job_result" => {
            let within = duration(&command["timeout_ms"]).unwrap_or(Duration::from_secs(30));
            return Ok(json!({ "data": client.result::<Value>(id?, within).await? }));
        }
        "declare" if command["to"].as_str().is_some_and(|to| to.starts_with("topic:")) => {
            client.declare_topic(to()?.name()).await?;
        }
        "declare" => {
            client.declare_queue(to()?.name(), settings(&command["settings"])).await?;
        }
        "bind" => client.bind(&destination(&command["from"])?, &to()?).await?,
        "delete" => client.delete(&to()?).await?,
        "purge" => return Ok(json!({ "count": client.purge(to()?.name()).await? })),
        "stats" => {
            let queue = client.queue(to()?.name()).await?;
            return Ok(json!({ "ready": queue.ready, "unacked": queue.open }));
        }
        "list" => {
            let names: Vec<_> = client.queues().await?.into_iter().map(|it| it.name).collect();
            return Ok(json!({ "queues": names }));
        }
        "explain" => {
            let findings = client.explain(&to()?).await?;
            let sentences: Vec<_> = findings.into_iter().map(|it| it.sentence).collect();
            return Ok(json!({ "sentences": sentences }));
        }
        _ => return Err(Failure::config(format!("unknown op {op:?}"))),
    }
    Ok(json!({}))
}

async fn subscribe(
    client: &Client,
    to: Destination,
    count: Option<usize>,
) -> Result<Value, Failure> {
    let mut subscription = client.subscribe(Subscribe::new(to).mode(Mode::Live)).await?;
    println!("{}", json!({ "event": "subscribed" }));
    let mut messages = Vec::new();
    for _ in 0..count.unwrap_or(1) {
        let received = subscription.next().await.map_err(Failure::connection)?;
        messages.push(message::describe(&received)?);
    }
    Ok(json!({ "messages": messages }))
}

async fn enqueue(
    publisher: &BufferedPublisher,
    to: &Destination,
    command: &Value,
) -> Result<Value, Failure> {
    let mut full = 0;
    for index in 0..command["count"].as_u64().unwrap_or(1) {
        let text = format!("m{index}");
        let mut message = NewMessage::text(&text).dedup_key(text.as_bytes());
        if let Some(keys) = command["keys"].as_u64() {
            message = message.ordering_key(format!("k{}", index % keys).as_bytes());
        }
        match publisher.publish(to, message).await {
            Err(EnqueueError::Full) => full += 1,
            queued => queued.map_err(Failure::config)?,
        }
    }
    Ok(json!({ "full": full }))
}

fn options(command: &Value) -> Result<Options, Failure> {
    let text = |key: &str| command[key].as_str();
    let mut options = match (text("url"), text("config")) {
        (Some(url), _) => Options::from_url(url).map_err(Failure::config)?,
        (None, Some(file)) => Options::from_config(file).map_err(Failure::config)?,
        (None, None) => Options::from_env().map_err(Failure::config)?,
    };
    if let Some(token) = text("token") {
        options = options.login(courant_client::Login::Token(token.to_owned()));
    }
    if let Some(url) = text("token_url").map(str::to_owned) {
        options = options.token_source(move || fetch_token(url.clone()));
    }
    if let Some(ca) = text("ca_file") {
        options = options.tls(Tls { ca: Some(ca.into()) });
    }
    if let (Some(certificate), Some(key)) = (text("cert_file"), text("key_file")) {
        options = options.client_certificate(certificate, key);
    }
    if command["declare"] == true {
        options = options.declare_on_first_use();
    }
    Ok(options)
}

/// Returns the body of an `http` URL, and fails unless the status is 200.
async fn fetch_token(url: String) -> std::io::Result<String> {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let (host, path) = url.trim_start_matches("http://").split_once('/').unwrap_or_default();
    let (mut stream, mut response) = (tokio::net::TcpStream::connect(host).await?, String::new());
    stream.write_all(format!("GET /{path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    match head.split(' ').nth(1).unwrap_or_default() {
        "200" => Ok(body.to_owned()),
        status => Err(std::io::Error::other(format!("status {status}"))),
    }
}

fn buffer_options(command: &Value) -> BufferOptions {
    let options = BufferOptions::new().when_full(match command["when_full"].as_str() {
        Some("drop_new") => WhenFull::DropNew,
        Some("drop_old") => WhenFull::DropOld,
        Some("fail") => WhenFull::Fail,
        _ => WhenFull::Block,
    });
    let options = set(options, count(&command["queue_size"]), BufferOptions::queue_size);
    let options = set(options, count(&command["rate"]), BufferOptions::rate);
    let options = set(options, count(&command["max_retries"]), BufferOptions::max_retries);
    set(options, count(&command["connections"]), BufferOptions::connections)
}

fn settings(given: &Value) -> QueueSettings {
    let settings = QueueSettings::new();
    let settings = set(settings, count(&given["max_attempts"]), QueueSettings::max_attempts);
    let settings = set(settings, count(&given["max_length"]), QueueSettings::max_length);
    set(settings, duration(&given["retry_delay_ms"]), QueueSettings::retry_delay)
}

/// Calls a builder's method if the command has a value for it.
fn set<B, T>(builder: B, value: Option<T>, method: impl FnOnce(B, T) -> B) -> B {
    match value {
        Some(value) => method(builder, value),
        None => builder,
    }
}

/// Parses a destination. Its name is not percent-encoded.
fn destination(text: &Value) -> Result<Destination, Failure> {
    let text = text.as_str().unwrap_or_default();
    text.replace('%', "%25").replace(' ', "%20").parse().map_err(Failure::config)
}

fn job_ref(text: &str) -> Result<JobRef, Failure> {
    match text.strip_prefix(KEY_PREFIX) {
        Some(key) => Ok(JobRef::Key(key.to_owned())),
        None => Handle::parse(text.as_bytes()).map(|it| JobRef::Id(it.id)).map_err(Failure::config),
    }
}

fn count<T: TryFrom<u64>>(value: &Value) -> Option<T> {
    value.as_u64()?.try_into().ok()
}

fn duration(milliseconds: &Value) -> Option<Duration> {
    milliseconds.as_u64().map(Duration::from_millis)
}
