//! `courant ls`: lists all objects of one type, page by page and sorted by name.
//!
//! The fields of the first page become the table's columns. Fields that appear only on later pages
//! follow the columns as `key:value`. A narrow terminal shows only the most important columns.

use clap::{Args, ValueEnum};
use courant_wire::text::Line;

use crate::cli::cmd::COMMON_EXIT_CODES;
use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::item::{Item, align, shown};
use crate::cli::session::{Answer, Session};
use crate::cli::table::{self, Align, Table, terminal_width};
use crate::shell;

/// The most that the broker gives at a time.
const PAGE: u64 = 1000;

const HELP: &str = "\
With DEST, only the bindings or subscriptions of that queue, topic or exchange are
listed; messages are always those of a queue, and stay as they are. With --slow,
only the clients that read so slowly that the broker has to hold messages back for
them (stalled), or had to drop live messages.

You see the subscriptions to queues and exchanges that you may inspect, and all
sessions if you may inspect everything in the namespace.

Examples:
  courant ls queues
  courant ls bindings queue:orders
  courant ls messages queue:orders
  courant ls sessions --slow
  courant ls sessions --json
";

/// List queues, exchanges, bindings, subscriptions, schedules, messages and the like
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct List {
    /// What to list; workers are the broker's background jobs
    #[arg(value_enum)]
    what: What,

    /// Only those of queue:NAME, topic:NAME or exchange:NAME; for bindings, subscriptions
    /// and messages
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    of: Option<Destination>,

    /// Only clients that read too slowly; for sessions and subscriptions
    #[arg(long)]
    slow: bool,

    /// Include the internal queues, which hold MQTT state
    #[arg(long, visible_alias = "all")]
    internal: bool,

    /// Print each as a line of JSON, with sizes in bytes and times in milliseconds
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum What {
    #[value(alias = "queue")]
    Queues,
    #[value(alias = "exchange")]
    Exchanges,
    #[value(alias = "binding")]
    Bindings,
    #[value(alias = "subscription")]
    Subscriptions,
    #[value(alias = "session")]
    Sessions,
    #[value(alias = "worker")]
    Workers,
    #[value(alias = "namespace")]
    Namespaces,
    #[value(alias = "schedule")]
    Schedules,
    #[value(alias = "policy")]
    Policies,
    #[value(alias = "message")]
    Messages,
}

impl What {
    fn name(self) -> &'static str {
        match self {
            Self::Queues => "queues",
            Self::Exchanges => "exchanges",
            Self::Bindings => "bindings",
            Self::Subscriptions => "subscriptions",
            Self::Sessions => "sessions",
            Self::Workers => "workers",
            Self::Namespaces => "namespaces",
            Self::Schedules => "schedules",
            Self::Policies => "policies",
            Self::Messages => "messages",
        }
    }
}

impl List {
    /// Returns the command `courant ls policies`.
    pub(super) fn policies(json: bool, endpoint: Endpoint) -> Self {
        Self { what: What::Policies, of: None, slow: false, internal: false, json, endpoint }
    }

