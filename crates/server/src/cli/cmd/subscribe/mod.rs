//! `courant sub`: prints one message per line, and acknowledges each after it is written.
//!
//! 1. Received messages are formatted into a page. One page is written and flushed while the next
//!    one fills, however slowly stdout is read.
//! 2. A delivery is acked only after its page is flushed, so a message is either printed or still
//!    in the queue.
//! 3. If the connection is lost, the client reconnects and unacked messages are redelivered.
//! 4. On exit (`--count`, `--timeout`, SIGINT, SIGTERM), the command unsubscribes, acks the last
//!    page, and closes the client, which confirms that the broker has received all acks. Deliveries
//!    that were not written are requeued.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use courant_client::{EndOfSubscription, Message, Mode, Subscription};
use courant_wire::text::DestinationKind;
use futures_util::future::OptionFuture;
use tokio::io::Stdin;
use tokio::time::{Sleep, sleep};

use crate::cli::binding_key;
use crate::cli::destination::{DEST_HELP, Destination, parse_name};
use crate::cli::endpoint::Endpoint;
use crate::cli::form::Form;
use crate::cli::input::Lines;
use crate::cli::refused::Refused;
use crate::cli::session::Session;
use crate::cli::verdict;
use crate::quantity::{parse_ms, time_text};
use crate::serve::signals::Signals;

mod connection;
mod printer;

use crate::cli::cmd::subscribe::connection::Connection;
use crate::cli::cmd::subscribe::printer::{Page, Printer, Reader};

/// The default prefetch limit.
const CREDIT: u32 = 1000;
/// The broker's highest prefetch limit, which is the default with `--manual-ack`.
const CREDIT_MAX: u32 = 65_535;
/// The most messages that are formatted before other events are handled.
const TURN: usize = 1000;
/// Bytes that wait for the reader of stdout before no more are formatted.
const PAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
const VERDICT_BYTES_MAX: usize = 256;
/// How long the reader of stdout may take after a signal.
const LAST_PAGE_TIME_MAX: Duration = Duration::from_secs(5);

const HELP: &str = "\
Each message is acknowledged after it is written to stdout. Messages that were not
written are requeued. To consume an exact number of messages, use -n instead of
head(1), which can read more lines than it prints. Those messages are lost. Bodies
are printed unchanged, so use --json if they can contain line breaks.

If the broker restarts, the command reconnects. Messages whose acks were lost with
the connection are printed again.

--json prints the fields destination, msg_id, attempt, headers, body and, if there
are any, properties. A body that is not UTF-8 is in body_base64, and a repeated
header is an array. The msg_id of a live message is null.

With --manual-ack, the command reads one instruction per line from stdin:
  MSG_ID or ack MSG_ID    acknowledges the message
  nack MSG_ID             requeues it
  reject MSG_ID           dead-letters or discards it
The remaining messages are requeued on exit. To look at messages without
delivering them, use \"courant peek\".

Examples:
  courant sub orders -n 3
  courant sub orders --declare --timeout 10s
  courant sub topic:events --name billing    # keeps messages while disconnected
  courant sub topic:events --live            # at most once, and fastest
  courant sub 'topic:sensors.*' --json       # all matching topics
  courant sub exchange:logs -k 'app.*.error' --live

Exit codes:
  0  --count was reached, --timeout expired without --count, or the command was
     stopped by SIGINT, SIGTERM or a closed pipe
  1  The command failed, or --timeout expired before --count was reached. The
     error is printed to stderr
  2  Invalid usage";

