//! `courant schedule`: publishes messages on a schedule.

use anyhow::anyhow;
use clap::{Args, Subcommand};
use courant::{Calendar, Missed};
use courant_wire::admin::{Collection, NewSchedule, Request};
use courant_wire::envelope::Envelope;
use courant_wire::text::{DestinationKind, Line};

use crate::cli::cmd::access::owned::{schedules, ttl_for_transfer};
use crate::cli::cmd::list::Pages;
use crate::cli::cmd::print_done;
use crate::cli::cmd::push::with_owner;
use crate::cli::destination::{self, Destination};
use crate::cli::endpoint::{CommonFlags, ListFlags};
use crate::cli::folder_report::{print, print_either};
use crate::cli::item::Item;
use crate::cli::moment::parse_moment;
use crate::cli::session::Session;
use crate::cli::table::{Align, Table, terminal_width};
use crate::clock;
use crate::quantity::parse_ms;

const HELP: &str = "\
A cron expression has five fields: minute, hour, day of the month, month and day of
the week. An optional sixth field at the start specifies seconds. Each scheduled
time runs only once, even if the broker crashes or its clock is set back by up
to three hours. By default, the broker runs a schedule once for all the times that
it missed while it was down.

Examples:
  courant schedule set report --cron '0 6 * * mon-fri' --timezone Europe/Berlin \\
      --to reports --body '{\"type\":\"daily\"}'
  courant schedule set report --timezone America/New_York
  courant schedule next '0 2 29 2 *'
  courant schedule ls
";

/// Publish messages on a schedule
#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum Schedule {
    /// List the schedules and their next runs
    #[command(name = "ls", visible_alias = "list")]
    List(ListFlags),
    Set(Box<Set>),
    /// Publish a schedule's message now. This does not affect its next run
    Run(Named),
    /// Pause a schedule
    Pause(Named),
    /// Resume a schedule. Runs that were due while it was paused are skipped
    Resume(Named),
    /// Delete a schedule
    #[command(name = "rm", visible_alias = "delete")]
    Remove(Named),
    Next(Next),
}

/// Create a schedule, or change the specified options of an existing one
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Set {
    /// Schedule name
    #[arg(value_parser = parse_name)]
    name: String,

    /// Cron expression, such as '0 6 * * mon-fri'
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,

    /// Time zone of the expression, such as Europe/Berlin. A new schedule defaults to UTC
    #[arg(long = "timezone", alias = "zone")]
    zone: Option<String>,

    /// Queue name, topic:NAME or exchange:NAME to publish to
    #[arg(long, value_name = "DEST", value_parser = Destination::parse_any)]
    to: Option<Destination>,

    /// Routing key, for an exchange
    #[arg(long, visible_alias = "routing-key", allow_hyphen_values = true, requires = "to")]
    key: Option<String>,

    /// Message body
    #[arg(long, allow_hyphen_values = true)]
    body: Option<String>,

    /// MIME type of the body, such as application/json
    #[arg(long, value_name = "TYPE", requires = "body")]
    content_type: Option<String>,

    /// Expire each message after this long in a queue, such as 30s or 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    ttl: Option<u64>,

    /// How to handle the runs that were due while the broker was down
    #[arg(long, value_parser = Missed::ALL.map(Missed::as_str))]
    missed: Option<String>,

    /// Local user whose permissions apply, instead of yours. This requires the role admin
    #[arg(long, value_name = "USER")]
    owner: Option<String>,

    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// Schedule name
    #[arg(value_parser = parse_name)]
    name: String,

    #[command(flatten)]
    common: CommonFlags,
}

/// Show the next run times of a cron expression. This needs no broker
#[derive(Debug, Args)]
pub(crate) struct Next {
    /// Cron expression, such as '0 6 * * mon-fri'
    #[arg(value_name = "EXPRESSION")]
    cron: String,

    /// Time zone of the expression
    #[arg(long = "timezone", alias = "zone", default_value = "UTC")]
    zone: String,

    /// Start after this time instead of now
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    from: Option<u64>,

