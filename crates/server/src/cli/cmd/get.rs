//! `courant get`: consumes the messages that are ready, without waiting for more.
//!
//! As with `sub`, a message is acked only after it has been written to stdout and flushed. The acks
//! are on disk when the command exits. Unacked messages are requeued when the session ends.

use std::io::{self, Write};

use anyhow::{anyhow, bail};
use clap::Args;
use courant_client::{Message, Verdict};

use crate::cli::destination::Destination;
use crate::cli::endpoint::Endpoint;
use crate::cli::folder_report::unless_left;
use crate::cli::form::Form;
use crate::cli::session::Session;
use crate::shell;

/// Messages that are taken at a time: all of them are in memory at once.
const BATCH: u16 = 16;

const HELP: &str = "\
A message is acknowledged after it was written to stdout. With --manual-ack none
is: each is printed as MSG_ID, a tab and the body, and all go back to the queue at
the end. --json prints the same fields as courant sub --json.

Examples:
  courant get queue:orders
  courant get queue:orders -n 10 --manual-ack

Exit codes:
  0  done; if fewer than --count were ready, all of them
  1  no message was ready (402), refused by the broker, or failed; the reason is
     on stderr
  2  wrong usage";

/// Take messages from a queue without waiting for more
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Get {
    /// queue:NAME
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// Take at most N messages
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,

    /// Only look: all messages go back to the queue
    #[arg(long)]
    manual_ack: bool,

    /// Print each message as a line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Get {
    /// Takes them, batch by batch.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let session = Session::open(&self.endpoint, "courant get").await?;
        let queue = self.queue.with_key("")?;
        let form = match (self.json, self.manual_ack) {
            (true, _) => Form::Json,
            (false, true) => Form::Handle,
            (false, false) => Form::Body,
        };
        let mut taken = 0;
        while taken < self.count {
            let wanted = u16::try_from(self.count - taken).unwrap_or(BATCH).min(BATCH);
            let messages = session.client.claim(&queue, wanted).await;
            let messages = messages.map_err(|error| session.failed(error))?;
            if messages.is_empty() {
                if taken == 0 {
                    let Destination { name, .. } = &self.queue;
                    bail!(
                        "refused: 402 nothing-waiting: queue {name} has no message ready; to wait \
                         for one: courant sub {} -n 1{}",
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
            let mut out = io::stdout().lock();
            let written = out.write_all(&text).and_then(|()| out.flush());
            drop(out);
            let is_read = written.is_ok();
            unless_left(written)?;
            if !is_read {
                break;
            }
            if !self.manual_ack {
                ack(&session, &messages).await?;
            }
            // Of large ones fewer come at a time than there are.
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
        Some(refusal) => Err(anyhow!("refused: {refusal}; the message comes again")),
        None => Ok(()),
    }
}
