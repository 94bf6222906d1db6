//! Converts Polestar's JSON files to a Courant configuration.
//!
//! A hub's file becomes options. Publishers and consumers are clients and have no broker options,
//! so the commands that they need are written as comments. Every key is either imported or listed
//! with the reason why it was not. Key names are compared ignoring case and underscores. `${VAR}`
//! is left unchanged, because Courant's files support it too.

use std::fmt::Write as _;
use std::path::Path;

use crate::config::fault::nearest;
use crate::config::node::Node;
use crate::config::{Fault, file};
use crate::import::listener::{AnonymousNetworks, joined};
use crate::import::output::{comments, title};
use crate::import::page::NO_WORKERS;
use crate::visible::one_line;

/// How a key is imported.
#[derive(Clone, Copy)]
enum Fate {
    /// The key is required and imported.
    Needed,
    /// The key is optional and imported.
    Taken,
    /// The key is not imported, for this reason.
    Left(&'static str),
}

use Fate::{Left, Needed, Taken};

const PER_QUEUE: &str = "this is the queue setting max-length, which a policy can set";
const NO_DIAL: &str =
    "consumers connect to the broker. To have it dial one instead, see courant push set --help";
const NO_WRITE: &str =
    "data for slow clients is limited by size instead. See memory.send_buffers_bytes";
const IN_CLIENT: &str = "set this in the client library";
const OVERFLOW: &str = "this is a queue setting: courant declare queue NAME --overflow MODE";
const DROPS_OLDEST: &str = "this is the queue setting overflow. Only drop-oldest keeps an absent \
                            subscriber from stopping the publishers";
const DROPS_NOTE: &str = "\
# With the following policy, a full queue drops its oldest messages, so an absent subscriber
# does not stop the publishers. Narrow its pattern if some queues must lose nothing.
";
const ATTEMPTS: &str = "this is the queue setting max-attempts, which a policy can set";

const HUB: &[(&str, Fate)] = &[
    ("ip", Needed),
    ("port", Needed),
    ("readTimeout", Taken),
    ("queueSize", Left(PER_QUEUE)),
    ("workerCount", Left(NO_WORKERS)),
    ("dialTimeout", Left(NO_DIAL)),
    ("writeTimeout", Left(NO_WRITE)),
    ("maxRetries", Left(ATTEMPTS)),
    ("clientQueueSize", Left(PER_QUEUE)),
    ("clientWorkerCount", Left(NO_WORKERS)),
    ("clientDialTimeout", Left(NO_DIAL)),
    ("clientWriteTimeout", Left(NO_WRITE)),
    ("clientMaxRetries", Left(NO_DIAL)),
    ("clientQueueFullBehaviour", Left(DROPS_OLDEST)),
    ("queueFullBehaviour", Left(DROPS_OLDEST)),
];

const PUBLISHER: &[(&str, Fate)] = &[
    ("address", Needed),
    ("port", Taken),
    ("queueSize", Left(IN_CLIENT)),
    ("dialTimeout", Left(IN_CLIENT)),
    ("writeTimeout", Left(IN_CLIENT)),
    ("maxRetries", Left(IN_CLIENT)),
    ("queueFullBehaviour", Left(IN_CLIENT)),
];

const CONSUMER: &[(&str, Fate)] = &[
    ("name", Needed),
    ("hubAddress", Needed),
    ("hubPort", Needed),
    ("topics", Needed),
    ("address", Left(NO_DIAL)),
    ("port", Left(NO_DIAL)),
    ("queueSize", Left("messages are queued in the broker")),
    ("dialTimeout", Left(IN_CLIENT)),
    ("writeTimeout", Left(IN_CLIENT)),
    ("maxRetries", Left(IN_CLIENT)),
    ("queueFullBehaviour", Left(OVERFLOW)),
];

/// The hub's port if a publisher's file does not specify one.
const PORT_DEFAULT: &str = "24353";

/// Why a file can't be imported.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    /// It can't be read.
    #[error("{0}")]
    File(#[from] Fault),
    /// It contains no settings, as after a failed export.
    #[error("the file contains no settings")]
    Empty,
    /// It has none of the keys that identify the type of process.
    #[error(
        "not a Polestar file: expected the key ip (hub), hubAddress (consumer) or address \
         (publisher)"
    )]
    Nobody,
    /// A key is missing that its role can't do without.
    #[error("the required key {0} is missing")]
    Missing(&'static str),
    /// A key has a value that means nothing.
    #[error("{key}: expected {expected}, but found {what}")]
    Value {
        /// The key.
        key: &'static str,
        /// What is there.
        what: &'static str,
        /// What should be.
        expected: &'static str,
    },
}

