//! Replays transcripts of a released broker. Today's output may only add fields to them.
//!
//! A request is a line that starts with `text`, `http` or `cli`, and its output is indented. After
//! `>`, the values must match. After `~`, only their types must. `wait>` waits until a queue has a
//! ready message. Sentences are recorded but not compared, because their wording may change.

use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, field};
use courant_e2e::http::Http;
use serde_json::{Value, json};

use super::{fixture, is_recording};
use crate::push_admin::Endpoint;

/// Fields that contain sentences.
const PROSE: [&str; 3] = ["detail", "sentence", "command"];
/// Fields whose values differ between runs.
const VARYING: [&str; 6] = ["session", "owner", "held_bytes", "rates", "client_id", "enqueued"];
/// The field that is set only once the broker has sampled a queue.
const SAMPLED: &str = "oldest";
/// Replaces every time and sequence number. All other numbers are smaller.
const LARGE: u64 = 1_000_000_000;

struct Player {
    broker: Broker,
    text: Client,
    http: Http,
    webhook: String,
    /// The message IDs in the order in which they appeared. A transcript has `ID1` for the first.
    ids: Vec<String>,
}

impl Player {
    fn start() -> Self {
        let webhook = Endpoint::start().url().replace("http://", "");
        let broker = Broker::launched(|it| {
            it.http()
                .with("COURANT_PUSH_ALLOW", &webhook)
                .with("COURANT_NATIVE_PING_INTERVAL", &"1h")
        });
        let http = Http::connect(broker.server().http_address().unwrap()).unwrap();
        Self { text: broker.client(), http, broker, webhook, ids: Vec::new() }
    }

    /// Sends a request, and returns the normalized lines of its output.
    fn run(&mut self, line: &str) -> Vec<String> {
        let mut line = line.replace("ENDPOINT", &self.webhook);
        for (index, id) in self.ids.iter().enumerate().rev() {
            line = line.replace(&format!("ID{}", index + 1), id);
        }
        let mut output = self.send(&line);
        for line in &mut output {
            // All IDs of a run have the length and the start of the first one.
            let first = self.ids.first().cloned();
            let Some(first) = first.or_else(|| Some(line.strip_prefix("OK msg_id:")?.to_owned()))
            else {
                continue;
            };
            let words = line.split(|it: char| !it.is_ascii_alphanumeric());
            for id in words.filter(|it| it.len() == first.len() && it.starts_with(&first[..4])) {
                if !self.ids.iter().any(|known| known == id) {
                    self.ids.push(id.to_owned());
                }
            }
            for (index, id) in self.ids.iter().enumerate() {
                *line = line.replace(id, &format!("ID{}", index + 1));
            }
        }
        output
    }

    fn send(&mut self, line: &str) -> Vec<String> {
        let (prompt, request) = line.split_once(' ').unwrap();
        let (interface, varies) = (prompt.trim_end_matches(['>', '~']), prompt.ends_with('~'));
        let (status, output) = match interface {
            "text" => return self.run_text(request, varies),
            "wait" => {
                until_ready(&mut self.text, request);
                return Vec::new();
            }
            "http" => {
                let (route, body) = request.split_at(request.find(" {").unwrap_or(request.len()));
                let response = self.http.call(route, body).unwrap();
                (format!("status {}", response.status), response.body)
            }
            _ => {
                let ended = self.broker.run(&format!("{request} --json"));
                (format!("exit {}", ended.code().unwrap()), ended.stdout)
            }
        };
        let values = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
        let lines = values.map(|value| normalize(value.unwrap(), varies).to_string());
        [status].into_iter().chain(lines).collect()
    }

    fn run_text(&mut self, command: &str, varies: bool) -> Vec<String> {
        self.text.send(format!("{}\n", command.replace("\\n", "\n")).as_bytes()).unwrap();
        let mut lines = Vec::new();
        loop {
            let line = String::from_utf8(self.text.raw_line().unwrap()).unwrap();
            let words = line.split_whitespace().map(|word| normalize_word(word, varies));
            let words: Vec<_> = words.collect();
            match words.first().map(String::as_str) {
                Some("ITEM") => lines.push(words.join(" ")),
                Some("OK" | "ERR") => return [lines, vec![words.join(" ")]].concat(),
                _ => {}
            }
        }
    }
}

