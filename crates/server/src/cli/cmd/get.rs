//! `courant get`: consumes the messages that are ready, without waiting for more.
//!
//! As with `sub`, a message is acked only after it has been written to stdout and flushed. The acks
//! are on disk when the command exits. Unacked messages are requeued when the session ends.

use anyhow::{anyhow, bail};
use clap::Args;
use courant_client::{Message, Verdict};

use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::{unless_left, write_stdout};
use crate::cli::form::Form;
use crate::cli::session::Session;
use crate::shell;

/// The most messages per request, all of which are in memory at once.
const BATCH: u16 = 16;

const HELP: &str = "\
Each message is acknowledged after it is written to stdout. --json prints the same
fields as \"courant sub --json\". To look at messages without consuming them, use
\"courant peek\".

Examples:
  courant get orders
  courant get orders -n 10 --json

Exit codes:
  0  At least one message was consumed, even if fewer than --count were ready
  1  No message was ready (error 402), or the command failed. The error is printed
     to stderr
  2  Invalid usage";

/// Consume the ready messages of a queue without waiting for more
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Get {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// Consume at most N messages
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,

    /// Print each message's ID, a tab and its body, and requeue the messages on exit
    #[arg(long)]
    manual_ack: bool,

    /// Print one JSON object per message
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Get {
    /// Consumes the messages in batches.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant get").await?;
        let queue = self.queue.with_key("")?;
        let form = Form::of_flags(self.json, self.manual_ack);
        let mut taken = 0;
        while taken < self.count {
            let wanted = u16::try_from(self.count - taken).unwrap_or(BATCH).min(BATCH);
            let messages = session.explain(session.client.claim(&queue, wanted).await).await?;
            if messages.is_empty() {
                if taken == 0 {
                    let Destination { name, .. } = &self.queue;
                    bail!(
                        "error 402 nothing-waiting: queue \"{name}\" has no message that can be \
                         delivered now. To wait for one, run: courant sub {} -n 1{}",
                        shell::word(&self.queue),
                        session.flags
                    );
                }
                break;
            }
            let mut text = Vec::new();
            for message in &messages {
                form.message(&mut text, &self.queue, message);
            }
            if let Err(error) = write_stdout(&text) {
                unless_left(Err(error))?;
                break;
            }
            if !self.manual_ack {
                ack(&session, &messages).await?;
            }
            // A batch of large messages can be short even though more are ready.
            taken += messages.len() as u64;
        }
        if !session.client.clone().close().await {
            return Err(session.lost());
        }
        Ok(())
    }
}

/// Acks deliveries; returns when that is on disk.
async fn ack(session: &Session, messages: &[Message]) -> anyhow::Result<()> {
    let handles: Vec<_> = messages.iter().filter_map(Message::handle).collect();
    let settled = session.client.settle(Verdict::Ack, &handles).await;
    let settled = settled.map_err(|error| session.failed(error))?;
    match settled.refused.into_iter().next() {
        Some(refusal) => {
            Err(anyhow!("the ack failed, so the message will be redelivered: {refusal}"))
        }
        None => Ok(()),
    }
}
