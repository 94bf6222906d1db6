//! `courant stats`: prints the broker's counters, once or repeatedly.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use courant::OrderBy as _;
use courant_client::RequestError;
use courant_wire::admin::{Collection, Request};

use crate::cli::cmd::list::Pages;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{print, print_verbatim, size, warn};
use crate::cli::heading::heading;
use crate::cli::item::{Item, align, column_kind};
use crate::cli::session::Session;
use crate::cli::table::{Align, Table, terminal_width};
use crate::clock;
use crate::quantity::parse_seconds;
use crate::serve::signals::Signals;

const SECONDS_MAX: u64 = 3600;
/// The most slow clients that are shown. `courant ls connections --slow` lists all of them.
const SLOW_SHOWN_MAX: usize = 10;

const HELP: &str = "\
Counters start at zero when the broker starts. Slow clients are listed below them,
with their dropped live messages and buffered bytes. --json prints only the
counters. For the clients, use \"courant ls connections --slow --json\".

Counters whose names end in _us are shown in seconds, and in microseconds with --json.

--watch refreshes the output and adds per-second rates until you press Ctrl-C.

Examples:
  courant stats
  courant stats --watch 5
  courant stats --watch 1 --json
";

/// Print the broker's counters
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Stats {
    /// Refresh every SECONDS [default: 2]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    #[arg(value_parser = |typed: &str| parse_seconds(typed, SECONDS_MAX))]
    watch: Option<u64>,

    /// Print the counters as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Stats {
    /// Prints the counters once, or until a signal arrives.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut signals = Signals::listen()?;
        let session = Session::open(&self.endpoint, "courant stats").await?;
        let mut before: Option<Item> = None;
        loop {
            let (answer, missing_shards) = session.read(Request::Stats).await?;
            let counters = Item::single(&answer).ok_or(RequestError::UnexpectedAnswer)?;
            if self.json {
                print(&format!("{}\n", counters.json()))?;
            } else {
                let mut text = table(&counters, before.as_ref().zip(self.watch));
                let slow = slow_sessions(&session).await?;
                slow_clients(&slow, &session.flags, terminal_width(), &mut text);
                if before.is_some() {
                    // On a terminal, each page replaces the previous one.
                    print_verbatim(if io::stdout().is_terminal() { "\x1b[H\x1b[J" } else { "\n" })?;
                }
                print(&text)?;
            }
            let incomplete =
                (!missing_shards.is_empty()).then(|| session.incomplete(&missing_shards));
            let Some(seconds) = self.watch else {
                return incomplete.map_or(Ok(()), |why| Err(anyhow::anyhow!(why)));
            };
            // The increase since incomplete counters would be wrong.
            before = Some(if incomplete.is_some() { Item::default() } else { counters });
            if let Some(why) = &incomplete {
                warn(why);
            }
            tokio::select! {
                () = tokio::time::sleep(Duration::from_secs(seconds)) => {}
                () = session.ended() => return Err(session.lost()),
                () = signals.wait() => return Ok(()),
            }
        }
    }
}

async fn slow_sessions(session: &Session) -> anyhow::Result<Vec<Item>> {
    let mut pages = Pages::of(Collection::Sessions, None);
    pages.request.slow = true;
    pages.accepts_partial = true;
    pages.all(session).await
}

/// Appends the slowest clients, sorted by dropped messages and then by buffered bytes.
fn slow_clients(sessions: &[Item], flags: &str, width: Option<usize>, text: &mut String) {
    let number = |item: &Item, key| item.get(key).and_then(|value| value.parse::<u64>().ok());
    let mut worst: Vec<&Item> = sessions.iter().collect();
    worst.order_by_key(|item| Reverse((number(item, "dropped"), number(item, "held_bytes"))));
    let columns = ["session", "client_id", "user", "source", "dropped", "held_bytes", "stalled"];
    let cells = |item: &Item| columns.map(|key| item.shown(key).unwrap_or_default());
    let rows: Vec<_> = worst.into_iter().take(SLOW_SHOWN_MAX).map(cells).collect();
    if rows.is_empty() {
        return;
    }
    let _ = writeln!(text, "\nSlow clients");
    let titles = columns.map(|key| (heading(key), align(column_kind(sessions, key))));
    text.push_str(&Table::new(titles).fitted(width).text(&rows));
    if sessions.len() > rows.len() {
        let more = sessions.len() - rows.len();
        let _ = writeln!(
            text,
            "and {more} more. To list all, run: courant ls connections --slow{flags}"
        );
    }
}

