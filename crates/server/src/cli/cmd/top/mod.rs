//! `courant top`: a full-screen view of the broker that refreshes periodically.

mod screen;

use std::fmt::Write as _;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Args, ValueEnum};
use courant::convert::fields;
use courant_client::RequestError;
use courant_wire::admin::{Answer, Request};
use serde_json::{Value, json};

use crate::cli::cmd::COMMON_EXIT_CODES;
use crate::cli::cmd::top::screen::Screen;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{print, size};
use crate::cli::item::Item;
use crate::cli::session::Session;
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
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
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
    fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Open => "open",
            Self::Bytes => "bytes",
            Self::Oldest => "oldest",
            Self::Published => "published",
            Self::Delivered => "delivered",
            Self::Name => "name",
        }
    }

    /// The next one, in a circle.
    fn next(self) -> Self {
        let all = Self::value_variants();
        let at = all.iter().position(|sort| *sort == self).unwrap_or(0);
        all.get(at + 1).copied().unwrap_or(Self::Ready)
    }
}

/// The broker's response.
#[derive(Debug, Default)]
struct Overview {
    sums: Item,
    problems: Vec<Item>,
    stuck: Vec<Item>,
    queues: Vec<Item>,
    suggestions: Suggestions,
    missing_shards: Vec<u16>,
}

impl Overview {
    async fn ask(
        session: &Session,
        endpoint: &Endpoint,
        sort: Sort,
        count: usize,
    ) -> anyhow::Result<Self> {
        let request =
            Request::Overview { sort: Some(sort.as_str().to_owned()), count: Some(count) };
        let (Answer::Overview(overview), missing_shards) = session.read(request).await? else {
            return Err(RequestError::UnexpectedAnswer.into());
        };
        let suggestions = Suggestions::of(endpoint);
        Ok(Self {
            suggestions,
            missing_shards,
            ..Self::of(fields::overview(&overview).into_iter().map(Item::from).collect())
        })
    }

    fn of(items: Vec<Item>) -> Self {
        let mut overview = Self::default();
        for item in items {
            let kind = item.iter().next().map(|(key, _)| key.to_owned()).unwrap_or_default();
            match kind.as_str() {
                "problem" => overview.problems.push(item),
                "stuck" => overview.stuck.push(item),
                "queue" => overview.queues.push(item),
                _ => overview.sums = item,
            }
        }
        overview
    }

    fn json(&self) -> String {
        let all = |items: &[Item]| items.iter().map(value).collect::<Vec<_>>();
        let problems: Vec<_> = self.problems.iter().map(|item| item.get("problem")).collect();
        let mut object = value(&self.sums);
        object["problems"] = json!(problems);
        object["stuck"] = json!(all(&self.stuck));
        object["queues_shown"] = json!(all(&self.queues));
        if !self.missing_shards.is_empty() {
            object["missing_shards"] = json!(self.missing_shards);
        }
        format!("{object}\n")
    }

