//! Generates the configuration reference from the table of options, and checks that table.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::lists::{Cell, Column, List};
use super::options::{self, Change, OPTIONS, Row};
use super::people;
use super::settings::Settings;

/// Returns the contents of `docs/reference/config.md`.
fn page() -> String {
    let mut page = String::from(HEAD);
    let mut section = None;
    for option in OPTIONS {
        if section != Some(option.section()) {
            section = Some(option.section());
            let title = match option.section() {
                "" => "Top-level keys".to_owned(),
                name => format!("`[{name}]`"),
            };
            let columns = "| Key | Default | Allowed values | Applied by | Description |\n\
                           |---|---|---|---|---|";
            let _ = write!(page, "\n### {title}\n\n{columns}\n");
        }
        let (_, name) = option.key.split_once('.').unwrap_or(("", option.key));
        let change = match option.change {
            Change::Reload => "SIGHUP",
            Change::Restart => "restart",
        };
        let (default, allowed) = (option.default_shown(), option.field.allowed());
        let about = option.about;
        let _ = writeln!(page, "| `{name}` | `{default}` | {allowed} | {change} | {about} |");
    }
    older_keys(&mut page);
    page.push_str(OUTBOXES);
    columns(&mut page, super::outboxes::OUTBOXES.columns);
    page.push_str(PEOPLE);
    list(&mut page, &people::USERS);
    list(&mut page, &people::ROLES);
    list(&mut page, &super::jwt::JWT);
    page
}

fn older_keys(page: &mut String) {
    page.push_str(OLDER_KEYS);
    for option in OPTIONS {
        if let Some(older) = option.older_key() {
            let _ = writeln!(page, "| `{}` | `{older}` |", option.key);
        }
    }
}

fn list<T>(page: &mut String, list: &List<T>) {
    let name = list.name;
    let _ = write!(page, "\n### `[[{name}]]`\n\n| Key | Type | Description |\n|---|---|---|\n");
    columns(page, list.columns);
}

fn columns<T>(page: &mut String, columns: &[Column<T>]) {
    for Column { name, cell, about } in columns {
        let value = match cell {
            Cell::Text(_) | Cell::MaybeText(_) | Cell::Word(_) | Cell::MaybeWord(_) => "string",
            Cell::Texts(_) => "list of strings",
            Cell::Switch(_) | Cell::Flag(..) => "boolean",
            Cell::Words(_) => "string or list",
            Cell::Pairs(_) => "table of strings",
            Cell::Lists(_) => "table of lists",
            Cell::Time(..) => "duration",
        };
        let _ = writeln!(page, "| `{name}` | {value} | {about} |");
    }
}

const OLDER_KEYS: &str = "\n## Older names\n\nThese options also accept an older key, with its \
                          flag and its variable.\nUsing both names in one file, in the environment \
                          or on one command line is an error.\n`courant config show --json` prints \
                          the older name as `key`, and the current one as `name`.\n\n| Key | Older \
                          key |\n|---|---|\n";
const OUTBOXES: &str = "\n## Outboxes\n\nEach `[[outboxes]]` entry in the file names a table whose \
                        rows the broker publishes\n([guide](../guides/outbox.md)). A change needs \
                        a restart.\n\n| Key | Type | Description |\n|---|---|---|\n";
const PEOPLE: &str = include_str!("page_users.md");
const HEAD: &str = include_str!("page.md");

#[test]
fn the_page_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/config.md");
    if std::env::var_os("COURANT_WRITE").is_some() {
        std::fs::write(path, page()).expect("docs/reference/config.md is writable");
    }
    let there = std::fs::read_to_string(path).expect("docs/reference/config.md exists");
    assert_eq!(there, page(), "run `cargo xtask fix` to write docs/reference/config.md again");
}

#[test]
fn names_differ_and_sections_stand_together() {
    let mut flags = BTreeSet::new();
    let mut variables = BTreeSet::new();
    for option in OPTIONS {
        for key in option.keys() {
            assert!(flags.insert(options::flag(key)), "{key}");
            assert!(variables.insert(options::variable(key)), "{key}");
        }
        assert!(option.alias.is_none_or(|alias| flags.insert(alias.to_owned())));
    }
    let mut sections: Vec<_> = OPTIONS.iter().map(Row::section).collect();
    sections.dedup();
    let count = sections.len();
    assert_eq!(sections.into_iter().collect::<BTreeSet<_>>().len(), count);
}

#[test]
fn defaults_are_allowed_and_shown_as_they_are_read() {
    let usual = Settings::default();
    for option in OPTIONS {
        let mut settings = usual.clone();
        assert_eq!(option.field.set(&mut settings, &option.default_text()), Ok(()));
        assert_eq!(format!("{settings:?}"), format!("{usual:?}"), "{}", option.key);
    }
}
