//! `courant purge`: deletes the waiting messages of a queue.

use clap::Args;
use courant_wire::admin::Request;

use crate::cli::cmd::move_messages::{Done, parse_id};
use crate::cli::cmd::print_done;
use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::folder_report::{plural, print};
use crate::cli::session::Session;

const HELP: &str = "\
Unacked messages are not deleted. A long purge continues in the background, even
after a restart, and \"courant ls workers\" shows its progress.

Examples:
  courant purge orders
  courant purge orders 4000002
";

/// Delete the messages in a queue
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Purge {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// Delete only the messages with these IDs
    #[arg(value_name = "MSG_ID", value_parser = parse_id)]
    messages: Vec<String>,

    #[command(flatten)]
    common: CommonFlags,
}

impl Purge {
    /// Starts the purge, and prints the number of messages.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.common.endpoint, "courant purge").await?;
        if !self.messages.is_empty() {
            let mut done = Done::default();
            done.remove(&session, &self.queue, &self.messages).await?;
            return done.print(self.common.json, "purged");
        }
        let count = session.count(Request::Purge { queue: self.queue.name.clone() }).await?;
        if !self.common.json {
            let messages = plural(count, "message", "messages");
            return print(&format!("purged {messages} from {}\n", self.queue));
        }
        let (queue, count) = (self.queue.to_string(), count.to_string());
        print_done(self.common.json, &[("purged", &queue), ("messages", &count)])
    }
}