/// Converts the file at `path` to TOML.
pub(crate) fn import(path: &Path, networks: &AnonymousNetworks) -> Result<String, ImportError> {
    let keys = Keys(file::read_with(path, json_with_comments)?.table);
    let mut text = title(path, "polestar");
    // The keys show which type of Polestar process the file configures.
    let has = |key| keys.get(key).is_some();
    let (known, written) = if has("ip") {
        (HUB, hub(&keys, networks, &mut text))
    } else if has("hubAddress") || has("hubPort") || has("topics") {
        (CONSUMER, consumer(&keys, &mut text))
    } else if has("address") {
        (PUBLISHER, publisher(&keys, &mut text))
    } else {
        return Err(ImportError::Nobody);
    };
    for (key, fate) in known {
        if matches!(fate, Needed) && !has(key) {
            return Err(ImportError::Missing(key));
        }
    }
    // A missing key is reported before an invalid value.
    written?;
    Ok(text + &comments("Not imported", &left(&keys, known)))
}

struct Keys(Vec<(String, Node)>);

impl Keys {
    fn get(&self, key: &str) -> Option<&Node> {
        self.0.iter().find(|(name, _)| is_same_key(name, key)).map(|(_, node)| node)
    }

    /// Returns a port, which can also be a variable. It is empty if the key is missing.
    fn port(&self, key: &'static str) -> Result<String, ImportError> {
        let port = self.plain(key)?.trim().to_owned();
        if self.get(key).is_none() || port.contains("${") || port.parse::<u16>().is_ok() {
            return Ok(port);
        }
        Err(ImportError::Value { key, what: "another value", expected: "a port number" })
    }

    /// Returns the hub's `readTimeout`, unless it is missing or out of range.
    fn read_timeout_ms(&self) -> Option<u64> {
        let ms = self.get("readTimeout")?.to_text().trim().parse::<u64>().ok()?;
        (20..=7_200_000).contains(&ms).then_some(ms)
    }

    /// A plain value as text; empty if it is not there.
    fn plain(&self, key: &'static str) -> Result<String, ImportError> {
        match self.get(key) {
            None => Ok(String::new()),
            Some(node @ (Node::Text(_) | Node::Whole(_) | Node::Real(_))) => Ok(node.to_text()),
            Some(other) => {
                let expected = "a string or a number";
                Err(ImportError::Value { key, what: other.kind(), expected })
            }
        }
    }
}

/// Writes a hub's options.
fn hub(keys: &Keys, networks: &AnonymousNetworks, text: &mut String) -> Result<(), ImportError> {
    let port = keys.port("port")?;
    let ip = keys.plain("ip")?;
    if let Some(command) = policy(keys, &networks.local_address(&ip, &port)) {
        if command.contains("overflow=") {
            text.push_str(DROPS_NOTE);
        }
        text.push_str(&networks.instruction("To give all queues the hub's limits", &command));
    }
    let options = format!("# The hub's ip is {}.\n{}", one_line(&ip), networks.options(&ip, &port));
    let _ = write!(text, "{}\n[native]\n{options}auto_declare = true\n", networks.users());
    if let Some(ms) = keys.read_timeout_ms() {
        text.push_str("# readTimeout: an idle connection is closed after twice this interval\n");
        let _ = writeln!(text, "ping_interval = \"{}ms\"", ms / 2);
    }
    Ok(())
}

/// Returns the command that gives all queues the hub's limits.
fn policy(keys: &Keys, address: &str) -> Option<String> {
    let number = |key| keys.get(key)?.to_text().trim().parse::<u32>().ok().map(u64::from);
    let length = ["clientQueueSize", "queueSize"].into_iter().filter_map(number).find(|it| *it > 0);
    let length = length.map(|it| format!(" max-length={it}"));
    let attempts = number("maxRetries").map(|it| format!(" max-attempts={}", it + 1));
    // In Polestar, an absent consumer loses its own messages, whatever a full queue does.
    let overflow = length.is_some().then(|| " overflow=drop-oldest".to_owned());
    let settings: String = length.into_iter().chain(attempts).chain(overflow).collect();
    let command =
        format!("courant policy set polestar '.*'{settings} --addr {}", shell_word(address));
    (!settings.is_empty()).then_some(command)
}

