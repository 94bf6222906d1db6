//! The sending side of push subscriptions. Every target, allowed or not, is a loopback listener
//! of the test itself.

mod bad_messages;
mod budgets;
mod changes;
mod dial_back;
mod faults;
mod requests;
mod responses;
mod self_signed;
mod wrong_urls;

use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::broker::until;
use courant_e2e::client::{Client, Incoming, field};
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use serde_json::{Value, json};

const ALLOW: &str = "push.allow = ['127.0.0.1']";

fn accepting() -> Endpoint {
    Endpoint::start(|_| Response::status(204))
}

/// Returns the definition of a webhook for the queue `name`, with further fields.
fn definition(name: &str, url: &str, mut fields: Value) -> String {
    fields["from"] = format!("queue:{name}").into();
    fields["url"] = url.into();
    fields.to_string()
}

/// Creates a webhook that has the name of its queue.
fn create(site: &Site, name: &str, endpoint: &Endpoint, fields: Value) {
    let definition = definition(name, &endpoint.url(), fields);
    site.http(ADMIN).call(&format!("PUT /v1/pushes/{name}"), definition).unwrap().is(201);
}

fn change(site: &Site, name: &str, fields: &Value) {
    site.http(ADMIN).call(&format!("PUT /v1/pushes/{name}"), fields.to_string()).unwrap().is(200);
}

fn show(site: &Site, name: &str) -> Value {
    site.http(ADMIN).call(&format!("GET /v1/pushes/{name}"), "").unwrap().is(200)
}

/// Waits until a subscription is in a state, and returns its problem.
fn wait_state(site: &Site, name: &str, state: &str) -> String {
    let mut push = json!(null);
    until(&format!("{name} is {state}"), || {
        push = show(site, name);
        push["state"] == state
    });
    push["problem"].as_str().unwrap_or_default().to_owned()
}

fn wait_count(site: &Site, name: &str, outcome: &str, count: u64) {
    let has_them = || show(site, name)["counts"][outcome].as_u64() >= Some(count);
    until(&format!("{count} requests of {name} are {outcome}"), has_them);
}

/// Publishes messages in one write, and waits for their confirms. Each has a destination with
/// options, and a body.
fn publish_all(client: &mut Client, messages: impl IntoIterator<Item = (String, String)>) {
    let command = |(head, body): (String, String)| format!("PUB {head} {}\n{body}\n", body.len());
    let commands: Vec<_> = messages.into_iter().map(command).collect();
    client.send(commands.concat().as_bytes()).unwrap();
    for _ in &commands {
        let reply = client.reply().unwrap();
        assert!(matches!(reply, Incoming::Ok(_)), "{reply:?}");
    }
}

/// Publishes the messages `0`, `1` and so on.
fn publish(site: &Site, queue: &str, count: usize) {
    let messages = (0..count).map(|number| (format!("queue:{queue}"), number.to_string()));
    publish_all(&mut site.text(ADMIN), messages);
}

/// Returns a field of a queue's statistics, or 0 if the queue does not exist.
fn stat(client: &mut Client, queue: &str, name: &str) -> u64 {
    let fields = client.line(&format!("STATS queue:{queue}"));
    fields.map_or(0, |fields| field(&fields, name).expect(name).parse().unwrap())
}

fn wait_empty(client: &mut Client, queue: &str) {
    until(&format!("{queue} is empty"), || {
        let fields = client.line(&format!("STATS queue:{queue}")).unwrap();
        ["ready", "open", "bytes"].iter().all(|name| field(&fields, name).expect(name) == "0")
    });
}

/// Waits for a number of dead letters, and returns their bodies and reasons, sorted.
fn dead_letters(client: &mut Client, queue: &str, count: u64) -> Vec<(String, String)> {
    let queue = format!("{queue}/dead");
    until(&format!("{queue} has {count} messages"), || stat(client, &queue, "ready") >= count);
    let mut letters = Vec::new();
    for message in client.drain(&queue).unwrap() {
        let reason = field(&message.headers, "dead-letter-error").unwrap_or_default().to_owned();
        letters.push((String::from_utf8(message.body).unwrap(), reason));
    }
    letters.sort();
    letters
}
