//! The list `[[outboxes]]`: the database tables whose rows the broker publishes.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use super::fault::Fault;
use super::field::{switch, without_secrets};
use super::node::Node;
use crate::quantity::{time, time_text};

/// The name of the list.
pub(super) const LIST: &str = "outboxes";

const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_hours(1);

/// The keys of an entry, each with its type and its description for the reference.
pub(super) const KEYS: [(&str, &str, &str); 7] = [
    (
        "name",
        "string",
        "Name in metrics and in `courant explain outbox/NAME`. Required, and unique",
    ),
    ("url", "string", "URL of the application's database. Required. Credentials are never printed"),
    ("table", "string", "Name of the table. The default is `courant_outbox`"),
    ("user", "string", "User whose permissions apply. Required if the broker has users"),
    ("namespace", "string", "Namespace in which messages are published. The default is `/`"),
    ("poll", "duration", "Pause between polls of an empty table. The default is `50ms`"),
    ("listen", "boolean", "Also wake up on PostgreSQL's `NOTIFY`. The default is `false`"),
];

/// One outbox table.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Outbox {
    pub(crate) name: String,
    /// The database's URL, which may contain a password.
    pub(crate) url: String,
    pub(crate) table: String,
    /// The user whose permissions apply.
    pub(crate) user: Option<String>,
    pub(crate) namespace: String,
    /// The pause between polls of an empty table.
    pub(crate) poll: Duration,
    /// Whether notifications from the database end that pause.
    pub(crate) listen: bool,
}

impl Default for Outbox {
    fn default() -> Self {
        Self {
            name: String::new(),
            url: String::new(),
            table: "courant_outbox".to_owned(),
            user: None,
            namespace: "/".to_owned(),
            poll: Duration::from_millis(50),
            listen: false,
        }
    }
}

impl Outbox {
    /// Returns each key with its value, without credentials.
    pub(crate) fn shown(&self) -> [(&'static str, String); 7] {
        [
            ("name", self.name.clone()),
            ("url", without_secrets(&self.url)),
            ("table", self.table.clone()),
            ("user", self.user.clone().unwrap_or_default()),
            ("namespace", self.namespace.clone()),
            ("poll", time_text(self.poll)),
            ("listen", self.listen.to_string()),
        ]
    }

    /// Sets a key, or returns a description of the allowed values.
    fn set(&mut self, key: &str, node: &Node) -> Result<(), &'static str> {
        let text = node.to_text().trim().to_owned();
        let string = || Some(text.clone()).filter(|it| !it.is_empty()).ok_or("a non-empty string");
        match key {
            "name" => self.name = string()?,
            "url" => self.url = string()?,
            "table" => self.table = string()?,
            "user" => self.user = Some(string()?),
            "namespace" => self.namespace = string()?,
            "poll" => {
                let poll = time(&text).filter(|poll| (POLL_MIN..=POLL_MAX).contains(poll));
                self.poll = poll.ok_or("a duration from 1ms to 1h, such as 50ms")?;
            }
            _ => self.listen = switch(&text).ok_or("true or false")?,
        }
        Ok(())
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.shown()).finish()
    }
}

/// Reads the list from a file.
pub(super) fn read(node: &Node, path: &Path, faults: &mut Vec<Fault>) -> Vec<Outbox> {
    let place = path.display().to_string();
    let wrong = |key: String, value: &str, allowed: &str| Fault::Value {
        place: place.clone(),
        key,
        value: value.to_owned(),
        allowed: allowed.to_owned(),
    };
    let nodes = match node {
        Node::List(nodes) => nodes.as_slice(),
        Node::Null => &[],
        _ => {
            let allowed = "a list of tables, written [[outboxes]] in TOML";
            faults.push(wrong(LIST.to_owned(), node.kind(), allowed));
            &[]
        }
    };
    let mut outboxes: Vec<Outbox> = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        let full = |key: &str| format!("{LIST}[{index}].{key}");
        let Node::Table(table) = node else {
            faults.push(wrong(format!("{LIST}[{index}]"), node.kind(), "a table"));
            continue;
        };
        let mut outbox = Outbox::default();
        for (key, node) in table {
            if !KEYS.iter().any(|(known, ..)| known == key) {
                let known = KEYS.map(|(known, ..)| full(known));
                let known = known.iter().map(String::as_str);
                faults.push(Fault::unknown(place.clone(), &full(key), known));
            } else if let Err(allowed) = outbox.set(key, node) {
                let text = node.to_text();
                faults.push(wrong(
                    full(key),
                    if text.is_empty() { "no text" } else { &text },
                    allowed,
                ));
            }
        }
        for key in ["name", "url"].into_iter().filter(|key| table.iter().all(|it| it.0 != *key)) {
            faults.push(wrong(full(key), "nothing", "set"));
        }
        if !outbox.name.is_empty() && outboxes.iter().any(|other| other.name == outbox.name) {
            faults.push(wrong(full("name"), &outbox.name, "unique"));
        }
        outboxes.push(outbox);
    }
    outboxes
}

#[cfg(test)]
mod tests {
    use super::super::{Environment, check};
    use super::*;

    fn checked(content: &str) -> Result<Vec<Outbox>, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.yaml");
        std::fs::write(&path, content).unwrap();
        let checked = check(&path, &Environment::default()).map(|it| it.settings.outboxes);
        checked.map_err(|faults| faults.to_string())
    }

    #[test]
    fn an_entry_has_defaults_and_hides_its_password() {
        let entry = "outboxes: [{name: a, url: 'postgres://u:53cret@h/d', poll: 1s, listen: yes}]";
        let outboxes = checked(entry).unwrap();
        assert_eq!((outboxes[0].poll.as_secs(), outboxes[0].listen), (1, true));
        assert_eq!(outboxes[0].table, "courant_outbox");
        assert!(!format!("{outboxes:?}").contains("53cret"));
    }

    #[test]
    fn errors_name_the_entry() {
        for (content, part) in [
            ("outboxes: {name: a}", "outboxes = a table: must be a list of tables"),
            ("outboxes: [{name: a}]", "outboxes[0].url = nothing: must be set"),
            ("outboxes: [{name: a, url: b, pol: 1s}]", "did you mean outboxes[0].poll?"),
            ("outboxes: [{name: a, url: b, poll: 5}]", "poll = 5: must be a duration"),
            ("outboxes: [{name: a, url: b}, {name: a, url: c}]", "[1].name = a: must be unique"),
        ] {
            let faults = checked(content).unwrap_err();
            assert!(faults.contains(part), "{content}: {faults}");
        }
    }
}