    /// What can only be wrong together.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        if self.slow && !matches!(self.what, What::Sessions | What::Subscriptions) {
            let hint = "--slow is for sessions and subscriptions: leave it out";
            return Err(crate::cli::cmd::usage("ls", hint));
        }
        if self.internal && !matches!(self.what, What::Queues) {
            return Err(crate::cli::cmd::usage("ls", "--internal applies only to queues"));
        }
        match (self.what, &self.of) {
            (What::Messages, None) => {
                Err(crate::cli::cmd::usage("ls", "messages are those of a queue: name it"))
            }
            (What::Bindings | What::Subscriptions | What::Messages, _) | (_, None) => Ok(()),
            _ => Err(crate::cli::cmd::usage(
                "ls",
                "DEST is for bindings, subscriptions and messages: leave it out",
            )),
        }
    }

    /// Prints all of them.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant ls").await?;
        let mut pages = Pages::of(self.what.name(), self.of.as_ref());
        pages.is_slow = self.slow;
        pages.with_internal = self.internal;
        let mut columns: Option<Columns> = None;
        let width = terminal_width();
        while let Some(items) = pages.next(&session).await? {
            let items: Vec<_> = items.iter().map(|item| item.effective(false)).collect();
            let mut text = String::new();
            if self.json {
                text.extend(items.iter().map(|item| format!("{}\n", item.json())));
            } else if !items.is_empty() {
                let columns =
                    columns.get_or_insert_with(|| Columns::of(self.what.name(), &items, width));
                columns.write(&mut text, &items);
            }
            print(&text)?;
        }
        let left_out = columns.as_ref().and_then(Columns::left_out);
        if let Some(left_out) = left_out {
            let of = self.of.as_ref().map(|of| format!(" {}", shell::word(of))).unwrap_or_default();
            let slow = if self.slow { " --slow" } else { "" };
            let command = format!("courant ls {}{of}{slow}{}", self.what.name(), session.flags);
            print(&format!("no room for {left_out}; to see everything: {command} | less -S\n"))?;
        }
        if columns.is_none() && !self.json {
            let which = if self.slow { "slow " } else { "" };
            print(&format!("no {which}{}\n", self.what.name()))?;
        }
        Ok(())
    }
}

/// The pages of one listing.
#[derive(Debug)]
pub(crate) struct Pages<'a> {
    what: &'static str,
    of: Option<&'a Destination>,
    is_slow: bool,
    with_internal: bool,
    after: Option<String>,
    is_done: bool,
}

impl<'a> Pages<'a> {
    /// Everything of one kind, or only what belongs to one thing.
    pub(crate) fn of(what: &'static str, of: Option<&'a Destination>) -> Self {
        Self { what, of, is_slow: false, with_internal: false, after: None, is_done: false }
    }

    /// The sessions that read too slowly, or did.
    pub(crate) fn of_slow_sessions() -> Self {
        Self { is_slow: true, ..Self::of("sessions", None) }
    }

    /// Returns true if the last page came.
    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    /// The next page; none after the last.
    pub(crate) async fn next(&mut self, session: &Session) -> anyhow::Result<Option<Vec<Item>>> {
        if self.is_done {
            return Ok(None);
        }
        let Answer { item: answer, items } = session.ask(|out| self.write(out)).await?;
        let after = answer.get("after").filter(|_| answer.get("more") == Some("yes"));
        // The same mark again would mean the same page again.
        self.is_done = after.is_none() || after == self.after.as_deref();
        self.after = after.map(str::to_owned);
        Ok(Some(items))
    }

    fn write(&self, out: &mut Vec<u8>) {
        let head = format!("LIST {}", self.what);
        let mut line = Line::new(out, head.as_bytes());
        if let Some(Destination { kind, name }) = self.of {
            line = line.destination(*kind, name.as_bytes());
        }
        line = line.number("count", PAGE);
        if self.with_internal {
            line = line.yes_no("internal", true);
        }
        if self.is_slow {
            line = line.yes_no("slow", true);
        }
        if let Some(after) = &self.after {
            line = line.text("after", after.as_bytes());
        }
        line.end();
    }
}

/// The most important fields, in their order; all others stand behind them.
fn first_columns(what: &str) -> &'static [&'static str] {
    match what {
        "bindings" => &["from", "queue", "exchange", "key", "weight", "match"],
        "subscriptions" => &["session", "sub_id", "queue", "exchange", "mode", "key", "client_id"],
        "sessions" => &["session", "client_id", "user", "source", "stalled", "dropped"],
        _ => &[],
    }
}

/// The columns of a table of items.
#[derive(Debug)]
pub(crate) struct Columns {
    keys: Vec<String>,
    table: Table,
    /// Fields that do not fit; `None` where there is room for all.
    left_out: Option<Vec<String>>,
}

