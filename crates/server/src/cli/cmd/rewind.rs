//! `courant rewind` and `courant fork`: redeliver retained messages.

use clap::Args;
use courant_wire::text::{DestinationKind, Line};

use crate::cli::cmd::move_messages::parse_id;
use crate::cli::cmd::{COMMON_EXIT_CODES, print_done};
use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::warn;
use crate::cli::moment::{moment_text, parse_past};
use crate::cli::session::{Answer, Session};

const HELP: &str = "\
A queue keeps acknowledged messages for as long as its policy retain says, and as many
bytes of them as retain-bytes says; without either it keeps none.

Replayed messages are subject to the queue's message-ttl, and to its limits if overflow is
drop-oldest. The command prints a warning before it acts on such a queue.

Examples:
  courant set queue:orders retain=7d
  courant rewind queue:orders --to 14:05
  courant rewind topic:events --subscriber audit --to '2026-12-20 14:05'
  courant fork queue:orders queue:orders-test --from 2h
";

/// Deliver acknowledged messages of a queue again
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
#[command(group = clap::ArgGroup::new("start").required(true))]
pub(crate) struct Rewind {
    #[command(flatten)]
    of: Of,

    /// From the first message published at this time or later: 14:05, 2026-12-20 14:05, or
    /// how long ago, as in 10m
    #[arg(long, value_name = "TIME", value_parser = parse_past, group = "start")]
    to: Option<u64>,

    /// From this message on
    #[arg(long, value_name = "MSG_ID", value_parser = parse_id, group = "start")]
    to_message: Option<String>,

    /// All that the queue keeps
    #[arg(long, group = "start")]
    all: bool,

    /// Print a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

/// Make a new queue with the messages of another one, acknowledged ones included
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct Fork {
    #[command(flatten)]
    of: Of,

    /// The queue to make, as in queue:NAME
    #[arg(value_name = "NEW", value_parser = Destination::parse_queue)]
    new: Destination,

    /// Only messages published at this time or later; without it all of them
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    from: Option<u64>,

    /// Only this message and later ones
    #[arg(long, value_name = "MSG_ID", value_parser = parse_id, conflicts_with = "from")]
    from_message: Option<String>,

    /// Print a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

/// Whose messages.
#[derive(Debug, Args)]
struct Of {
    /// queue:NAME, or topic:NAME with --subscriber
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    of: Destination,

    /// The durable subscriber of a topic
    #[arg(long, value_name = "NAME")]
    subscriber: Option<String>,
}

/// From where on.
#[derive(Clone, Copy)]
struct Start<'a> {
    since_ms: Option<u64>,
    message: Option<&'a str>,
}

impl Of {
    fn check(&self, command: &str) -> Result<(), clap::Error> {
        match (self.of.kind, &self.subscriber) {
            (DestinationKind::Queue, None) | (DestinationKind::Topic, Some(_)) => Ok(()),
            _ => Err(crate::cli::cmd::usage(
                command,
                "write queue:NAME, or topic:NAME with the --subscriber whose messages are meant",
            )),
        }
    }

    async fn ask(
        &self,
        endpoint: &Endpoint,
        (verb, new): (&str, Option<&Destination>),
        Start { since_ms, message }: Start<'_>,
    ) -> anyhow::Result<String> {
        let client_id = format!("courant {}", verb.to_lowercase());
        let session = Session::open(endpoint, &client_id).await?;
        self.warn_of_losses(&session).await;
        let answer = session.ask(|out| {
            let (kind, name) = (self.of.kind, self.of.name.as_bytes());
            let mut line = Line::new(out, verb.as_bytes()).destination(kind, name);
            if let Some(new) = new {
                line = line.destination(new.kind, new.name.as_bytes());
            }
            if let Some(subscriber) = &self.subscriber {
                line = line.text("name", subscriber.as_bytes());
            }
            line = since_ms.into_iter().fold(line, |line, ms| line.number("since", ms));
            line = message.into_iter().fold(line, |line, id| line.token("msg_id", id.as_bytes()));
            line.end();
        });
        Ok(answer.await?.item.get("messages").unwrap_or("0").to_owned())
    }

    /// Warns if the queue's settings can discard replayed messages. A fork has the same settings.
    async fn warn_of_losses(&self, session: &Session) {
        let queue = match &self.subscriber {
            Some(subscriber) => format!("{}/{subscriber}", self.of.name),
            None => self.of.name.clone(),
        };
        let stats = session.ask(|out| {
            Line::new(out, b"STATS").destination(DestinationKind::Queue, queue.as_bytes()).end();
        });
        // Replaying does not need the inspect permission, and reports other errors itself.
        let Ok(Answer { item, .. }) = stats.await else { return };
        if let Some(ttl) = item.shown("message_ttl") {
            warn(&format!(
                "queue {queue} has a message_ttl of {ttl}. Replayed messages that are older than \
                 that expire immediately"
            ));
        }
        let limits = ["max_length", "max_bytes"].into_iter();
        let limits: Vec<_> =
            limits.filter_map(|key| Some(format!("{key} {}", item.shown(key)?))).collect();
        if item.get("overflow") == Some("drop-oldest") && !limits.is_empty() {
            warn(&format!(
                "queue {queue} has {} with overflow drop-oldest. If the queue fills up, replayed \
                 messages are dropped first",
                limits.join(" and ")
            ));
        }
    }

    fn name(&self) -> String {
        match &self.subscriber {
            Some(subscriber) => format!("{} subscriber {subscriber}", self.of),
            None => self.of.to_string(),
        }
    }
}

impl Rewind {
    /// What can only be wrong together.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        self.of.check("rewind")
    }

    /// Does it, and says how many messages come again.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let start = Start { since_ms: self.to, message: self.to_message.as_deref() };
        let messages = self.of.ask(&self.endpoint, ("REWIND", None), start).await?;
        let (name, to) = (self.of.name(), self.to.map(moment_text));
        let mut words = vec![("rewound", name.as_str())];
        words.extend(to.as_deref().map(|to| ("to", to)));
        words.push(("messages", &messages));
        print_done(self.json, &words)
    }
}

impl Fork {
    /// What can only be wrong together.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        self.of.check("fork")
    }

    /// Makes the queue, and says how many messages it has.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let start = Start { since_ms: self.from, message: self.from_message.as_deref() };
        let messages = self.of.ask(&self.endpoint, ("FORK", Some(&self.new)), start).await?;
        let (name, new) = (self.of.name(), self.new.to_string());
        print_done(self.json, &[("forked", &name), ("into", &new), ("messages", &messages)])
    }
}
