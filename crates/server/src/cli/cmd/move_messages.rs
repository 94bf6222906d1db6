//! `courant mv`: moves waiting messages to another queue. All operations on individual messages use
//! [`Done`].

use clap::Args;
use courant_wire::Handle;
use courant_wire::admin::{Moved, Request};

use crate::cli::cmd::print_done;
use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::folder_report::plural;
use crate::cli::session::{Session, expect_answer};

/// The most IDs per request.
const TOGETHER_MAX: usize = 100;

const HELP: &str = "\
Unacked messages cannot be moved. To find message IDs, use \"courant ls messages\".

Example:
  courant mv orders 4000002 4000007 --to later
";

/// Move messages from a queue to another queue, topic or exchange
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Move {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// IDs of the messages
    #[arg(value_name = "MSG_ID", required = true, value_parser = parse_id)]
    messages: Vec<String>,

    /// Target queue name, topic:NAME or exchange:NAME
    #[arg(long, value_name = "DEST", value_parser = Destination::parse_any)]
    to: Destination,

    #[command(flatten)]
    common: CommonFlags,
}

/// The id of a message, without the lease of its delivery.
pub(crate) fn parse_id(typed: &str) -> Result<String, String> {
    let error = "expected a message ID, such as 4000002; `courant find` searches for other IDs";
    let handle = Handle::parse(typed.as_bytes()).map_err(|_| error)?;
    Ok(Handle { lease: None, ..handle }.to_string())
}

impl Move {
    /// Moves the messages, and prints their number.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant mv").await?;
        let mut done = Done::default();
        for ids in self.messages.chunks(TOGETHER_MAX) {
            let (queue, to) = (self.queue.name.clone(), Some(self.to.target()));
            let request = Request::Move { queue, ids: ids.to_vec(), to, key: String::new() };
            done.add(&session, request).await?;
        }
        done.print(self.common.json, "moved")
    }
}

/// The number of messages that an operation affected, and its errors for the others.
#[derive(Debug, Default)]
pub(crate) struct Done {
    pub(crate) messages: u64,
    refused: Vec<String>,
}

impl Done {
    /// Runs a request that moves or deletes messages, and adds its result.
    pub(crate) async fn add(&mut self, session: &Session, request: Request) -> anyhow::Result<()> {
        let Moved { moved, refused } = expect_answer!(Moved, session.admin(request).await?)?;
        self.messages += moved;
        self.refused.extend(refused.iter().map(|it| format!("{}: {}", it.id, it.name)));
        Ok(())
    }

    /// Deletes messages of a queue, and adds the result.
    pub(crate) async fn remove(
        &mut self,
        session: &Session,
        queue: &Destination,
        ids: &[String],
    ) -> anyhow::Result<()> {
        for ids in ids.chunks(TOGETHER_MAX) {
            let request = Request::Remove { queue: queue.name.clone(), ids: ids.to_vec() };
            self.add(session, request).await?;
        }
        Ok(())
    }

    /// Prints the result, and fails if the operation failed for any message.
    pub(crate) fn print(&self, json: bool, word: &str) -> anyhow::Result<()> {
        print_done(json, &[(word, &self.messages.to_string())])?;
        match self.refused.first() {
            None => Ok(()),
            Some(first) => {
                let left = plural(self.refused.len() as u64, "message was", "messages were");
                let advice = match first.rsplit(' ').next() {
                    Some("no-such-message") => {
                        "\nIf a consumer holds the message, run `courant pause QUEUE`, and try \
                         again once it is requeued"
                    }
                    Some("no-such-topic") => {
                        "\nNo queue is bound to the destination, or it does not exist"
                    }
                    Some("no-such-queue" | "no-such-exchange") => {
                        "\nThe destination does not exist. Create it with `courant declare`, or \
                         choose another with --to"
                    }
                    _ => "",
                };
                anyhow::bail!("{left} not {word}. The first error: {first}{advice}")
            }
        }
    }
}
