//! `courant explain`: shows why a queue, message, consumer or publisher is waiting.

use clap::Args;
use courant_wire::text::Line;

use crate::cli::cmd::COMMON_EXIT_CODES;
use crate::cli::cmd::move_messages::parse_id;
use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::session::Session;
use crate::visible::{one_line, percent_encoded};

const HELP: &str = "\
Of a queue it says what its messages, consumers and publishers wait for; with a
MSG_ID, what that message does. Of a topic or exchange it says where a message with
that key would go. Below a sentence stands the command that helps.

Examples:
  courant explain queue:orders
  courant explain queue:orders 4000002
  courant explain exchange:logs --key app.web
";

/// Explain what a queue, a message, a consumer or a publisher waits for
#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n{COMMON_EXIT_CODES}"))]
pub(crate) struct Explain {
    /// queue:NAME, topic:NAME or exchange:NAME
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    destination: Destination,

    /// A message of the queue
    #[arg(value_name = "MSG_ID", value_parser = parse_id)]
    message: Option<String>,

    /// The routing key, for topics and exchanges
    #[arg(short, long, allow_hyphen_values = true)]
    key: Option<String>,

    /// Print each sentence as a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Explain {
    /// Asks, and prints what it heard.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let Destination { kind, name } = &self.destination;
        let session = Session::open(&self.endpoint, "courant explain").await?;
        let write = |out: &mut Vec<u8>| {
            let mut line = Line::new(out, b"EXPLAIN").destination(*kind, name.as_bytes());
            if let Some(id) = &self.message {
                line = line.token("msg_id", id.as_bytes());
            }
            if let Some(key) = &self.key {
                line = line.text("key", key.as_bytes());
            }
            line.end();
        };
        let mut text = String::new();
        for item in session.ask(write).await?.items {
            if self.json {
                text.push_str(&item.json());
            } else {
                text.push_str(&one_line(item.get("sentence").unwrap_or_default()));
                if let Some(command) = item.get("command") {
                    text.push_str("\n    ");
                    text.push_str(&percent_encoded(command));
                }
            }
            text.push('\n');
        }
        print(&text)
    }
}
