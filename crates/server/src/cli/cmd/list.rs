//! `courant ls`: lists all objects of one type, page by page and sorted by name.
//!
//! The fields of the first page become the table's columns. Fields that appear only on later pages
//! follow the columns as `key:value`. A narrow terminal shows only the most important columns.

use clap::{Args, ValueEnum};
use courant::OrderBy as _;
use courant_client::RequestError;
use courant_wire::admin::{self, Collection, Page};

use crate::cli::cmd::arguments::value_name;
use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::heading::{heading, message_heading};
use crate::cli::item::{Item, Kind, align, column_kind};
use crate::cli::session::Session;
use crate::cli::table::{self, Align, Table, terminal_width};

/// The most items that the broker returns per page.
const PAGE: usize = 1000;

const HELP: &str = "\
With DEST, the list has only the bindings, consumers or messages of that queue,
topic or exchange. Listing messages does not consume them. Topics are fanout
exchanges, so they also appear in the list of exchanges.

A client is slow if the broker has paused its deliveries (it is stalled) or has
dropped live messages for it.

You see the objects that you have the inspect permission for, and the consumers of
those objects. To see other clients' connections, you need that permission for the
whole namespace. An AMQP connection is listed once, with the totals of its channels.

The list of queues has the columns Queue, Ready, Unacked, Size, Consumers and
Delayed. With --wide, and in other lists, a column appears only if it has a value,
so use --json in scripts.

Examples:
  courant ls queues
  courant ls consumers orders
  courant ls bindings exchange:logs
  courant ls messages orders
  courant ls connections --slow
";

/// List queues, topics, exchanges, bindings, consumers, connections and more
#[derive(Debug, Args)]
#[command(after_help = HELP)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct List {
    /// Type of object to list. Workers are the broker's background jobs
    #[arg(value_enum)]
    what: What,

    /// List only the bindings, consumers or messages of this queue, topic:NAME or exchange:NAME
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    of: Option<Destination>,

    /// List only slow connections or consumers
    #[arg(long)]
    slow: bool,

    /// Include the internal queues, which hold MQTT state
    #[arg(long, visible_alias = "all")]
    internal: bool,

    /// Add the settings and all other fields to the list of queues
    #[arg(long)]
    wide: bool,

    /// Print one JSON object per line, with sizes in bytes and times in milliseconds
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum What {
    #[value(alias = "queue")]
    Queues,
    #[value(alias = "topic")]
    Topics,
    #[value(alias = "exchange")]
    Exchanges,
    #[value(alias = "binding")]
    Bindings,
    #[value(aliases = ["consumer", "subscriptions", "subscription"])]
    Consumers,
    #[value(aliases = ["connection", "sessions", "session"])]
    Connections,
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
    fn collection(self) -> Collection {
        match self {
            Self::Queues => Collection::Queues,
            Self::Topics | Self::Exchanges => Collection::Exchanges,
            Self::Bindings => Collection::Bindings,
            Self::Consumers => Collection::Subscriptions,
            Self::Connections => Collection::Sessions,
            Self::Workers => Collection::Workers,
            Self::Namespaces => Collection::Namespaces,
            Self::Schedules => Collection::Schedules,
            Self::Policies => Collection::Policies,
            Self::Messages => Collection::Messages,
        }
    }
}

impl List {
    /// Returns the command `courant ls policies`.
    pub(super) fn policies(json: bool, endpoint: Endpoint) -> Self {
        Self {
            what: What::Policies,
            of: None,
            slow: false,
            internal: false,
            wide: false,
            json,
            endpoint,
        }
    }

    /// Checks the combinations of arguments that the parser cannot check.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        let sentence = match (self.what, &self.of) {
            _ if self.slow && !matches!(self.what, What::Connections | What::Consumers) => {
                "--slow applies only to connections and consumers"
            }
            _ if self.internal && !matches!(self.what, What::Queues) => {
                "--internal applies only to queues"
            }
            (What::Messages, None) => "specify a queue: courant ls messages QUEUE",
            (What::Bindings | What::Consumers | What::Messages, _) | (_, None) => return Ok(()),
            _ => "DEST applies only to bindings, consumers and messages",
        };
        Err(crate::cli::cmd::usage("ls", sentence))
    }

    /// Prints all of them.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant ls").await?;
        let mut pages = Pages::of(self.what.collection(), self.of.as_ref());
        pages.request.slow = self.slow;
        pages.request.internal = self.internal;
        pages.accepts_partial = true;
        let what = value_name(&self.what);
        let mut columns: Option<Columns> = None;
        let width = terminal_width();
        let mut is_empty = true;
        while let Some(items) = pages.next(&session).await? {
            let items = items.iter().map(|item| item.effective(false));
            let items: Vec<_> = match self.what {
                What::Topics => items.filter_map(Item::into_topic).collect(),
                What::Queues if !self.wide && !self.json => {
                    items.map(|item| item.only(QUEUE_COLUMNS)).collect()
                }
                _ => items.collect(),
            };
            is_empty &= items.is_empty();
            let mut text = String::new();
            if self.json {
                text.extend(items.iter().map(|item| format!("{}\n", item.json())));
            } else if !items.is_empty() {
                let columns = columns.get_or_insert_with(|| Columns::of(&what, &items, width));
                columns.write(&mut text, &items);
            }
            print(&text)?;
        }
        print(&columns.as_ref().map_or_default(Columns::footer))?;
        anyhow::ensure!(pages.missing_shards.is_empty(), session.incomplete(&pages.missing_shards));
        if is_empty && self.of.is_none() {
            session.warn_if_restricted(&self.endpoint).await;
        }
        if is_empty && !self.json {
            let which = if self.slow { "slow " } else { "" };
            print(&format!("no {which}{what}\n"))?;
        }
        Ok(())
    }
}

