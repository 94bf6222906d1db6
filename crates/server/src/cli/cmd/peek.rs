//! `courant peek`: prints the messages of a queue without delivering them.
//!
//! The command lists messages instead of consuming them, so it does not affect their order, their
//! attempt counts or any consumer.

use std::io::{self, IsTerminal, Write};

use clap::Args;
use courant_wire::admin::Collection;
use courant_wire::text::HeaderForm;

use crate::cli::cmd::list::Pages;
use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{unless_left, write_stdout};
use crate::cli::form::json_peeked;
use crate::cli::heading::message_heading;
use crate::cli::item::{Field, Kind, shown};
use crate::cli::session::Session;
use crate::cli::table::pairs;
use crate::visible;

const HELP: &str = "\
Prints the body of each message on its own line, oldest first, including delayed
and unacked messages. The messages stay in the queue, and their attempt counts do
not change. Requires the consume permission.

--json prints the fields destination, msg_id, state, deliveries, failed,
properties, headers and body. A body that is not UTF-8 is in body_base64.

Examples:
  courant peek orders
  courant peek orders -n 1 --verbose
  courant peek orders/dead --json
";

/// Show the messages in a queue without consuming them
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Peek {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// Show at most N messages
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,

    /// Also show each message's ID, state, headers and properties
    #[arg(short, long, conflicts_with = "json")]
    verbose: bool,

    /// Print one JSON object per message
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Peek {
    /// Prints the messages one at a time.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant peek").await?;
        let mut pages = Pages::of(Collection::Messages, Some(&self.queue));
        let is_terminal = io::stdout().is_terminal();
        let mut printed = 0;
        while printed < self.count
            && let Some(item) = pages.next_with_payload(&session).await?
        {
            // Such a message has already been acknowledged or dead-lettered.
            if item.get("state") == Some("leaving") {
                continue;
            }
            let mut text = Vec::new();
            if self.json {
                json_peeked(&mut text, &self.queue, &item);
            } else {
                if self.verbose {
                    text.extend_from_slice(if printed == 0 { b"" } else { b"\n" });
                    let fields = item.fields().filter(|field| field.key != "payload");
                    text.extend_from_slice(pairs(fields.map(field_row)).as_bytes());
                }
                if is_terminal {
                    let body = String::from_utf8_lossy(&item.payload);
                    text.extend_from_slice(visible::lines(&body).as_bytes());
                } else {
                    text.extend_from_slice(&item.payload);
                }
                text.push(b'\n');
            }
            let written = write_stdout(&text);
            if written.is_err() {
                return unless_left(written);
            }
            printed += 1;
        }
        if printed == 0 && !self.json {
            let _ = writeln!(io::stderr(), "no messages in {}", self.queue);
        }
        Ok(())
    }
}

/// Returns the label and the value of a message's field. A header is labeled with its name.
pub(super) fn field_row(field: &Field) -> (String, String) {
    let Field { key, value, .. } = field;
    let is_header = HeaderForm::ALL.iter().any(|form| form.key() == key);
    match value.split_once('=').filter(|_| is_header) {
        Some((name @ "dead-letter-time", ms)) => (format!("Header {name}"), shown(Kind::Time, ms)),
        Some((name, value)) => (format!("Header {name}"), value.to_owned()),
        None => (message_heading(key), field.shown()),
    }
}