    /// Formats the overview for display.
    fn text(&self, sort: Sort, now: Duration, width: Option<usize>) -> String {
        let mut text = self.head(now);
        for problem in &self.problems {
            let _ = writeln!(text, "! {}", one_line(problem.get("problem").unwrap_or_default()));
        }
        if !self.missing_shards.is_empty() {
            let numbers: Vec<_> = self.missing_shards.iter().map(u16::to_string).collect();
            let _ = writeln!(text, "! missing shards: {}", numbers.join(", "));
        }
        if !self.stuck.is_empty() {
            text.push_str("\nStuck queues\n");
        }
        for stuck in &self.stuck {
            let said = |key| one_line(stuck.get(key).unwrap_or_default());
            let _ = writeln!(text, "  {}: {}", said("stuck"), said("sentence"));
            if let Some(command) = stuck.get("command") {
                let _ = writeln!(text, "      {}", self.suggestions.command(command));
            }
        }
        if self.queues.is_empty() {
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
        let rows: Vec<_> = self.queues.iter().map(|queue| row(queue, now)).collect();
        Table::new(columns.map(title)).fitted(width).write(&mut text, &rows);
        text
    }

    fn head(&self, now: Duration) -> String {
        let sums = &self.sums;
        let said = |key| sums.get(key).unwrap_or("0");
        let mut counts =
            vec![plural(said("queues"), "queue"), plural(said("subscriptions"), "consumer")];
        counts.extend(sums.get("connections").map(|count| plural(count, "connection")));
        let mut text = counts.join(", ");
        let _ = writeln!(text, ", up {}", age(sums.get("since"), now));
        let _ = writeln!(
            text,
            "Rates:     {}/s published, {}/s delivered, {}/s acked, nacked or rejected",
            said("published"),
            said("delivered"),
            said("settled")
        );
        let _ = writeln!(
            text,
            "Messages:  {} ready, {} delayed, {} unacked, {}, {}",
            said("ready"),
            said("delayed"),
            said("open"),
            plural(said("dead_letters"), "dead letter"),
            bytes(sums, "bytes"),
        );
        if let Some(queue) = sums.get("oldest_queue") {
            let since = age(sums.get("oldest"), now);
            let _ = writeln!(text, "Oldest:    {since}, in queue {}", one_line(queue));
        }
        if sums.get("log_bytes").is_some() {
            let _ = writeln!(
                text,
                "Disk:      {} used, {} free\nMemory:    {} of {}",
                bytes(sums, "log_bytes"),
                bytes(sums, "free_bytes"),
                bytes(sums, "memory_bytes"),
                bytes(sums, "memory_max_bytes"),
            );
        }
        text
    }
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

fn row(queue: &Item, now: Duration) -> [String; 7] {
    let said = |key| queue.get(key).unwrap_or_default().to_owned();
    let oldest =
        if queue.get("oldest").is_some() { age(queue.get("oldest"), now) } else { said("") };
    let (published, delivered) = (said("published"), said("delivered"));
    [
        said("queue"),
        said("ready"),
        said("open"),
        bytes(queue, "bytes"),
        oldest,
        published,
        delivered,
    ]
}

fn bytes(item: &Item, key: &str) -> String {
    size(item.get(key).and_then(|bytes| bytes.parse().ok()).unwrap_or(0))
}

/// How long ago a moment was, in milliseconds since 1970.
fn age(since_ms: Option<&str>, now: Duration) -> String {
    let since = since_ms.and_then(|ms| ms.parse().ok()).map_or(now, Duration::from_millis);
    let seconds = now.saturating_sub(since).as_secs();
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7199 => format!("{} min", seconds / 60),
        7200..=172_799 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// A number with its noun.
fn plural(count: &str, noun: &str) -> String {
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

impl Top {
    /// Shows the view until the user quits.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant top").await?;
        if self.json || !io::stdout().is_terminal() {
            let overview = Overview::ask(&session, &self.endpoint, self.sort, QUEUES_SHOWN).await?;
            let text = overview.text(self.sort, clock::now(), terminal_width());
            return print(&if self.json { overview.json() } else { text });
        }
        self.watch(&session).await
    }

    async fn watch(&self, session: &Session) -> anyhow::Result<()> {
        let mut signals = Signals::listen()?;
        let screen = Screen::open()?;
        let mut sort = self.sort;
        loop {
            let overview = Overview::ask(session, &self.endpoint, sort, screen::lines()).await?;
            let text = overview.text(sort, clock::now(), terminal_width());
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
    use courant_wire::Limits;
    use courant_wire::text::{DecodedReply, Reply, decode_reply};

    use super::*;

    fn item(fields: &str) -> Item {
        match decode_reply(format!("OK {fields}\n").as_bytes(), &Limits::DEFAULT) {
            DecodedReply::Reply { reply: Reply::Ok { fields }, .. } => Item::of(fields),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn people_read_a_screen_and_programs_an_object() {
        let overview = Overview::of(vec![
            item(
                "since:1000 queues:1 ready:7 delayed:0 open:2 bytes:2048 subscriptions:0 \
                  dead_letters:0 published:1.5 delivered:0.0 settled:0.0 oldest:1000 \
                  oldest_queue:17",
            ),
            item("problem:the%20disk%20is%20full"),
            item("stuck:17 sentence:Nobody%20gets%20them. command:courant%20sub%20queue:17"),
            item(
                "queue:17 ready:7 open:2 bytes:2048 subscriptions:0 published:1.5 \
                  delivered:0.0 settled:0.0 oldest:1000",
            ),
        ]);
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
        let turns: Vec<_> = turns.take(8).map(Sort::as_str).collect();
        let words = ["ready", "open", "bytes", "oldest", "published", "delivered", "name", "ready"];
        assert_eq!(turns, words);
    }
}
