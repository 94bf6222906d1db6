//! `courant show`: shows the details of one queue, topic or exchange, and its related objects.

use std::fmt::Write as _;

use clap::Args;
use courant::Policy;
use courant_wire::admin::Collection;
use serde_json::Value;

use crate::cli::cmd::list::{Columns, Pages};
use crate::cli::destination::{DEST_HELP, Destination};
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::heading::heading;
use crate::cli::item::{self, Field, Item};
use crate::cli::session::Session;
use crate::cli::table::{pairs, terminal_width};

/// The most bindings or consumers that are shown. `courant ls` lists all of them.
const SHOWN_MAX: usize = 1000;

/// The fields that name policies. They are also the prefixes of the settings from those policies.
const SOURCES: [&str; 2] = ["policy", "operator_policy"];

const HELP: &str = "\
For a queue, the output has its message counts, its non-default settings, the
number of messages that were removed without an ack, its bindings and its consumers.
For a topic or exchange, it has the options, the bindings in both directions and
the consumers.

At most 1,000 bindings and 1,000 consumers are shown. To list all of them, use
\"courant ls bindings DEST\" and \"courant ls consumers DEST\".

Examples:
  courant show orders
  courant show exchange:logs --json
";

/// Show a queue, topic or exchange with its bindings and consumers
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Show {
    #[arg(help = DEST_HELP)]
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    destination: Destination,

    /// Print JSON, with sizes in bytes and times in milliseconds
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Show {
    /// Prints the object and its related objects.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let Destination { kind, name } = &self.destination;
        let session = Session::open(&self.endpoint, "courant show").await?;
        let item = session.show(*kind, name).await?.named(kind.name(), name);
        let mut shown = Shown { item, parts: Vec::new() };
        for (what, list) in
            [("bindings", Collection::Bindings), ("subscriptions", Collection::Subscriptions)]
        {
            let part = Part::ask(&session, what, Pages::of(list, Some(&self.destination))).await?;
            shown.parts.push(part);
        }
        print(&if self.json { shown.json() } else { shown.tables(terminal_width()) })
    }
}

/// An object and its related objects.
#[derive(Debug)]
struct Shown {
    item: Item,
    parts: Vec<Part>,
}

/// The related objects of one type.
#[derive(Debug)]
struct Part {
    what: &'static str,
    items: Vec<Item>,
    /// There may be more.
    is_cut: bool,
}

impl Part {
    async fn ask(session: &Session, what: &'static str, mut pages: Pages) -> anyhow::Result<Self> {
        let mut items = Vec::new();
        while let Some(page) = pages.next(session).await? {
            items.extend(page);
            if items.len() >= SHOWN_MAX {
                let is_cut = items.len() > SHOWN_MAX || !pages.is_done();
                items.truncate(SHOWN_MAX);
                return Ok(Self { what, items, is_cut });
            }
        }
        Ok(Self { what, items, is_cut: false })
    }
}

impl Shown {
    /// The fields of the thing, and a list for each part, named so that no field has its name.
    fn json(&self) -> String {
        let item = self.item.effective(true);
        let mut members = item.members();
        let names: Vec<(String, &Part)> =
            self.parts.iter().map(|part| (format!("{}_list", part.what), part)).collect();
        for (name, part) in &names {
            let items = part.items.iter().map(Item::value).collect();
            members.push((name, Value::Array(items)));
        }
        let is_cut = self.parts.iter().any(|part| part.is_cut);
        if is_cut {
            members.push(("is_cut", Value::Bool(true)));
        }
        item::object(members) + "\n"
    }

    /// Returns each field with its value. If a policy applies, the settings name their sources.
    fn rows(&self) -> Vec<(String, String)> {
        let item = &self.item;
        let has_policy = SOURCES.iter().any(|source| item.get(source).is_some());
        let is_replaced = |key| SOURCES.iter().any(|it| item.get(&format!("{it}.{key}")).is_some());
        let row = |field: &Field| {
            let (text, key) = (field.shown(), field.key.as_str());
            let Some((source, setting)) = key.split_once('.') else {
                let is_setting = has_policy && Policy::find(key).is_some();
                let text = if is_setting { format!("{text} (declared)") } else { text };
                return (heading(key), text);
            };
            let name = item.shown(source).or_else(|| item.shown(SOURCES[1])).unwrap_or_default();
            let declared = item.shown(setting).map_or_default(|it| format!(", declared as {it}"));
            let source = source.replace('_', " ");
            (setting.to_owned(), format!("{text} (from {source} {name}{declared})"))
        };
        item.fields().filter(|field| !is_replaced(&field.key)).map(row).collect()
    }

    /// Returns one field per line, followed by a table for each type of related object.
    fn tables(&self, width: Option<usize>) -> String {
        let mut text = pairs(self.rows());
        for Part { what, items, is_cut } in self.parts.iter().filter(|part| !part.items.is_empty())
        {
            let title = heading(what);
            let _ = writeln!(text, "\n{title}");
            let mut columns = Columns::of(what, items, width);
            columns.write(&mut text, items);
            text.push_str(&columns.footer());
            if *is_cut {
                let list = title.to_lowercase();
                let _ = writeln!(text, "There are more. To list all, use \"courant ls {list}\".");
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_a_line_and_tables_below() {
        let item = Item::default().named("queue", "orders");
        let binding = Item::default().named("queue", "orders").named("from", "logs");
        let part = Part { what: "bindings", items: vec![binding], is_cut: false };
        let none = Part { what: "subscriptions", items: Vec::new(), is_cut: false };
        let mut shown = Shown { item, parts: vec![part, none] };
        let tables = "Queue  orders\n\nBindings\nFrom  Queue\nlogs  orders\n";
        assert_eq!(shown.tables(Some(80)), tables);
        assert_eq!(
            shown.json(),
            "{\"queue\":\"orders\",\"bindings_list\":[{\"from\":\"logs\",\"queue\":\"orders\"}],\
             \"subscriptions_list\":[]}\n"
        );
        shown.parts[0].is_cut = true;
        assert_eq!(
            shown.tables(Some(80)),
            format!("{tables}There are more. To list all, use \"courant ls bindings\".\n")
        );
        assert!(shown.json().ends_with(",\"is_cut\":true}\n"));
    }
}