fn publisher(keys: &Keys, text: &mut String) -> Result<(), ImportError> {
    let port = keys.port("port")?;
    let port = if port.is_empty() { PORT_DEFAULT } else { port.as_str() };
    let address = joined(&keys.plain("address")?, port);
    text.push_str("# A publisher needs no broker configuration. To publish, run:\n#\n");
    let address = shell_word(&address);
    let _ = writeln!(text, "#   courant pub topic:NAME BODY --declare --addr {address}");
    Ok(())
}

fn consumer(keys: &Keys, text: &mut String) -> Result<(), ImportError> {
    let address = joined(&keys.plain("hubAddress")?, &keys.port("hubPort")?);
    let name = keys.plain("name")?;
    let (address, name) = (shell_word(&address), shell_word(&escaped(&name)));
    let expected = "a list of strings";
    let topics = match keys.get("topics") {
        Some(Node::List(topics)) => topics.as_slice(),
        other => {
            let what = other.map_or("no value", Node::kind);
            return Err(ImportError::Value { key: "topics", what, expected });
        }
    };
    text.push_str(
        "# A consumer needs no broker configuration. To subscribe, run one command per topic:\n#\n",
    );
    for topic in topics {
        let Node::Text(topic) = topic else {
            return Err(ImportError::Value { key: "topics", what: topic.kind(), expected });
        };
        let destination = shell_word(&format!("topic:{}", escaped(topic)));
        // A pattern stands for topics that others declare.
        let declare = if topic.contains('*') { "" } else { " --declare" };
        let _ =
            writeln!(text, "#   courant sub {destination}{declare} --name {name} --addr {address}");
    }
    Ok(())
}

/// Lists every key that was not imported.
fn left(keys: &Keys, known: &[(&str, Fate)]) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, node) in &keys.0 {
        let row = known.iter().find(|(key, _)| is_same_key(name, key));
        let reason = match row {
            Some((key, _)) if *key == "readTimeout" && keys.read_timeout_ms().is_none() => {
                "must be a number of milliseconds from 20 to 7200000"
            }
            Some((_, Left(reason))) => *reason,
            Some((_, Needed | Taken)) => continue,
            None => {
                // The value of an unknown key may be a secret.
                let meant = nearest(name, known.iter().map(|(key, _)| *key));
                let meant = meant.map_or_default(|it| format!("; did you mean {it}?"));
                lines.push(format!("{name}: not a Polestar key{meant}"));
                continue;
            }
        };
        let value = match node {
            Node::List(_) | Node::Table(_) | Node::Null => node.kind().to_owned(),
            plain => plain.to_text(),
        };
        lines.push(format!("{name} = {value}: {reason}"));
    }
    lines
}

/// A name as the commands take it.
fn escaped(name: &str) -> String {
    let mut escaped = Vec::new();
    courant_wire::escape(&mut escaped, name.as_bytes());
    String::from_utf8_lossy(&escaped).into_owned()
}

/// As one word of a shell, which expands `${VAR}` as Polestar does.
fn shell_word(text: &str) -> String {
    let text = one_line(text);
    let is_plain = |letter: char| letter.is_alphanumeric() || "_-./:%@+=,".contains(letter);
    if text.chars().all(is_plain) {
        return text;
    }
    let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('`', "\\`");
    format!("\"{}\"", text.replace('$', "\\$").replace("\\${", "${"))
}

/// Returns true if two keys differ only in letter case or underscores, as in `hub_port`.
fn is_same_key(one: &str, other: &str) -> bool {
    one.replace('_', "").eq_ignore_ascii_case(&other.replace('_', ""))
}

