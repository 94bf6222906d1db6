//! The list `[[outboxes]]`: the database tables whose rows the broker publishes.

use std::fmt;
use std::time::Duration;

use super::field::without_secrets;
use super::lists::{Cell, Column, List, columns};
use crate::quantity::time_text;

pub(super) const OUTBOXES: List<Outbox> = List {
    name: "outboxes",
    header: "[[outboxes]]",
    columns: KEYS,
    required: &["name", "url"],
    unique: Some(("name", |outbox| &outbox.name)),
};

/// The keys of an entry.
const KEYS: &[Column<Outbox>] = columns! {
    "name" => Word(name),
        "Name in metrics and in `courant explain outbox/NAME`. Required, and unique";
    "url" => Word(url),
        "URL of the application's database. Required. Credentials are never printed";
    "table" => Word(table),
        "Name of the table. The default is `courant_outbox`";
    "user" => MaybeWord(user),
        "User whose permissions apply. Required if the broker has users";
    "namespace" => Word(namespace),
        "Namespace in which messages are published. The default is `/`";
    "poll" => Time(poll, Duration::from_millis(1), Duration::from_hours(1)),
        "Pause between polls of an empty table. The default is `50ms`";
    "listen" => Switch(listen),
        "Also wake up on PostgreSQL's `NOTIFY`. The default is `false`";
};

/// One outbox table.
#[derive(Clone, PartialEq, Eq, smart_default::SmartDefault)]
pub(crate) struct Outbox {
    pub(crate) name: String,
    /// The database's URL, which may contain a password.
    pub(crate) url: String,
    #[default("courant_outbox")]
    pub(crate) table: String,
    /// The user whose permissions apply.
    pub(crate) user: Option<String>,
    #[default("/")]
    pub(crate) namespace: String,
    /// The pause between polls of an empty table.
    #[default(Duration::from_millis(50))]
    pub(crate) poll: Duration,
    /// Whether notifications from the database end that pause.
    pub(crate) listen: bool,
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
}

impl fmt::Debug for Outbox {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.shown()).finish()
    }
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
