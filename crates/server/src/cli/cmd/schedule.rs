//! `courant schedule`: publishes messages on a schedule.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::anyhow;
use clap::{Args, Subcommand};
use courant::{Calendar, Missed};
use courant_wire::Text;
use courant_wire::text::{DestinationKind, Line, request};

use crate::cli::cmd::list::Pages;
use crate::cli::cmd::{COMMON_EXIT_CODES, print_done};
use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::item::Item;
use crate::cli::moment::parse_moment;
use crate::cli::session::Session;
use crate::cli::table::{Align, Table};
use crate::quantity::parse_ms;

const HELP: &str = "\
A cron line has minute, hour, day of the month, month and weekday; with a sixth field
in front, seconds. Each due time has one run, whatever happens to the broker or its
clock; runs that it was not there for are made up for once, unless --missed says
otherwise.

Examples:
  courant schedule set report --cron '0 6 * * mon-fri' --zone Europe/Berlin \\
      --to queue:reports --body '{\"kind\":\"daily\"}'
  courant schedule set report --zone America/New_York
  courant schedule next '0 2 29 2 *'
  courant schedule ls
";

/// Publish messages when a calendar says so
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct Schedule {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    #[command(name = "ls", visible_alias = "list")]
    List(List),
    Set(Box<Set>),
    /// Publish the message of a schedule now; its next run stays as it is
    Run(Named),
    /// Let a schedule publish nothing for now
    Pause(Named),
    /// Let a schedule go on; what was due meanwhile is not made up for
    Resume(Named),
    /// Delete a schedule
    #[command(name = "rm", visible_alias = "delete")]
    Remove(Named),
    Next(Next),
}

/// List the schedules, and when each is due next
#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct List {
    /// Print each as a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

/// Make a schedule, or change what is said of one that is there
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
struct Set {
    /// Its name
    #[arg(value_parser = parse_name)]
    name: String,

    /// When it is due, as in '0 6 * * mon-fri'
    #[arg(long, value_name = "LINE")]
    cron: Option<String>,

    /// The time zone in which that is meant, as in Europe/Berlin; UTC if it was never said
    #[arg(long)]
    zone: Option<String>,

    /// Where the message goes: queue:NAME, topic:NAME or exchange:NAME
    #[arg(long, value_name = "DEST", value_parser = Destination::parse_any)]
    to: Option<Destination>,

    /// The routing key, for exchanges
    #[arg(long, allow_hyphen_values = true, requires = "to")]
    key: Option<String>,

    /// The message's body
    #[arg(long, allow_hyphen_values = true)]
    body: Option<String>,

    /// What the body is, as in application/json
    #[arg(long, value_name = "TYPE", requires = "body")]
    content_type: Option<String>,

    /// Drop each message if it has waited for this long, as in 30s or 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    ttl: Option<u64>,

    /// What becomes of runs that the broker was not there for: once for all of them, all, or
    /// skip
    #[arg(long, value_parser = Missed::ALL.map(Missed::as_str))]
    missed: Option<String>,

    /// Print a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct Named {
    /// Its name
    #[arg(value_parser = parse_name)]
    name: String,

    /// Print a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

/// Say when a cron line is due, without a broker
#[derive(Debug, Args)]
#[command(after_help = COMMON_EXIT_CODES)]
struct Next {
    /// The line, as in '0 6 * * mon-fri'
    #[arg(value_name = "LINE")]
    cron: String,

    /// The time zone in which it is meant
    #[arg(long, default_value = "UTC")]
    zone: String,

    /// The first times after this one, instead of now
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    from: Option<u64>,

    /// How many
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: u16,

    /// Print a line of JSON
    #[arg(long)]
    json: bool,
}

/// The name of a schedule, also as the broker prints it: `schedule:NAME`.
fn parse_name(typed: &str) -> Result<String, String> {
    let Some(escaped) = typed.strip_prefix("schedule:") else { return Ok(typed.to_owned()) };
    let name = Text::new(escaped.as_bytes()).name(&mut Vec::new()).map(str::to_owned);
    name.map_err(|error| error.to_string())
}

impl Schedule {
    /// Does it.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self.what {
            What::List(list) => list.run().await,
            What::Set(set) => set.run().await,
            What::Run(named) => named.ask("ran", |out, name| line(out, "RUN", name).end()).await,
            What::Pause(named) => named.set_paused(true, "paused").await,
            What::Resume(named) => named.set_paused(false, "resumed").await,
            What::Remove(named) => {
                named.ask("deleted", |out, name| line(out, "DELETE", name).end()).await
            }
            What::Next(next) => next.run(),
        }
    }
}