    /// Number of run times to show
    #[arg(short = 'n', long, default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: u16,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The name of a schedule, also as the broker prints it: `schedule:NAME`.
fn parse_name(typed: &str) -> Result<String, String> {
    let Some(escaped) = typed.strip_prefix("schedule:") else { return Ok(typed.to_owned()) };
    destination::parse_name(escaped)
}

impl Schedule {
    /// Runs the subcommand.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::List(flags) => list(flags).await,
            Self::Set(set) => set.run().await,
            Self::Run(named) => named.ask("RUN", None, "ran").await,
            Self::Pause(named) => named.ask("DECLARE", Some(true), "paused").await,
            Self::Resume(named) => named.ask("DECLARE", Some(false), "resumed").await,
            Self::Remove(named) => named.ask("DELETE", None, "deleted").await,
            Self::Next(next) => next.run(),
        }
    }
}

async fn list(ListFlags { json, endpoint }: ListFlags) -> anyhow::Result<()> {
    let session = Session::open(&endpoint, "courant schedule").await?;
    let mut pages = Pages::of(Collection::Schedules, None);
    let titles =
        ["Schedule", "Cron", "Time zone", "Next run", "Last run", "To", "Owner", "Description"];
    let mut table = Table::new(titles.map(|title| (title, Align::Left))).fitted(terminal_width());
    let mut text = String::new();
    while let Some(items) = pages.next(&session).await? {
        if json {
            text.extend(items.iter().map(|item| format!("{}\n", item.json())));
        } else if !items.is_empty() {
            table.write(&mut text, &items.iter().map(row).collect::<Vec<_>>());
        }
    }
    text.push_str(&table.footer());
    print(if text.is_empty() && !json { "no schedules\n" } else { &text })
}

fn row(item: &Item) -> [String; 8] {
    let said = |key| item.shown(key).unwrap_or_default();
    let next = if item.get("paused").is_some() { "paused".to_owned() } else { said("next") };
    let about = item.get("problem").map_or_else(|| said("about"), |why| format!("blocked: {why}"));
    let [name, cron, zone, ran, to, owner] =
        ["schedule", "cron", "zone", "ran", "to", "owner"].map(said);
    [name, cron, zone, next, ran, to, owner, about]
}

impl Set {
    async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant schedule").await?;
        let Self { cron, zone, missed, content_type, ttl: mut ttl_ms, .. } = self;
        if self.owner.is_some() && self.to.is_none() && ttl_ms.is_none() {
            let all = schedules(&session).await?;
            ttl_ms = all.iter().find(|it| it.name == self.name).map(ttl_for_transfer);
        }
        let message = self.body.map(|it| Envelope {
            payload: it.into(),
            content_type,
            ..Envelope::default()
        });
        let (to, key) = (self.to.as_ref().map(Destination::target), self.key.unwrap_or_default());
        let name = self.name.clone();
        let new = NewSchedule { name, cron, zone, missed, paused: None, to, key, ttl_ms, message };
        session.admin(with_owner(self.owner, Request::SetSchedule(new.into()))).await?;
        let mut pages = Pages::of(Collection::Schedules, None);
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
        print_done(self.common.json, &words)
    }
}

impl Named {
    async fn ask(self, verb: &str, paused: Option<bool>, done: &str) -> anyhow::Result<()> {
        let write = |out: &mut Vec<u8>| {
            let line = Line::new(out, verb.as_bytes());
            let line = line.destination(DestinationKind::Schedule, self.name.as_bytes());
            paused.into_iter().fold(line, |line, paused| line.yes_no("paused", paused)).end();
        };
        Session::once(&self.common.endpoint, "courant schedule", write).await?;
        print_done(self.common.json, &[(done, &self.name)])
    }
}

impl Next {
    fn run(self) -> anyhow::Result<()> {
        let calendar = Calendar::new(&self.cron, &self.zone).map_err(|why| anyhow!(why))?;
        let from_ms = self.from.unwrap_or_else(clock::now_ms);
        let times = calendar.upcoming(from_ms, self.count.into());
        let local: Vec<_> = times.iter().map(|ms| calendar.local(*ms)).collect();
        let json = serde_json::json!({"about": calendar.describe(), "next": times, "local": local});
        let mut text = format!("{}\n", calendar.describe());
        text.extend(local.iter().map(|time| format!("{time}\n")));
        print_either(self.json, &json, &text)
    }
}