/// The pages of one listing.
#[derive(Debug)]
pub(crate) struct Pages {
    /// The request for the next page.
    pub(super) request: admin::List,
    is_done: bool,
    /// Whether [`Self::next`] leaves out the shards that do not respond.
    pub(super) accepts_partial: bool,
    /// The shards that it has left out, in ascending order.
    missing_shards: Vec<u16>,
}

impl Pages {
    /// Lists all objects of one type, or only those that belong to `of`.
    pub(crate) fn of(what: Collection, of: Option<&Destination>) -> Self {
        let of = of.map(Destination::target);
        let request = admin::List { what, of, count: Some(PAGE), ..admin::List::default() };
        Self { request, is_done: false, accepts_partial: false, missing_shards: Vec::new() }
    }

    /// Returns true if the last page has been received.
    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the next page, or `None` after the last one.
    pub(crate) async fn next(&mut self, session: &Session) -> anyhow::Result<Option<Vec<Item>>> {
        if self.is_done {
            return Ok(None);
        }
        let request = admin::Request::List(self.request.clone());
        let (answer, missing) = if self.accepts_partial {
            session.read(request).await?
        } else {
            (session.admin(request).await?, Vec::new())
        };
        let Page { items, next } = Item::page(answer).ok_or(RequestError::UnexpectedAnswer)?;
        self.missing_shards.extend(missing);
        self.missing_shards.sort_unstable();
        self.missing_shards.dedup();
        self.advance(next);
        Ok(Some(items))
    }

    /// Returns the items of all pages.
    pub(crate) async fn all(mut self, session: &Session) -> anyhow::Result<Vec<Item>> {
        let mut all = Vec::new();
        while let Some(items) = self.next(session).await? {
            all.extend(items);
        }
        Ok(all)
    }

    /// Returns the next message or schedule with its complete payload, which arrives in parts.
    pub(crate) async fn next_with_payload(
        &mut self,
        session: &Session,
    ) -> anyhow::Result<Option<Item>> {
        let mut partial: Option<Item> = None;
        while !self.is_done {
            let offset = partial.as_ref().map_or(0, |item| item.payload.len());
            let request = admin::List { offset: Some(offset), ..self.request.clone() };
            let page = Item::page(session.admin(admin::Request::List(request)).await?);
            let Page { mut items, next } = page.ok_or(RequestError::UnexpectedAnswer)?;
            let item = match (partial.take(), items.pop()) {
                (None, Some(item)) => item,
                (Some(mut item), Some(part)) if part.continues(&item) => {
                    item.payload.extend(part.payload);
                    item
                }
                // The object was removed or replaced between two parts, so start again.
                (Some(_), _) => continue,
                (None, None) => {
                    self.advance(next);
                    continue;
                }
            };
            let size = item.get("bytes").and_then(|bytes| bytes.parse().ok()).unwrap_or(0);
            if item.payload.len() >= size {
                self.advance(next);
                return Ok(Some(item));
            }
            anyhow::ensure!(item.payload.len() > offset, "the broker sent an incomplete body");
            partial = Some(item);
        }
        Ok(None)
    }

    /// Moves to the page that follows a response.
    fn advance(&mut self, next: Option<String>) {
        // The same cursor would return the same page again.
        self.is_done = next.is_none() || next == self.request.after;
        self.request.after = next;
    }
}

/// The columns that every list of queues has.
const QUEUE_COLUMNS: &[&str] = &["queue", "ready", "open", "bytes", "subscriptions", "delayed"];

/// Returns the most important fields in order. All other fields follow them alphabetically.
fn first_columns(what: &str) -> &'static [&'static str] {
    match what {
        "bindings" => &["from", "queue", "exchange", "key", "weight", "match"],
        "queues" => QUEUE_COLUMNS,
        "exchanges" | "topics" => &["exchange", "topic", "kind", "bindings"],
        "workers" => &["worker", "kind", "queue", "done", "ready"],
        "policies" => &["policy", "pattern", "apply_to", "priority", "operator"],
        "schedules" => &["schedule", "cron", "zone", "next", "ran", "to", "key", "owner"],
        "messages" => &["msg_id", "state", "bytes", "payload", "deliveries", "failed"],
        "consumers" | "subscriptions" => {
            &["queue", "exchange", "session", "credit", "open", "client_id", "key", "mode"]
        }
        "connections" => &[
            "session",
            "client_id",
            "user",
            "source",
            "stalled",
            "dropped",
            "door",
            "subscriptions",
            "open",
            "since",
        ],
        _ => &[],
    }
}