/// Consume messages as they arrive, and print one per line
#[derive(Debug, Args)]
#[command(after_help = HELP)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Subscribe {
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    #[arg(help = DEST_HELP)]
    destination: Destination,

    /// Create the queue or topic if it does not exist
    #[arg(long)]
    declare: bool,

    /// Durable subscriber name for a topic or exchange. Messages are kept while it is offline
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,

    /// Binding key or pattern, for an exchange
    #[arg(short, long, visible_alias = "routing-key", allow_hyphen_values = true)]
    key: Option<String>,

    /// Stop after N messages
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,

    /// Stop if no message arrives for this long, such as 500ms, 30s or 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    timeout: Option<u64>,

    /// Limit the number of unacked messages [default: 1000, or 65535 with --manual-ack]
    #[arg(long, value_name = "N", conflicts_with = "live")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(CREDIT_MAX)))]
    prefetch: Option<u32>,

    #[arg(long)]
    #[arg(help = "Print MSG_ID, a tab and the body, and read acks, nacks and rejects from stdin")]
    manual_ack: bool,

    /// Subscribe to a topic or exchange without a queue. Delivery is at most once
    #[arg(long, conflicts_with_all = ["name", "manual_ack"])]
    live: bool,

    /// Print one JSON object per message
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

impl Subscribe {
    /// Checks the combinations of arguments that the parser cannot check.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        let to = &self.destination;
        if self.declare && to.is_pattern() {
            let sentence = format!("--declare requires a single topic, but {to} is a pattern");
            return Err(crate::cli::cmd::usage("sub", &sentence));
        }
        let is_wrong = match to.kind {
            DestinationKind::Queue if self.live => "--live applies only to topics and exchanges",
            DestinationKind::Queue if self.name.is_some() => {
                "--name applies only to topics and exchanges"
            }
            DestinationKind::Exchange if self.declare => {
                "--declare applies only to queues and topics"
            }
            DestinationKind::Exchange => return Ok(()),
            _ if self.key.is_some() => "--key applies only to exchanges",
            _ => return Ok(()),
        };
        Err(crate::cli::cmd::usage("sub", &format!("{is_wrong}, not to {to}")))
    }

    /// Subscribes, and prints until the end.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut signals = Signals::listen()?;
        let session = Session::open_with(&self.endpoint, "courant sub", |options| options).await?;
        let connection = Connection {
            events: session.client.events(),
            client: session.client.clone(),
            address: session.address.clone(),
            meanwhile: self.meanwhile(),
            is_up: true,
            has_reported_no_leader: false,
            losses: 0,
            failures: 0,
        };
        if self.declare {
            session.declare(&self.destination).await?;
        }
        binding_key::check_at(&session, &self.destination, self.key.as_deref()).await;
        let subscription =
            session.explain(session.client.subscribe(self.subscribe()?).await).await?;
        let verdicts = self.manual_ack.then(|| Lines::new(tokio::io::stdin(), VERDICT_BYTES_MAX));
        let run = Run {
            wanted: self.count.unwrap_or(u64::MAX),
            stopped: None,
            is_acked: true,
            subscribe: self,
            session,
            connection,
            subscription,
            page: Page::default(),
            verdicts,
        };
        run.drive(&mut signals).await
    }

    fn subscribe(&self) -> anyhow::Result<courant_client::Subscribe> {
        let to = self.destination.with_key(self.key.as_deref().unwrap_or_default())?;
        let subscribe = courant_client::Subscribe::new(to);
        Ok(match &self.name {
            Some(name) => subscribe.mode(Mode::Durable(name.clone())),
            None if self.live => subscribe.mode(Mode::Live),
            None => subscribe,
        }
        .credit(self.credit()))
    }

    fn credit(&self) -> u32 {
        let credit = self.prefetch.unwrap_or(if self.manual_ack { CREDIT_MAX } else { CREDIT });
        let count = self.count.and_then(|count| u32::try_from(count).ok());
        count.unwrap_or(credit).min(credit)
    }

    /// Returns true if messages wait at the broker while this is not connected. If they do, the
    /// subscription may also be ended before its last deliveries are acked.
    fn is_kept(&self) -> bool {
        self.destination.kind == DestinationKind::Queue || self.name.is_some()
    }

    fn meanwhile(&self) -> &'static str {
        if self.is_kept() {
            ""
        } else if self.live {
            ". Messages published in the meantime were missed"
        } else {
            ". Messages published in the meantime were missed. Use --name to keep them"
        }
    }
}