fn line<'o>(out: &'o mut Vec<u8>, verb: &str, name: &str) -> Line<'o> {
    Line::new(out, verb.as_bytes()).destination(DestinationKind::Schedule, name.as_bytes())
}

impl List {
    async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant schedule").await?;
        let mut pages = Pages::of("schedules", None);
        let titles = ["schedule", "due", "zone", "next", "ran", "to", "owner", "about"];
        let mut table = Table::new(titles.map(|title| (title, Align::Left)));
        let mut text = String::new();
        while let Some(items) = pages.next(&session).await? {
            if self.json {
                text.extend(items.iter().map(|item| format!("{}\n", item.json())));
            } else if !items.is_empty() {
                table.write(&mut text, &items.iter().map(row).collect::<Vec<_>>());
            }
        }
        print(if text.is_empty() && !self.json { "no schedules\n" } else { &text })
    }
}

fn row(item: &Item) -> [String; 8] {
    let said = |key| item.shown(key).unwrap_or_default();
    let next = if item.get("paused").is_some() { "paused".to_owned() } else { said("next") };
    let about = item.get("problem").map_or_else(|| said("about"), |why| format!("waits: {why}"));
    let [name, cron, zone, ran, to, owner] =
        ["schedule", "cron", "zone", "ran", "to", "owner"].map(said);
    [name, cron, zone, next, ran, to, owner, about]
}

impl Set {
    async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant schedule").await?;
        let to = self.to.as_ref().map(Destination::to_string);
        let texts = [
            ("cron", &self.cron),
            ("zone", &self.zone),
            ("to", &to),
            ("key", &self.key),
            ("missed", &self.missed),
            ("content_type", &self.content_type),
            ("body", &self.body),
        ];
        session
            .ask(|out| {
                let mut line = line(out, "DECLARE", &self.name);
                for (key, value) in texts {
                    line = value.iter().fold(line, |line, it| line.text(key, it.as_bytes()));
                }
                self.ttl.into_iter().fold(line, |line, ms| line.number("ttl", ms)).end();
            })
            .await?;
        let mut pages = Pages::of("schedules", None);
        let mut next = None;
        while let Some(items) = pages.next(&session).await? {
            let found = items.iter().find(|item| item.get("schedule") == Some(&self.name));
            if let Some(item) = found {
                next = item.shown("next");
                break;
            }
        }
        let mut words = vec![("scheduled", self.name.as_str())];
        words.extend(next.as_deref().map(|next| ("next", next)));
        print_done(self.json, &words)
    }
}

impl Named {
    async fn ask(self, done: &str, write: impl FnOnce(&mut Vec<u8>, &str)) -> anyhow::Result<()> {
        let name = &self.name;
        Session::once(&self.endpoint, "courant schedule", |out| write(out, name)).await?;
        print_done(self.json, &[(done, name)])
    }

    async fn set_paused(self, is_paused: bool, done: &str) -> anyhow::Result<()> {
        let write = |out: &mut Vec<u8>, name: &str| {
            let line = request::declare_line(out, DestinationKind::Schedule, name.as_bytes());
            line.yes_no("paused", is_paused).end();
        };
        self.ask(done, write).await
    }
}

impl Next {
    fn run(self) -> anyhow::Result<()> {
        let calendar = Calendar::new(&self.cron, &self.zone).map_err(|why| anyhow!(why))?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let from_ms = self.from.unwrap_or(u64::try_from(now.as_millis())?);
        let times = calendar.upcoming(from_ms, self.count.into());
        if self.json {
            let local: Vec<_> = times.iter().map(|ms| calendar.local(*ms)).collect();
            let object = serde_json::json!({
                "about": calendar.describe(), "next": times, "local": local,
            });
            return print(&format!("{object}\n"));
        }
        let mut text = format!("{}\n", calendar.describe());
        text.extend(times.iter().map(|ms| format!("{}\n", calendar.local(*ms))));
        print(&text)
    }
}