/// Formats the counters, with their rates since an earlier reading and its age in seconds.
fn table(counters: &Item, before: Option<(&Item, u64)>) -> String {
    let earlier: HashMap<&str, &str> = before.iter().flat_map(|(item, _)| item.iter()).collect();
    let seconds = before.map_or(1, |(_, seconds)| seconds);
    let rows = counters.iter().map(|(key, value)| {
        let number = value.parse::<u64>().ok();
        let then = earlier.get(key).and_then(|then| then.parse::<u64>().ok());
        let added = match (number, then) {
            (Some(now), Some(then)) if now > then && key.ends_with("_us") => {
                format!("+{}", seconds_text((now - then) / seconds.max(1)))
            }
            (Some(now), Some(then)) if now > then && !key.ends_with("_since") => {
                rate(now - then, seconds)
            }
            _ => String::new(),
        };
        let value = match number {
            Some(bytes) if key.ends_with("bytes") => size(bytes),
            Some(us) if key.ends_with("_us") => seconds_text(us),
            Some(0) if key.ends_with("_since") => "off".to_owned(),
            Some(since_ms) if key.ends_with("_since") => ago(since_ms),
            _ => value.to_owned(),
        };
        vec![key.to_owned(), value, added]
    });
    let titles = [("Counter", Align::Left), ("Value", Align::Right), ("Per second", Align::Right)];
    let shown = if before.is_some() { 3 } else { 2 };
    Table::new(titles.into_iter().take(shown)).text(rows)
}

/// Microseconds as seconds, to hundredths.
fn seconds_text(us: u64) -> String {
    format!("{}.{:02} s", us / 1_000_000, us / 10_000 % 100)
}

/// How long ago a moment was, in milliseconds since 1970.
fn ago(since_ms: u64) -> String {
    let since = Duration::from_millis(since_ms);
    format!("{} s ago", clock::now().saturating_sub(since).as_secs())
}

/// Formats an increase per second.
fn rate(added: u64, seconds: u64) -> String {
    let tenths = added.saturating_mul(10) / seconds.max(1);
    if tenths < 100 {
        format!("+{}.{}", tenths / 10, tenths % 10)
    } else {
        format!("+{}", tenths / 10)
    }
}

#[cfg(test)]
mod tests {
    use courant::convert::fields::{Kind, Record};

    use super::*;

    fn item(line: &str) -> Item {
        let fields = line.split_whitespace().filter_map(|field| field.split_once(':'));
        let record = fields.fold(Record::default(), |record, (key, value)| match key {
            "held_bytes" => record.with(key, Kind::Bytes, value),
            "dropped" => record.with(key, Kind::Count, value),
            _ => record.with(key, Kind::Text, value),
        });
        record.into()
    }

    #[test]
    fn a_second_table_says_what_was_added_a_second() {
        let first = item("OK published:5 chunk_bytes:2048\n");
        let second = item("OK published:8 chunk_bytes:2048\n");
        assert_eq!(
            table(&first, None),
            "Counter        Value\npublished          5\nchunk_bytes  2.0 KiB\n"
        );
        assert_eq!(
            table(&second, Some((&first, 2))),
            "Counter        Value  Per second\npublished          8        +1.5\n\
             chunk_bytes  2.0 KiB\n"
        );
        assert_eq!(rate(20_000, 2), "+10000");
        let (first, second) = (item("OK cpu_us:1500000\n"), item("OK cpu_us:3500000\n"));
        assert!(table(&second, Some((&first, 2))).ends_with("cpu_us   3.50 s     +1.00 s\n"));
    }

    #[test]
    fn the_slowest_clients_come_first_and_not_all_of_them() {
        let slow = |nth: u64| {
            let line =
                format!("OK session:{nth}.0 client_id:c{nth} dropped:{nth} held_bytes:1024\n");
            item(&line)
        };
        let mut text = String::new();
        slow_clients(&[], "", None, &mut text);
        assert_eq!(text, "");
        slow_clients(&[slow(7), slow(8)], "", None, &mut text);
        assert_eq!(
            text,
            "\nSlow clients\n\
             Connection  Client ID  User  Address  Dropped  Buffered  Stalled\n\
             8.0         c8                              8   1.0 KiB\n\
             7.0         c7                              7   1.0 KiB\n"
        );
        text.clear();
        slow_clients(&(0..12).map(slow).collect::<Vec<_>>(), "", None, &mut text);
        assert!(text.contains("c11 ") && !text.contains("c1 "), "{text}");
        assert!(
            text.ends_with("and 2 more. To list all, run: courant ls connections --slow\n"),
            "{text}"
        );
    }
}