/// A running subscription.
#[derive(Debug)]
struct Run {
    subscribe: Subscribe,
    /// Messages that are still to be taken; zero once this was stopped.
    wanted: u64,
    stopped: Option<Stopped>,
    /// The last acks went to a connection that was there.
    is_acked: bool,
    session: Session,
    connection: Connection,
    subscription: Subscription,
    page: Page,
    verdicts: Option<Lines<Stdin>>,
}

/// Why no more messages are taken.
#[derive(Debug, Default)]
struct Stopped {
    /// The failure, if it is one.
    reason: Option<anyhow::Error>,
    /// How often the connection had been lost before.
    losses: u64,
}

impl Run {
    async fn drive(mut self, signals: &mut Signals) -> anyhow::Result<()> {
        let Subscribe { live, manual_ack, count, .. } = self.subscribe;
        let mut printer = Printer::new(!live && !manual_ack && count.is_none());
        let reader = Reader::watch();
        // From the first signal on.
        let mut last_page_deadline: Option<Pin<Box<Sleep>>> = None;
        let mut idle = self.idle();
        loop {
            if printer.is_resting() && !self.page.text.is_empty() {
                printer.start(&mut self.page);
            }
            if printer.is_resting() && self.wanted == 0 {
                return self.close().await;
            }
            let max = usize::try_from(self.wanted).unwrap_or(TURN).min(TURN);
            let max = max.min(printer.capacity(&self.page));
            let watches_reader = printer.watches_reader();
            let reads = max > 0 && self.page.text.len() < PAGE_BYTES_MAX;
            tokio::select! {
                (page, written) = printer.finish() => match written {
                    Ok(()) => {
                        self.is_acked = self.session.client.ack_all(&page.messages).await.is_ok();
                        idle = self.idle();
                    }
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                        // The reader has closed the pipe. Unwritten messages are requeued.
                        let _ = self.close().await;
                        return Ok(());
                    }
                    Err(error) => return Err(error).context("cannot write to stdout"),
                },
                () = reader.gone(), if !watches_reader => {
                    // The reader has closed the pipe while no write was pending to detect it.
                    let _ = self.close().await;
                    return Ok(());
                }
                messages = self.subscription.next_many(max), if reads => {
                    self.take(messages).await;
                    idle = self.idle();
                }
                Some(()) = OptionFuture::from(idle.as_mut()), if reads => {
                    let reason = self.timed_out();
                    self.stop(reason).await;
                }
                event = self.connection.next_event() => if let Err(refused) = event {
                    self.stop(Some(refused.into())).await;
                },
                Some(more) = OptionFuture::from(self.verdicts.as_mut().map(Lines::fill)) => {
                    more?;
                    self.take_verdicts().await?;
                }
                () = signals.wait(), if last_page_deadline.is_none() => {
                    last_page_deadline = Some(Box::pin(sleep(LAST_PAGE_TIME_MAX)));
                    self.stop(None).await;
                }
                Some(()) = OptionFuture::from(last_page_deadline.as_mut()) => {
                    bail!("stdout is blocked. The messages that were not written are requeued");
                }
            }
        }
    }

    /// The time within which the next message has to come, if there is a limit.
    fn idle(&self) -> Option<Pin<Box<Sleep>>> {
        self.subscribe.timeout.map(|ms| Box::pin(sleep(Duration::from_millis(ms))))
    }

    /// Returns an error if the timeout expired before `--count` was reached.
    fn timed_out(&self) -> Option<anyhow::Error> {
        let (count, ms) = (self.subscribe.count?, self.subscribe.timeout?);
        let (came, time) = (count - self.wanted, time_text(Duration::from_millis(ms)));
        Some(anyhow!("timed out after {time} without a message: received {came} of {count}"))
    }

    /// Takes no more messages. Ending the subscription before the last acks keeps them from
    /// fetching more deliveries than were asked for.
    async fn stop(&mut self, reason: Option<anyhow::Error>) {
        self.wanted = 0;
        if self.stopped.is_none() {
            self.stopped = Some(Stopped { reason, losses: self.connection.losses });
            if self.subscribe.is_kept() {
                // A broker that is gone has ended it, too.
                let _ = self.connection.wait_for(self.subscription.end()).await;
            }
        }
    }

    /// Formats messages.
    async fn take(&mut self, messages: Result<Vec<Message>, EndOfSubscription>) {
        let messages = match messages {
            Ok(messages) => messages,
            Err(end) => {
                let reason = match end {
                    EndOfSubscription::Closed => self.session.lost(),
                    EndOfSubscription::Refused(refusal) => {
                        Refused::in_session(refusal, &self.session).into()
                    }
                    EndOfSubscription::Cancelled(reason)
                        if reason == "queue_deleted" && self.subscribe.name.is_some() =>
                    {
                        anyhow!(
                            "the broker canceled the subscription: {reason}. Either {} or this \
                             subscriber was deleted. Subscribe again once the topic exists",
                            self.subscribe.destination
                        )
                    }
                    end @ EndOfSubscription::Cancelled(_) => anyhow!(end),
                };
                return self.stop(Some(reason)).await;
            }
        };
        self.wanted -= messages.len() as u64;
        let form = Form::of_flags(self.subscribe.json, self.subscribe.manual_ack);
        for message in &messages {
            form.message(&mut self.page.text, &self.subscribe.destination, message);
        }
        if !self.subscribe.live && !self.subscribe.manual_ack {
            self.page.messages.extend(messages);
        }
        if self.wanted == 0 {
            self.stop(None).await;
        }
    }

    async fn take_verdicts(&mut self) -> anyhow::Result<()> {
        let Some(mut lines) = self.verdicts.take() else {
            return Ok(());
        };
        while let Some(line) = lines.next()? {
            match verdict::parse(line) {
                Ok(Some((verdict, handle))) => {
                    let settled = self.session.client.settle_soon(verdict, &[handle]).await;
                    self.is_acked = settled.is_ok();
                }
                Ok(None) => {}
                Err(sentence) => self.connection.fail(&sentence),
            }
        }
        if !lines.is_done() {
            self.verdicts = Some(lines);
        }
        Ok(())
    }

    /// Closes the client, and returns the outcome of the command.
    async fn close(mut self) -> anyhow::Result<()> {
        self.stop(None).await;
        let was_up = self.connection.is_up;
        let closing = self.session.client.clone().close();
        let is_closed = self.connection.wait_for(closing).await.unwrap_or(!was_up);
        self.connection.report_rest();
        let Stopped { reason, losses } = self.stopped.take().unwrap_or_default();
        if let Some(reason) = reason {
            return Err(reason);
        }
        let is_settled = is_closed && self.is_acked && self.connection.losses == losses;
        match self.connection.failures {
            _ if !is_settled && !self.subscribe.live => {
                bail!("the broker did not confirm the last acks, so messages may be redelivered")
            }
            0 => Ok(()),
            failures => bail!(
                "failed acks, nacks or rejects: {failures}. Those messages will be redelivered"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::cmd::{Cli, Command};

    fn credit(words: &[&str]) -> u32 {
        let words = ["courant", "sub"].iter().chain(words);
        let Command::Sub(subscribe) = Cli::try_parse_from(words).unwrap().command else {
            panic!("no sub");
        };
        subscribe.check().unwrap();
        subscribe.credit()
    }

    #[test]
    fn no_more_is_asked_for_than_is_wanted() {
        assert_eq!(credit(&["queue:q"]), 1000);
        assert_eq!(credit(&["q", "--prefetch", "2", "--count", "3"]), 2);
        assert_eq!(credit(&["queue:a b", "--count", "3"]), 3);
        assert_eq!(credit(&["topic:t", "--name", "n m", "--count", "9999"]), 1000);
        assert_eq!(credit(&["queue:q", "--count", "9999999999"]), 1000);
        assert_eq!(credit(&["queue:q", "--manual-ack"]), 65_535);
    }
}
