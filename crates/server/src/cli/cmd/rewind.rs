//! `courant rewind` and `courant fork`: redeliver retained messages.

use clap::Args;
use courant_wire::admin::Request;
use courant_wire::text::DestinationKind;

use crate::cli::cmd::move_messages::parse_id;
use crate::cli::cmd::{print_done, usage};
use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::folder_report::{plural, print, warn};
use crate::cli::moment::{moment_text, parse_past};
use crate::cli::session::Session;

const HELP: &str = "\
The queue's retain and retain-bytes settings control which acknowledged messages
are kept. By default, none are.

Replayed messages are subject to the queue's message-ttl, and to its limits if
overflow is drop-oldest. The command prints a warning for such a queue.

Examples:
  courant set orders retain=7d
  courant rewind orders --to 14:05 --dry-run
  courant rewind orders --to 14:05
  courant rewind topic:events --subscriber audit --to '2026-12-20 14:05'
  courant fork orders orders-test --from 2h
";

/// Redeliver the acknowledged messages that a queue has retained
#[derive(Debug, Args)]
#[command(after_help = HELP)]
#[command(group = clap::ArgGroup::new("start").required(true))]
pub(crate) struct Rewind {
    #[command(flatten)]
    pub(super) of: Of,

    /// Start at this time, such as 14:05, '2026-12-20 14:05', or 10m for 10 minutes ago
    #[arg(long, value_name = "TIME", value_parser = parse_past, group = "start")]
    to: Option<u64>,

    /// Start at this message
    #[arg(long, value_name = "MSG_ID", value_parser = parse_id, group = "start")]
    to_message: Option<String>,

    /// Start at the oldest retained message
    #[arg(long, group = "start")]
    all: bool,

    /// Print the number of messages that would be redelivered, and change nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    common: CommonFlags,
}

/// Copy a queue's messages, including retained ones, into a new queue
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Fork {
    #[command(flatten)]
    pub(super) of: Of,

    /// Name of the new queue
    #[arg(value_name = "NEW", value_parser = Destination::parse_queue)]
    new: Destination,

    /// Copy only the messages published at or after this time
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    from: Option<u64>,

    /// Copy only this message and later ones
    #[arg(long, value_name = "MSG_ID", value_parser = parse_id, conflicts_with = "from")]
    from_message: Option<String>,

    #[command(flatten)]
    common: CommonFlags,
}

/// The queue or subscriber to replay.
#[derive(Debug, Args)]
pub(super) struct Of {
    /// Queue name, or topic:NAME with --subscriber
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    of: Destination,

    /// Name of a durable subscriber of the topic
    #[arg(long, value_name = "NAME")]
    subscriber: Option<String>,
}

impl Of {
    /// Checks the combinations of arguments that the parser cannot check.
    pub(super) fn check(&self, command: &str) -> Result<(), clap::Error> {
        match (self.of.kind, &self.subscriber) {
            (DestinationKind::Queue, None) | (DestinationKind::Topic, Some(_)) => Ok(()),
            _ => Err(usage(
                command,
                "specify either a queue, or topic:NAME together with --subscriber",
            )),
        }
    }

    /// Warns if the queue's settings can discard replayed messages. A fork has the same settings.
    async fn warn_of_losses(&self, session: &Session) {
        let queue = match &self.subscriber {
            Some(subscriber) => courant::subscriber_queue(&self.of.name, subscriber),
            None => self.of.name.clone(),
        };
        // Replaying does not need the inspect permission, and reports other errors itself.
        let Ok(item) = session.show(DestinationKind::Queue, &queue).await else { return };
        let item = item.effective(false);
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
    /// Rewinds the queue, and prints the number of messages to be redelivered.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant rewind").await?;
        self.of.warn_of_losses(&session).await;
        let (target, subscriber) = (self.of.of.target(), self.of.subscriber.clone());
        let (since, message, dry_run) = (self.to, self.to_message, self.dry_run);
        let request = Request::Rewind { target, subscriber, since, message, dry_run };
        let count = session.count(request).await?;
        let (name, to) = (self.of.name(), self.to.map(moment_text));
        if !self.common.json {
            let messages = plural(count, "message", "messages");
            let since = to.map_or_default(|to| format!(" published since {to}"));
            let verb = if self.dry_run { "would redeliver" } else { "redelivering" };
            return print(&format!("{verb} {messages}{since} from {name}\n"));
        }
        let messages = count.to_string();
        let mut words = vec![(if dry_run { "would_rewind" } else { "rewound" }, name.as_str())];
        words.extend(to.as_deref().map(|to| ("to", to)));
        words.push(("messages", &messages));
        print_done(self.common.json, &words)
    }
}

impl Fork {
    /// Creates the queue, and prints the number of its messages.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant fork").await?;
        self.of.warn_of_losses(&session).await;
        let (target, subscriber) = (self.of.of.target(), self.of.subscriber.clone());
        let (name, since, message) = (self.new.name.clone(), self.from, self.from_message);
        let count =
            session.count(Request::Fork { target, subscriber, name, since, message }).await?;
        let (name, new) = (self.of.name(), self.new.to_string());
        if !self.common.json {
            let messages = plural(count, "message", "messages");
            return print(&format!("forked {name} into {new} with {messages}\n"));
        }
        let messages = count.to_string();
        print_done(self.common.json, &[("forked", &name), ("into", &new), ("messages", &messages)])
    }
}
