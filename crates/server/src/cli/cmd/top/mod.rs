//! `courant top`: a full-screen view of the broker that refreshes periodically.

mod screen;

use std::fmt::Write as _;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, ValueEnum};
use courant::convert::fields;
use courant_wire::admin::{Overview, QueueSample, Rates, Request, Stuck};
use serde_json::{Value, json};

use crate::cli::cmd::top::screen::Screen;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{plural, print, size};
use crate::cli::item::Item;
use crate::cli::session::{Session, expect_answer};
use crate::cli::suggested::Suggestions;
use crate::cli::table::{Align, Table, terminal_width};
use crate::clock;
use crate::quantity::parse_seconds;
use crate::serve::signals::Signals;
use crate::visible::one_line;

/// The number of queues that are shown if stdout is not a terminal.
const QUEUES_SHOWN: usize = 20;
/// The interval at which the keyboard is polled.
const KEYS: Duration = Duration::from_millis(100);

const HELP: &str = "\
In a terminal, the view refreshes until you press q. Press s to sort the queues by
the next column. With --json, or if stdout is not a terminal, it is printed once.
Rates can be up to 10 seconds old, and so can the counts of more than 1,000 queues.

Examples:
  courant top
  courant top --sort oldest
  courant top --json
";

/// Monitor message rates, backlog and stuck queues
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Top {
    /// Column to sort the queues by
    #[arg(long, value_enum, default_value = "ready")]
    sort: Sort,

    /// Refresh every SECONDS
    #[arg(long = "interval", alias = "every", value_name = "SECONDS", default_value = "2")]
    #[arg(value_parser = |typed: &str| parse_seconds(typed, 3600))]
    every: u64,

    /// Print the view once as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

/// A column by which queues are sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, derive_more::Display)]
#[display(rename_all = "lowercase")]
enum Sort {
    Ready,
    #[value(name = "unacked", alias = "open")]
    Open,
    #[value(name = "size", alias = "bytes")]
    Bytes,
    Oldest,
    Published,
    Delivered,
    Name,
}

impl Sort {
    /// The next one, in a circle.
    fn next(self) -> Self {
        let all = Self::value_variants();
        let at = all.iter().position(|sort| *sort == self).unwrap_or(0);
        all.get(at + 1).copied().unwrap_or(Self::Ready)
    }
}

/// The broker's response, and the context for displaying it.
#[derive(Debug, Default)]
struct View {
    overview: Overview,
    suggestions: Suggestions,
    missing_shards: Vec<u16>,
}

impl View {
    fn json(&self) -> String {
        let items: Vec<_> = fields::overview(&self.overview).into_iter().map(Item::from).collect();
        let starting_with = |key: &str| -> Value {
            let items =
                items.iter().filter(|it| it.fields().next().is_some_and(|it| it.key == key));
            items.map(value).collect()
        };
        let mut object = items.first().map_or_default(value);
        object["problems"] = json!(self.overview.problems);
        object["stuck"] = starting_with("stuck");
        object["queues_shown"] = starting_with("queue");
        if !self.missing_shards.is_empty() {
            object["missing_shards"] = json!(self.missing_shards);
        }
        format!("{object}\n")
    }

    /// Formats the overview for display.
    fn text(&self, sort: Sort, now: Duration, width: Option<usize>) -> String {
        let Overview { problems, stuck, top: queues, .. } = &self.overview;
        let mut text = head(&self.overview, now);
        for problem in problems {
            let _ = writeln!(text, "! {}", one_line(problem));
        }
        if !self.missing_shards.is_empty() {
            let numbers: Vec<_> = self.missing_shards.iter().map(u16::to_string).collect();
            let _ = writeln!(text, "! missing shards: {}", numbers.join(", "));
        }
        if !stuck.is_empty() {
            text.push_str("\nStuck queues\n");
        }
        for Stuck { queue, sentence, command } in stuck {
            let _ = writeln!(text, "  {}: {}", one_line(queue), one_line(sentence));
            if !command.is_empty() {
                let _ = writeln!(text, "      {}", self.suggestions.command(command));
            }
        }
        if queues.is_empty() {
            let command = self.suggestions.command("courant declare queue NAME");
            text.push_str("\nNo queues to show.\n");
            let _ = writeln!(text, "To create one, run: {command}");
            return text;
        }
        text.push('\n');
        let columns = [
            ("Queue", Sort::Name),
            ("Ready", Sort::Ready),
            ("Unacked", Sort::Open),
            ("Size", Sort::Bytes),
            ("Oldest", Sort::Oldest),
            ("Published/s", Sort::Published),
            ("Delivered/s", Sort::Delivered),
        ];
        let title = |(name, column): (&str, Sort)| {
            let align = if column == Sort::Name { Align::Left } else { Align::Right };
            (if column == sort { format!("{name}*") } else { name.to_owned() }, align)
        };
        let rows: Vec<_> = queues.iter().map(|queue| row(queue, now)).collect();
        Table::new(columns.map(title)).fitted(width).write(&mut text, &rows);
        text
    }
}

/// Formats the totals.
fn head(all: &Overview, now: Duration) -> String {
    let mut counts =
        vec![plural(all.queues, "queue", "queues"), plural(all.consumers, "consumer", "consumers")];
    counts.extend(all.connections.map(|count| plural(count, "connection", "connections")));
    let Overview { ready, delayed, open, rates: Rates { published, delivered, settled }, .. } = all;
    let mut text = format!(
        "{}, up {}\n\
         Rates:     {published:.1}/s published, {delivered:.1}/s delivered, {settled:.1}/s acked, \
         nacked or rejected\n\
         Messages:  {ready} ready, {delayed} delayed, {open} unacked, {}, {}\n",
        counts.join(", "),
        age(all.started, now),
        plural(all.dead_letters, "dead letter", "dead letters"),
        size(all.bytes),
    );
    if let Some(oldest) = &all.oldest {
        let since = age(oldest.since, now);
        let _ = writeln!(text, "Oldest:    {since}, in queue {}", one_line(&oldest.queue));
    }
    if let Some(disk) = &all.disk {
        let memory = all.memory.clone().unwrap_or_default();
        let _ = writeln!(text, "Disk:      {} used, {} free", size(disk.log), size(disk.free));
        let _ = writeln!(text, "Memory:    {} of {}", size(memory.used), size(memory.limit));
    }
    text
}

/// Numbers are numbers, but for names.
fn value(item: &Item) -> Value {
    let named = ["queue", "stuck", "oldest_queue", "sentence", "command"];
    let fields = item.iter().map(|(key, text)| {
        let number = text.parse::<serde_json::Number>().ok().filter(|_| !named.contains(&key));
        (key.to_owned(), number.map_or_else(|| json!(text), Value::Number))
    });
    fields.collect()
}

fn row(queue: &QueueSample, now: Duration) -> [String; 7] {
    let QueueSample { name, ready, open, bytes, rates, .. } = queue;
    let oldest = queue.oldest.map_or_default(|since| age(since, now));
    let [published, delivered] = [rates.published, rates.delivered].map(|it| format!("{it:.1}"));
    [name.clone(), ready.to_string(), open.to_string(), size(*bytes), oldest, published, delivered]
}

/// How long ago a moment was, in milliseconds since 1970.
fn age(since_ms: u64, now: Duration) -> String {
    let seconds = now.saturating_sub(Duration::from_millis(since_ms)).as_secs();
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7199 => format!("{} min", seconds / 60),
        7200..=172_799 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

impl Top {
    /// Shows the view until the user quits.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant top").await?;
        if self.json || !io::stdout().is_terminal() {
            let view = self.view(&session, self.sort, QUEUES_SHOWN).await?;
            let text = view.text(self.sort, clock::now(), terminal_width());
            return print(&if self.json { view.json() } else { text });
        }
        self.watch(&session).await
    }

    async fn view(&self, session: &Session, sort: Sort, count: usize) -> anyhow::Result<View> {
        let request = Request::Overview { sort: Some(sort.to_string()), count: Some(count) };
        let (answer, missing_shards) = session.read(request).await?;
        let suggestions = Suggestions::of(&self.endpoint);
        Ok(View { overview: *expect_answer!(Overview, answer)?, suggestions, missing_shards })
    }

    async fn watch(&self, session: &Session) -> anyhow::Result<()> {
        let mut signals = Signals::listen()?;
        let screen = Screen::open()?;
        let mut sort = self.sort;
        loop {
            let view = self.view(session, sort, screen::lines()).await?;
            let text = view.text(sort, clock::now(), terminal_width());
            screen.draw(&text, "q: quit   s: sort by the next column")?;
            let looks = Duration::from_secs(self.every).as_millis() / KEYS.as_millis();
            for _ in 0..looks {
                tokio::select! {
                    () = tokio::time::sleep(KEYS) => {}
                    () = session.ended() => return Err(session.lost()),
                    () = signals.wait() => return Ok(()),
                }
                match screen.key() {
                    Some(b'q' | b'Q' | 0x1b) => return Ok(()),
                    Some(b's' | b'S') => {
                        sort = sort.next();
                        break;
                    }
                    _ => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use courant_wire::admin::Oldest;

    use super::*;

    #[test]
    fn people_read_a_screen_and_programs_an_object() {
        let rates = Rates { published: 1.5, delivered: 0.0, settled: 0.0 };
        let (ready, open, bytes) = (7, 2, 2048);
        let stuck = Stuck {
            queue: "17".into(),
            sentence: "Nobody gets them.".into(),
            command: "courant sub queue:17".into(),
        };
        let queue = QueueSample {
            name: "17".into(),
            ready,
            open,
            bytes,
            oldest: Some(1000),
            rates,
            ..QueueSample::default()
        };
        let overview = Overview {
            started: 1000,
            queues: 1,
            ready,
            open,
            bytes,
            rates,
            oldest: Some(Oldest { queue: "17".into(), since: 1000 }),
            problems: vec!["the disk is full".into()],
            stuck: vec![stuck],
            top: vec![queue],
            ..Overview::default()
        };
        let overview = View { overview, ..View::default() };
        assert_eq!(
            overview.text(Sort::Ready, Duration::from_secs(181), None),
            "1 queue, 0 consumers, up 3 min\n\
             Rates:     1.5/s published, 0.0/s delivered, 0.0/s acked, nacked or rejected\n\
             Messages:  7 ready, 0 delayed, 2 unacked, 0 dead letters, 2.0 KiB\n\
             Oldest:    3 min, in queue 17\n\
             ! the disk is full\n\
             \n\
             Stuck queues\n  17: Nobody gets them.\n      courant sub queue:17\n\
             \n\
             Queue  Ready*  Unacked     Size  Oldest  Published/s  Delivered/s\n\
             17          7        2  2.0 KiB   3 min          1.5          0.0\n"
        );
        let object: Value = serde_json::from_str(&overview.json()).unwrap();
        assert_eq!(object["published"], 1.5);
        assert_eq!(object["oldest_queue"], "17");
        assert_eq!(object["problems"], json!(["the disk is full"]));
        assert_eq!(object["queues_shown"][0]["queue"], "17");
    }

    #[test]
    fn every_column_has_its_turn() {
        let turns = std::iter::successors(Some(Sort::Ready), |sort| Some(sort.next()));
        let turns: Vec<_> = turns.take(8).map(|sort| sort.to_string()).collect();
        let words = ["ready", "open", "bytes", "oldest", "published", "delivered", "name", "ready"];
        assert_eq!(turns, words);
    }
}
