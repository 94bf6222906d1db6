//! `courant explain`: shows why a queue, message, consumer or publisher is waiting.

use clap::Args;
use courant_client::RequestError;
use courant_wire::admin::{Answer, Request};

use crate::cli::cmd::move_messages::parse_id;
use crate::cli::destination::{DEST_HELP, Destination};
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::print;
use crate::cli::item::Item;
use crate::cli::session::Session;
use crate::cli::suggested::Suggestions;
use crate::visible::one_line;

const HELP: &str = "\
Without DEST, the command lists the problems of the cluster and the broker, and the
stuck queues and blocked schedules of the namespace.

For a queue, the command explains what its messages, consumers and publishers are
waiting for. With MSG_ID, it explains the state of that message. For a topic or
exchange, it shows where a message with the routing key would go. Each finding can
be followed by a suggested command. The names `udp` and `outbox/NAME` select the UDP
listener and an outbox.

Examples:
  courant explain
  courant explain orders
  courant explain orders 4000002
  courant explain exchange:logs --key app.web
";

/// Explain why a queue or message is stuck, or how a message would be routed
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Explain {
    #[arg(help = DEST_HELP)]
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    destination: Option<Destination>,

    /// ID of a message in the queue
    #[arg(value_name = "MSG_ID", value_parser = parse_id)]
    message: Option<String>,

    /// Routing key, for a topic or exchange
    #[arg(short, long, visible_alias = "routing-key", allow_hyphen_values = true)]
    #[arg(requires = "destination")]
    key: Option<String>,

    /// Print one JSON object per finding
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Explain {
    /// Prints the broker's findings.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant explain").await?;
        let target = self.destination.map_or_default(|it| it.target());
        let key = self.key.unwrap_or_default();
        let request = Request::Explain { target, message: self.message, key };
        let Answer::Findings { findings } = session.admin(request).await? else {
            return Err(RequestError::UnexpectedAnswer.into());
        };
        let suggestions = Suggestions::of(&self.endpoint);
        let mut text = String::new();
        for item in findings.iter().map(courant::convert::fields::finding).map(Item::from) {
            if self.json {
                text.push_str(&item.json());
            } else {
                text.push_str(&one_line(item.get("sentence").unwrap_or_default()));
                if let Some(command) = item.get("command") {
                    text.push_str("\n    ");
                    text.push_str(&suggestions.command(command));
                }
            }
            text.push('\n');
        }
        print(&text)
    }
}
