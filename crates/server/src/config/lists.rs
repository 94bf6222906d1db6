//! Reads a list of tables, such as `[[users]]`, into typed entries.
//!
//! A [`List`] describes the keys of an entry. The reader reports every wrong type, unknown key and
//! missing key, and the reference is generated from the same description.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::fault::Fault;
use super::field::switch;
use super::node::Node;
use crate::quantity::{time, time_text};

/// The type of a value, and where it is kept.
pub(super) enum Cell<T> {
    /// A string, taken as it is. An error never shows the value, so it can be a credential.
    Text(fn(&mut T) -> &mut String),
    /// A `Text` for an optional field.
    MaybeText(fn(&mut T) -> &mut Option<String>),
    /// A list of such strings.
    Texts(fn(&mut T) -> &mut Vec<String>),
    /// A table of such lists.
    Lists(fn(&mut T) -> &mut BTreeMap<String, Vec<String>>),
    /// Any plain value, as trimmed text that is not empty.
    Word(fn(&mut T) -> &mut String),
    /// A `Word` for an optional field.
    MaybeWord(fn(&mut T) -> &mut Option<String>),
    /// A `Word`, or a list of at least one.
    Words(fn(&mut T) -> &mut Vec<String>),
    /// A table of plain values, as text.
    Pairs(fn(&mut T) -> &mut BTreeMap<String, String>),
    /// True or false.
    Switch(fn(&mut T) -> &mut bool),
    /// True or false. If it is true, the string is added to the list.
    Flag(fn(&mut T) -> &mut Vec<String>, &'static str),
    /// A time with a unit, its minimum and its maximum. An error gives the default as an example.
    Time(fn(&mut T) -> &mut Duration, Duration, Duration),
}

impl<T: Default> Cell<T> {
    /// Stores a value, or returns what was written and what is allowed.
    fn set(&self, entry: &mut T, node: &Node) -> Result<(), (String, String)> {
        let text = node.to_text();
        let shown = if text.is_empty() { "no text" } else { &text };
        let wrong = |value: &str, allowed: &str| (value.to_owned(), allowed.to_owned());
        match (self, node) {
            (Self::Text(at), Node::Text(_)) => *at(entry) = text,
            (Self::MaybeText(at), Node::Text(_)) => *at(entry) = Some(text),
            (Self::Text(_) | Self::MaybeText(_), _) => {
                return Err(wrong(node.kind(), "a string in quotes"));
            }
            (Self::Texts(at), Node::List(nodes)) => {
                if !nodes.iter().all(|node| matches!(node, Node::Text(_))) {
                    return Err(wrong("a list with other values", "a list of strings"));
                }
                at(entry).extend(nodes.iter().map(Node::to_text));
            }
            (Self::Texts(_), _) => return Err(wrong(node.kind(), "a list of strings")),
            (Self::Lists(at), Node::Table(table)) => {
                for (key, node) in table {
                    Cell::Texts(|it| it).set(at(entry).entry(key.clone()).or_default(), node)?;
                }
            }
            (Self::Lists(_), _) => return Err(wrong(node.kind(), "a table of lists")),
            (Self::Word(_) | Self::MaybeWord(_), _) if text.trim().is_empty() => {
                return Err(wrong(shown, "a non-empty string"));
            }
            (Self::Word(at), _) => text.trim().clone_into(at(entry)),
            (Self::MaybeWord(at), _) => *at(entry) = Some(text.trim().to_owned()),
            (Self::Words(at), _) => {
                let nodes = match node {
                    Node::List(nodes) if !nodes.is_empty() => &nodes[..],
                    _ => std::slice::from_ref(node),
                };
                for node in nodes {
                    let mut word = String::new();
                    Cell::Word(|it| it).set(&mut word, node)?;
                    at(entry).push(word);
                }
            }
            (Self::Pairs(at), Node::Table(table))
                if !table.iter().any(|it| matches!(it.1, Node::List(_) | Node::Table(_))) =>
            {
                at(entry).extend(table.iter().map(|(key, node)| (key.clone(), node.to_text())));
            }
            (Self::Pairs(_), _) => return Err(wrong(node.kind(), "a table of strings")),
            (Self::Switch(at), _) => {
                *at(entry) = switch(&text).ok_or_else(|| wrong(shown, "true or false"))?;
            }
            (&Self::Flag(at, item), _) => {
                let is_on = switch(&text).ok_or_else(|| wrong(shown, "true or false"))?;
                at(entry).extend(is_on.then(|| item.to_owned()));
            }
            (&Self::Time(at, least, max), _) => {
                let value = time(text.trim()).filter(|value| (least..=max).contains(value));
                let [least, max, default] = [least, max, *at(&mut T::default())].map(time_text);
                let allowed = format!("a duration from {least} to {max}, such as {default}");
                *at(entry) = value.ok_or_else(|| wrong(shown, &allowed))?;
            }
        }
        Ok(())
    }
}

/// One key of an entry.
pub(super) struct Column<T> {
    /// The key.
    pub(super) name: &'static str,
    /// How it is written.
    pub(super) cell: Cell<T>,
    /// The description for the reference.
    #[cfg_attr(not(test), allow(dead_code))] // the page is made from it
    pub(super) about: &'static str,
}

/// Builds the [`Column`]s. Each is written `"key" => Type(field), "description";`.
///
/// `Type` is a variant of [`Cell`], and `field` is a field of the entry. Any other values of the
/// variant follow it.
macro_rules! columns {
    ($($name:literal => $kind:ident($field:ident $(, $value:expr)*), $about:literal;)*) => {
        &[$(Column {
            name: $name,
            cell: Cell::$kind(|entry| &mut entry.$field $(, $value)*),
            about: $about,
        }),*]
    };
}
pub(super) use columns;

/// The description of a list of tables.
pub(super) struct List<T: 'static> {
    /// The list's key in a file.
    pub(super) name: &'static str,
    /// The TOML header that an error suggests if the value is not a list.
    pub(super) header: &'static str,
    /// The keys of an entry.
    pub(super) columns: &'static [Column<T>],
    /// The keys that every entry must have.
    pub(super) required: &'static [&'static str],
    /// A key whose value must differ between entries, with the function that returns the value.
    pub(super) unique: Option<(&'static str, Getter<T>)>,
}