/// The columns of a table of items.
#[derive(Debug)]
pub(crate) struct Columns {
    keys: Vec<String>,
    /// The type of each key.
    kinds: Vec<Kind>,
    table: Table,
    /// The headings of the fields that first appeared after the columns were chosen. It is `None`
    /// if the width is unlimited, because those fields then follow the columns.
    late: Option<Vec<String>>,
    width: Option<usize>,
}

impl Columns {
    /// All fields of `items`, or as many as fit into `width`.
    pub(crate) fn of(what: &str, items: &[Item], width: Option<usize>) -> Self {
        let always = if what == "queues" { QUEUE_COLUMNS } else { &[] };
        let found = items.iter().flat_map(Item::iter).map(|(key, _)| key);
        let keys: std::collections::BTreeSet<_> = always.iter().copied().chain(found).collect();
        let mut keys: Vec<_> = keys.into_iter().map(str::to_owned).collect();
        let first = first_columns(what);
        keys.order_by_key(|key| first.iter().position(|first| first == key).unwrap_or(first.len()));
        let rest = width.is_none().then(|| (String::new(), Align::Left));
        let label = if what == "messages" { message_heading } else { heading };
        let kinds: Vec<_> = keys.iter().map(|key| column_kind(items, key)).collect();
        let titles = keys.iter().zip(&kinds).map(|(key, kind)| (label(key), align(*kind)));
        let table = Table::new(titles.chain(rest)).fitted(width);
        Self { keys, kinds, table, late: width.map(|_| Vec::new()), width }
    }

    /// Appends the rows of items.
    pub(crate) fn write(&mut self, text: &mut String, items: &[Item]) {
        let rows: Vec<Vec<String>> = items.iter().map(|item| self.row(item)).collect();
        self.table.write(text, &rows);
    }

    /// Returns the note below a table that did not fit the terminal, or nothing.
    pub(crate) fn footer(&self) -> String {
        match self.late.as_ref().filter(|late| !late.is_empty()) {
            Some(late) => table::footer(&[self.table.omitted(), late.clone()].concat(), self.width),
            None => self.table.footer(),
        }
    }

    fn row(&mut self, item: &Item) -> Vec<String> {
        let cells = self.keys.iter().zip(&self.kinds).map(|(key, kind)| item.cell(key, *kind));
        let mut row: Vec<String> = cells.collect();
        let mut rest = Vec::new();
        for field in item.fields().filter(|field| !self.keys.contains(&field.key)) {
            let key = &field.key;
            match &mut self.late {
                None => rest.push(format!("{key}:{}", field.shown())),
                Some(late) if late.contains(&heading(key)) => {}
                Some(late) => late.push(heading(key)),
            }
        }
        row.push(rest.join(" "));
        row
    }
}

#[cfg(test)]
mod tests {
    use courant::convert::fields::Record;

    use super::*;

    fn item(text: &str) -> Item {
        let fields = text.split(' ').filter_map(|field| field.split_once(':'));
        let record = fields.fold(Record::default(), |record, (key, value)| {
            let kind = if value.parse::<u64>().is_ok() { Kind::Count } else { Kind::Text };
            record.with(key, kind, value)
        });
        record.into()
    }

    fn table(what: &str, items: &[&str], width: Option<usize>) -> (String, String) {
        let items: Vec<Item> = items.iter().copied().map(item).collect();
        let mut columns = Columns::of(what, &items, width);
        let mut text = String::new();
        columns.write(&mut text, &items);
        (text, columns.footer())
    }

    #[test]
    fn every_field_has_a_column() {
        let bindings = ["from:h queue:r match:all h:a=b h:c=d", "from:x exchange:y key:a.*"];
        let shown = "From  Queue  Exchange  Key  Match  Headers\n\
                     h     r                     all    a=b c=d\n\
                     x            y         a.*\n";
        assert_eq!(table("bindings", &bindings, None), (shown.to_owned(), String::new()));
    }

    #[test]
    fn a_narrow_terminal_gets_the_first_columns_and_the_names_of_the_others() {
        let queues = ["queue:q ready:1 durable:no", "queue:long ready:2 max_length:5"];
        let (shown, left_out) = table("queues", &queues, Some(12));
        assert_eq!(shown, "Queue  Ready\nq          1\nlong       2\n");
        assert!(left_out.contains("Not shown: Unacked and 5 more\n"), "{left_out}");
        let left_out = table("queues", &queues, Some(50)).1;
        assert!(left_out.contains("Not shown: durable, max_length\n"), "{left_out}");
        assert_eq!(table("queues", &queues, Some(100)).1, "");
        assert_eq!(table("queues", &queues, Some(5)).0, "Queue\nq\nlong\n");
    }

    #[test]
    fn what_comes_later_stands_behind() {
        let mut columns = Columns::of("workers", &[item("queue:a ready:1")], None);
        let mut text = String::new();
        columns.write(&mut text, &[item("queue:b ready:2 max_length:5")]);
        assert_eq!(text, "Queue  Ready\nb          2  max_length:5\n");
    }
}