impl Columns {
    /// All fields of `items`, or as many as fit into `width`.
    pub(crate) fn of(what: &str, items: &[Item], width: Option<usize>) -> Self {
        let mut keys: Vec<String> = Vec::new();
        for (key, _) in items.iter().flat_map(Item::iter) {
            if !keys.iter().any(|known| known == key) {
                keys.push(key.to_owned());
            }
        }
        let first = first_columns(what);
        keys.sort_by_key(|key| first.iter().position(|first| first == key).unwrap_or(first.len()));
        let left_out = width.map(|width| {
            let mut taken = 0;
            let fits = keys.iter().take_while(|key| {
                let cells = items.iter().map(|item| table::width(&item.cell(key)));
                taken += cells.max().unwrap_or_default().max(table::width(key)) + 2;
                taken <= width + 2
            });
            let fits = fits.count().max(1);
            keys.split_off(fits)
        });
        let rest = std::iter::once((String::new(), Align::Left));
        let table = Table::new(keys.iter().map(|key| (key.clone(), align(key))).chain(rest));
        Self { keys, table, left_out }
    }

    /// Appends the rows of items.
    pub(crate) fn write(&mut self, text: &mut String, items: &[Item]) {
        let rows: Vec<Vec<String>> = items.iter().map(|item| self.row(item)).collect();
        self.table.write(text, &rows);
    }

    /// The names of the fields that do not fit, if there are any.
    pub(crate) fn left_out(&self) -> Option<String> {
        let left_out = self.left_out.as_ref().filter(|left_out| !left_out.is_empty())?;
        Some(left_out.join(", "))
    }

    fn row(&mut self, item: &Item) -> Vec<String> {
        let mut row: Vec<String> = self.keys.iter().map(|key| item.cell(key)).collect();
        let mut rest = Vec::new();
        for (key, value) in item.iter().filter(|(key, _)| !self.keys.iter().any(|it| it == key)) {
            match &mut self.left_out {
                None => rest.push(format!("{key}:{}", shown(key, value))),
                Some(left_out) if left_out.iter().any(|known| known == key) => {}
                Some(left_out) => left_out.push(key.to_owned()),
            }
        }
        row.push(rest.join(" "));
        row
    }
}

#[cfg(test)]
mod tests {
    use courant_wire::text::Fields;

    use super::*;

    fn table(what: &str, items: &[&str], width: Option<usize>) -> (String, Option<String>) {
        let items = items.iter().map(|item| Item::of(Fields::new(item.as_bytes())));
        let items: Vec<Item> = items.collect();
        let mut columns = Columns::of(what, &items, width);
        let mut text = String::new();
        columns.write(&mut text, &items);
        (text, columns.left_out())
    }

    #[test]
    fn every_field_has_a_column() {
        let bindings = ["from:h queue:r match:all h:a=b h:c=d", "from:x exchange:y key:a.*"];
        let shown = "from  queue  exchange  key  match  h\n\
                     h     r                     all    a=b c=d\n\
                     x            y         a.*\n";
        assert_eq!(table("bindings", &bindings, None), (shown.to_owned(), None));
    }

    #[test]
    fn a_narrow_terminal_gets_the_first_columns_and_the_names_of_the_others() {
        let queues = ["queue:q ready:1 durable:no", "queue:long ready:2 max_length:5"];
        let (shown, left_out) = table("queues", &queues, Some(12));
        assert_eq!(shown, "queue  ready\nq          1\nlong       2\n");
        assert_eq!(left_out.as_deref(), Some("durable, max_length"));
        assert_eq!(table("queues", &queues, Some(100)).1, None);
        assert_eq!(table("queues", &queues, Some(1)).0, "queue\nq\nlong\n");
    }

    #[test]
    fn what_comes_later_stands_behind() {
        let item = |text: &str| Item::of(Fields::new(text.as_bytes()));
        let mut columns = Columns::of("queues", &[item("queue:a ready:1")], None);
        let mut text = String::new();
        columns.write(&mut text, &[item("queue:b ready:2 max_length:5")]);
        assert_eq!(text, "queue  ready\nb          2  max_length:5\n");
    }
}