type Getter<T> = fn(&T) -> &str;

impl<T: Default> List<T> {
    /// Returns one entry for each item, with defaults in place of missing or invalid values.
    pub(super) fn read(&self, node: &Node, path: &Path, faults: &mut Vec<Fault>) -> Vec<T> {
        let nodes = match node {
            Node::List(nodes) => nodes.as_slice(),
            Node::Null => &[],
            _ => {
                let allowed = format!("a list of tables, written {} in TOML", self.header);
                faults.push(Fault::value(path.display(), self.name, node.kind(), &allowed));
                &[]
            }
        };
        let mut entries: Vec<T> = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            let place = format!("{}[{index}]", self.name);
            let entry = self.entry(&place, node, path, faults);
            if let Some((key, value)) = self.unique
                && !value(&entry).is_empty()
                && entries.iter().any(|other| value(other) == value(&entry))
            {
                let key = format!("{place}.{key}");
                faults.push(Fault::value(path.display(), &key, value(&entry), "unique"));
            }
            entries.push(entry);
        }
        entries
    }

    fn entry(&self, place: &str, node: &Node, path: &Path, faults: &mut Vec<Fault>) -> T {
        let mut entry = T::default();
        let Node::Table(table) = node else {
            faults.push(Fault::value(path.display(), place, node.kind(), "a table"));
            return entry;
        };
        let full = |key: &str| format!("{place}.{key}");
        for (key, node) in table {
            let Some(column) = self.columns.iter().find(|column| column.name == key) else {
                let known: Vec<_> = self.columns.iter().map(|column| full(column.name)).collect();
                let known = known.iter().map(String::as_str);
                faults.push(Fault::unknown(path.display().to_string(), &full(key), known));
                continue;
            };
            if let Err((value, allowed)) = column.cell.set(&mut entry, node) {
                faults.push(Fault::value(path.display(), &full(key), &value, &allowed));
            }
        }
        for key in self.required.iter().filter(|key| table.iter().all(|it| it.0 != **key)) {
            faults.push(Fault::value(path.display(), &full(key), "nothing", "set"));
        }
        entry
    }
}