/// Waits until a queue exists and has a ready message.
pub(super) fn until_ready(client: &mut Client, queue: &str) {
    until(queue, || {
        let stats = client.line(&format!("STATS queue:{queue}"));
        stats.is_ok_and(|fields| field(&fields, "ready") != Some("0"))
    });
}

fn is_large(text: &str) -> bool {
    text.parse().is_ok_and(|number: u64| number >= LARGE)
}

fn normalize_word(word: &str, varies: bool) -> String {
    match word.split_once(':') {
        Some((key, value)) if varies || VARYING.contains(&key) || is_large(value) => {
            format!("{key}:*")
        }
        _ => word.to_owned(),
    }
}

/// Replaces the values that differ between runs, and keeps their types.
pub(super) fn normalize(value: Value, varies: bool) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(key, _)| key != SAMPLED);
            let field = |(key, value): (String, _)| {
                let value = normalize(value, varies || VARYING.contains(&key.as_str()));
                (key, value)
            };
            fields.map(field).collect()
        }
        Value::Array(items) => items.into_iter().map(|it| normalize(it, varies)).collect(),
        Value::Number(_) if varies => json!(0),
        Value::Number(number) if is_large(&number.to_string()) => json!(LARGE),
        Value::String(text) if varies || is_large(&text) => json!("*"),
        other => other,
    }
}

/// Returns true if a line of output has everything that the recorded line has.
fn line_matches(recorded: &str, actual: &str) -> bool {
    if let (Ok(recorded), Ok(actual)) = (recorded.parse(), actual.parse()) {
        return json_matches(&recorded, &actual);
    }
    // Only the number and the name of an error are stable.
    let words = recorded.split(' ').take(if recorded.starts_with("ERR") { 3 } else { usize::MAX });
    let is_prose = |word: &str| word.split_once(':').is_some_and(|(key, _)| PROSE.contains(&key));
    let mut actual = actual.split(' ');
    words.filter(|word| !is_prose(word)).all(|word| actual.any(|it| it == word))
}

fn json_matches(recorded: &Value, actual: &Value) -> bool {
    match (recorded, actual) {
        (Value::Object(recorded), Value::Object(actual)) => recorded.iter().all(|(key, value)| {
            let is_prose = |it: &Value| PROSE.contains(&key.as_str()) && it.is_string();
            actual.get(key).is_some_and(|it| is_prose(it) || json_matches(value, it))
        }),
        (Value::Array(recorded), Value::Array(actual)) => {
            recorded.len() == actual.len()
                && recorded.iter().zip(actual).all(|(one, other)| json_matches(one, other))
        }
        _ => recorded == actual,
    }
}

/// Replays the setup and then a transcript on a new broker.
fn replay(name: &str) {
    let (mut player, mut differences) = (Player::start(), Vec::new());
    for path in [fixture("setup.txt"), fixture(name)] {
        let transcript = std::fs::read_to_string(&path).unwrap();
        let (mut lines, mut replayed) = (transcript.lines().peekable(), Vec::new());
        while let Some(request) = lines.next() {
            let output = std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' ')));
            let recorded: Vec<_> = output.map(str::trim_start).collect();
            let actual = player.run(request);
            let matches = recorded.len() == actual.len()
                && recorded.iter().zip(&actual).all(|(one, other)| line_matches(one, other));
            if !matches {
                let (recorded, actual) = (recorded.join("\n"), actual.join("\n"));
                differences.push(format!("{request}\nwas:\n{recorded}\nis now:\n{actual}"));
            }
            replayed.push([vec![request.to_owned()], actual].concat().join("\n  "));
        }
        if is_recording() {
            std::fs::write(path, replayed.join("\n") + "\n").unwrap();
        }
    }
    assert!(is_recording() || differences.is_empty(), "{}", differences.join("\n\n"));
}

#[test]
fn text_commands_keep_their_released_output() {
    replay("text.txt");
}

#[test]
fn rest_routes_keep_their_released_output() {
    replay("rest.txt");
}

#[test]
fn the_cli_keeps_its_released_json() {
    replay("cli.txt");
}
