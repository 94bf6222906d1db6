//! `courant delete`: deletes queues, exchanges, topics and durable subscribers.

use clap::Args;
use courant::queue_role::{dead_letter_queue, results_queue, subscriber_queue};
use courant_wire::text::{DestinationKind, request};

use crate::cli::cmd::print_done;
use crate::cli::destination::{DEST_HELP, Destination, parse_name};
use crate::cli::endpoint::CommonFlags;
use crate::cli::folder_report::{plural, warn};
use crate::cli::session::Session;
use crate::shell;

const HELP: &str = "\
Deleting a queue also deletes its messages and cancels its consumers.

Examples:
  courant delete orders --if-empty
  courant delete exchange:logs --if-unused
  courant delete subscriber events billing
  courant delete topic:events --subscriber billing    # equivalent
";

/// Delete a queue, exchange, topic or durable subscriber
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Delete {
    #[arg(help = DEST_HELP)]
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    destination: Destination,

    /// Delete only this durable subscriber of the topic, and its messages
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    subscriber: Option<String>,

    /// Delete the queue only if it has no messages
    #[arg(long)]
    if_empty: bool,

    /// Delete only if the queue has no consumers, or the exchange has no bindings
    #[arg(long)]
    if_unused: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl Delete {
    /// Checks the combinations of arguments that the parser cannot check.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        let Destination { kind, .. } = self.destination;
        let sentence = if self.subscriber.is_some() && kind != DestinationKind::Topic {
            "--subscriber applies only to topics: courant delete topic:NAME --subscriber NAME"
        } else if self.if_empty && kind != DestinationKind::Queue && self.subscriber.is_none() {
            "--if-empty applies only to queues. For a topic or exchange, use --if-unused"
        } else {
            return Ok(());
        };
        Err(crate::cli::cmd::usage("delete", sentence))
    }

    /// Deletes the object.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant delete").await?;
        session.ask(|out| self.write(out)).await?;
        self.warn_about_remains(&session).await;
        let deleted = self.destination.to_string();
        let mut words = vec![("deleted", deleted.as_str())];
        words.extend(self.subscriber.as_deref().map(|name| ("subscriber", name)));
        print_done(self.common.json, &words)
    }

    /// Names the dead letters and the results that outlive a deleted queue.
    async fn warn_about_remains(&self, session: &Session) {
        let (name, kind) = (&self.destination.name, DestinationKind::Queue);
        let owner = match &self.subscriber {
            Some(subscriber) => subscriber_queue(name, subscriber),
            None if self.destination.kind == kind => name.clone(),
            None => return,
        };
        for name in [dead_letter_queue(&owner), results_queue(&owner)] {
            let Some(queue) = session.visible(kind, &name).await else { continue };
            let count = queue.get("ready").and_then(|it| it.parse::<u64>().ok()).unwrap_or(0);
            let queue = shell::word(&Destination { kind, name });
            let messages = plural(count, "message", "messages");
            warn(&format!(
                "{queue} was kept, with {messages}. Delete it once you no longer need it"
            ));
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let Destination { kind, name } = &self.destination;
        let mut line = request::delete_line(out, *kind, name.as_bytes());
        if let Some(name) = &self.subscriber {
            line = line.text("name", name.as_bytes());
        }
        for (key, is_set) in [("if_empty", self.if_empty), ("if_unused", self.if_unused)] {
            if is_set {
                line = line.yes_no(key, true);
            }
        }
        line.end();
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::cmd::{Cli, Command};

    fn command(words: &str) -> Result<String, i32> {
        let words = ["courant", "delete"].into_iter().chain(words.split(' '));
        let cli = Cli::try_parse_from(words).map_err(|error| error.exit_code())?;
        let Command::Delete(delete) = cli.command else {
            panic!("no delete");
        };
        delete.check().map_err(|error| error.exit_code())?;
        let mut out = Vec::new();
        delete.write(&mut out);
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn options_become_a_command() {
        for (words, line) in [
            ("queue:a%20b", "DELETE queue:a%20b\n"),
            ("queue:q --if-empty --if-unused", "DELETE queue:q if_empty:yes if_unused:yes\n"),
            ("exchange:x --if-unused", "DELETE exchange:x if_unused:yes\n"),
            ("topic:t --subscriber s", "DELETE topic:t name:s\n"),
        ] {
            assert_eq!(command(words).as_deref(), Ok(line));
        }
        for words in ["queue", "queue:q --subscriber s", "topic:t --if-empty"] {
            assert_eq!(command(words), Err(2), "{words}");
        }
    }
}