/// Parses JSON as the client library parses Polestar's files.
fn json_with_comments(text: &str) -> Result<Node, String> {
    file::json(&String::from_utf8_lossy(&courant_client::strict_json(text)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Environment, OPTIONS, check};

    fn imported(json: &str) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("polestar.json");
        std::fs::write(&path, json).unwrap();
        import(&path, &AnonymousNetworks::default()).map_err(|error| error.to_string())
    }

    /// What a key has after the text was read as a file of ours.
    fn value(text: &str, key: &str, environment: &Environment) -> String {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("courant.toml");
        std::fs::write(&path, text).unwrap();
        let mut config =
            check(&path, environment).unwrap_or_else(|faults| panic!("{faults}\n{text}"));
        let option = OPTIONS.iter().find(|option| option.key == key).unwrap();
        option.field.text(&mut config.settings)
    }

    #[test]
    fn a_hubs_file_becomes_ours() {
        let text = imported(
            r#"{"ip": "127.0.0.1", "port": 24353, "QueueSize": 1000000, "workerCount": 100,
                "dialTimeout": 1000, "writeTimeout": 2000, "ReadTimeout": 30000, "maxRetries": 3,
                "clientQueueSize": 1000, "clientWorkerCount": 1, "clientDialTimeout": 1,
                "clientWriteTimeout": 1, "clientMaxRetries": 1, "colour": "red\n[log]"}"#,
        );
        let text = text.unwrap();
        let environment = Environment::default();
        assert_eq!(value(&text, "native.address", &environment), "127.0.0.1:24353");
        assert_eq!(value(&text, "native.ping_interval", &environment), "15s");
        for (key, _) in HUB.iter().filter(|(_, fate)| matches!(fate, Left(_))) {
            let is_named = text.to_lowercase().contains(&format!("#   {} = ", key.to_lowercase()));
            assert!(is_named || key.ends_with("FullBehaviour"), "{key}: {text}");
        }
        assert_eq!(value(&text, "native.auto_declare", &environment), "true");
        assert!(
            text.contains("'.*' max-length=1000 max-attempts=4 overflow=drop-oldest"),
            "{text}"
        );
        assert!(text.contains("#   colour: not a Polestar key"), "{text}");
        assert!(text.contains("workerCount = 100: Courant has no worker pool"), "{text}");
    }

    #[test]
    fn variables_stay_and_are_expanded_by_us() {
        let text = imported(r#"{"ip": "${HUB_IP}", "port": "${HUB_PORT}", "readTimeout": "${X}"}"#);
        let text = text.unwrap();
        let environment = Environment::of(&[("HUB_IP", "127.0.0.1"), ("HUB_PORT", "99")]);
        assert_eq!(value(&text, "native.address", &environment), "127.0.0.1:99");
        assert!(text.contains("readTimeout = ${X}: must be a number"), "{text}");
    }

    #[test]
    fn clients_become_commands() {
        let text = imported(
            r#"{"name": "billing", "hubAddress": "hub", "hubPort": 24353, "address": "me",
                "port": 1, "queueSize": 1000, "topics": ["orders", "sensors.*"]}"#,
        );
        let text = text.unwrap();
        for line in [
            "#   courant sub topic:orders --declare --name billing --addr hub:24353\n",
            "#   courant sub \"topic:sensors.*\" --name billing --addr hub:24353\n",
            "#   address = me: consumers connect",
        ] {
            assert!(text.contains(line), "{text}");
        }
        let text = imported(r#"{"address": "::1", "queueSize": 5, "queueSiz": 5}"#).unwrap();
        assert!(text.contains("--addr \"[::1]:24353\""), "{text}");
        assert!(text.contains("queueSiz: not a Polestar key; did you mean queueSize?"), "{text}");
        assert_eq!(value(&text, "data", &Environment::default()), "./courant-data");
    }

    #[test]
    fn words_of_a_shell_are_quoted() {
        for (text, word) in [
            ("hub:5", "hub:5"),
            ("a b", "\"a b\""),
            ("${HUB}:5", "\"${HUB}:5\""),
            ("$(ls) \"`\\", "\"\\$(ls) \\\"\\`\\\\\""),
        ] {
            assert_eq!(shell_word(text), word);
        }
    }

    #[test]
    fn a_missing_key_is_named() {
        for (json, part) in [
            (r#"{"ip": "127.0.0.1"}"#, "required key port"),
            (r#"{"hubAddress": "x", "hubPort": 1, "topics": []}"#, "required key name"),
            (r#"{"hubAddress": "x", "name": "n", "hubPort": 1}"#, "required key topics"),
            (r#"{"hubAddress": "x", "name": "n", "hubPort": 1, "topics": 5}"#, "found a number"),
            (r#"{"ip": [], "port": 1}"#, "ip: expected a string or a number"),
            ("{}", "not a Polestar file"),
            ("[", "line 1"),
        ] {
            let error = imported(json).unwrap_err();
            assert!(error.contains(part), "{json}: {error}");
        }
    }
}
