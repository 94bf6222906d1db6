//! `courant pub`: publishes messages and counts their confirms.
//!
//! At most [`IN_FLIGHT_MAX`] messages are unconfirmed. Responses arrive in publish order, so
//! counting them identifies the message. The first error stops the publishing, but the command
//! waits for the messages in flight so that the confirm count is exact.
//!
//! While the broker is low on memory or disk space, it accepts no messages. The client holds them,
//! and the command prints why it is waiting.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::future::poll_fn;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStringExt;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use courant_client::{Bytes, Confirm, Event, NewMessage, Property, PublishError, Sent, WindowSize};
use courant_wire::Limits;
use courant_wire::property;
use courant_wire::text::DestinationKind;
use tokio::io::Stdin;
use tokio::time::sleep;

use crate::cli::cmd::header::parse_header;
use crate::cli::destination::{DEST_HELP, Destination};
use crate::cli::endpoint::Endpoint;
use crate::cli::failure::sentence;
use crate::cli::folder_report::{unless_left, write_stdout};
use crate::cli::form::{json_confirm, json_return};
use crate::cli::input::{Lines, read_whole};
use crate::cli::refused::Refused;
use crate::cli::session::Session;
use crate::quantity::parse_ms;
use crate::serve::signals::Signals;
use crate::visible::one_line;

mod counts;

use crate::cli::cmd::publish::counts::{Counts, warn_unqueued, why_unqueued};

const IN_FLIGHT_MAX: usize = 1000;
/// The same in bytes.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// How long to wait for a detailed error after the broker reports that it is blocked.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);
/// Exceeds the limits above, so that the client never blocks while signals are not handled.
const WINDOW: WindowSize = WindowSize { messages: 4000, bytes: 128 << 20 };

const HELP: &str = "\
Examples:
  courant pub hello \"first message\" --declare
  printf 'one\\ntwo\\nthree\\n' | courant pub orders --declare --lines
  courant pub exchange:logs \"disk failed\" -k app.web.error --mandatory
  courant pub topic:events '{\"event\":\"order_placed\"}' -H 'source: shop' --ttl 1h
  courant pub jobs '{\"id\":7}' --content-type application/json --reply-to queue:replies

Exit codes:
  0  Every message was confirmed
  1  The command failed, or a --mandatory message was returned. The error is
     printed to stderr, along with each returned message as a line of JSON.
     With --lines, the error includes the number of confirmed messages
  2  Invalid usage";

/// Publish a message, or each line of stdin, and wait for confirmation
#[derive(Debug, Args)]
#[command(after_help = HELP)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Publish {
    #[arg(value_name = "DEST", value_parser = Destination::parse_any)]
    #[arg(help = DEST_HELP)]
    destination: Destination,

    /// Message body. If it is omitted or -, the body is read from stdin
    #[arg(allow_negative_numbers = true)]
    body: Option<OsString>,

    /// Publish each line of stdin as a separate message. A JSON content type skips blank lines
    #[arg(long)]
    lines: bool,

    /// Create the queue or topic if it does not exist
    #[arg(long)]
    declare: bool,

    /// Routing key, for a topic or exchange
    #[arg(short, long, visible_alias = "routing-key", allow_hyphen_values = true)]
    key: Option<String>,

    /// Add a header, as 'NAME: VALUE' or NAME=VALUE. Can be repeated
    #[arg(short = 'H', long = "header", value_name = "HEADER")]
    #[arg(value_parser = parse_header, allow_hyphen_values = true)]
    headers: Vec<(String, String)>,

    /// MIME type of the body, such as application/json
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,

    /// Correlation ID, which matches a reply to its request
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    correlation_id: Option<String>,

    /// Destination for replies, such as queue:replies
    #[arg(long, value_name = "DEST")]
    reply_to: Option<String>,

    /// Expire the message after this long in a queue, such as 500ms, 30s or 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    ttl: Option<u64>,

    /// Delay the delivery by this long, such as 30s or 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    delay: Option<u64>,

    /// Priority, 0 by default. Higher ones are delivered first, up to the queue's max-priority
    #[arg(long, value_name = "N")]
    priority: Option<u64>,

    /// Deliver messages that have the same key one at a time, in order
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    ordering_key: Option<String>,

    /// Skip the message if one with this key was published within the queue's dedup-window
    #[arg(long, value_name = "KEY", allow_hyphen_values = true, conflicts_with = "lines")]
    dedup_key: Option<String>,

    /// Fail if a message reaches no queue and no live subscriber, and print it on stderr
    #[arg(long)]
    mandatory: bool,

    /// Fail instead of waiting if the broker is low on memory or disk space
    #[arg(long)]
    no_wait: bool,

    #[arg(long, help = "Print each confirm as JSON, with destination, msg_id, level and queues")]
    json: bool,

    #[command(flatten)]
    endpoint: Endpoint,
}

/// Where bodies come from.
#[derive(Debug)]
enum Source {
    One(Option<Vec<u8>>),
    Lines(Lines<Stdin>),
}

impl Source {
    fn is_done(&self) -> bool {
        match self {
            Self::One(body) => body.is_none(),
            Self::Lines(lines) => lines.is_done(),
        }
    }

    /// Waits for more input, or forever if none is expected.
    async fn fill(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Lines(lines) if !lines.is_ended() => lines.fill().await,
            _ => std::future::pending().await,
        }
    }
}

impl Publish {
    /// Checks the combinations of arguments that the parser cannot check.
    pub(crate) fn check(&self) -> Result<(), clap::Error> {
        let sentence = match self.destination.kind {
            _ if self.lines && self.body.as_ref().is_some_and(|body| body != "-") => {
                "--lines reads messages from stdin, so it cannot be used with BODY"
            }
            DestinationKind::Queue if self.key.is_some() => {
                "--key applies only to topics and exchanges. Use topic:NAME or exchange:NAME"
            }
            DestinationKind::Exchange if self.declare => {
                "--declare applies only to queues and topics. Use \"courant declare exchange\""
            }
            _ => return Ok(()),
        };
        Err(crate::cli::cmd::usage("pub", sentence))
    }

    /// Publishes until the source is empty and everything is answered.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut signals = Signals::listen()?;
        let source = self.source(&mut signals).await?;
        let change = |options: courant_client::Options| options.once().window(WINDOW);
        let session = Session::open_with(&self.endpoint, "courant pub", change).await?;
        if self.declare {
            session.declare(&self.destination).await?;
        }
        let to = self.destination.with_key(self.key.as_deref().unwrap_or_default())?;
        let mut run = Run {
            publish: &self,
            session,
            to,
            source,
            template: self.template(),
            open: VecDeque::new(),
            open_bytes: 0,
            line: 0,
            counts: Counts::default(),
            short_of: None,
            has_said_why: false,
        };
        let outcome = run.drive(&mut signals).await;
        let counts = run.counts;
        if let Err(error) = outcome {
            let error = run.session.with_suggestion(error).await;
            return Err(if self.lines {
                anyhow!("{}\n{}", sentence(&error), counts.summary())
            } else {
                error
            });
        }
        let is_shown = self.prints_summary();
        let why = if counts.returned > 0 || is_shown && counts.unqueued > 0 {
            why_unqueued(&run.session, &self.destination, self.key.as_deref()).await
        } else {
            String::new()
        };
        ensure!(counts.returned == 0, "{}", counts.back(&why));
        if is_shown {
            let _ = writeln!(io::stderr(), "{}", one_line(&counts.outcome(&why)));
        }
        Ok(())
    }

    fn prints_summary(&self) -> bool {
        io::stderr().is_terminal() && !self.json
    }

    async fn source(&self, signals: &mut Signals) -> anyhow::Result<Source> {
        let bytes_max = Limits::DEFAULT.body_bytes_max;
        if self.lines {
            return Ok(Source::Lines(Lines::new(tokio::io::stdin(), bytes_max)));
        }
        if let Some(body) = self.body.as_ref().filter(|body| *body != "-") {
            return Ok(Source::One(Some(body.clone().into_vec())));
        }
        if io::stdin().is_terminal() {
            let _ = writeln!(io::stderr(), "Type the message, then press Ctrl-D.");
        }
        tokio::select! {
            body = read_whole(tokio::io::stdin(), bytes_max) => Ok(Source::One(Some(body?))),
            () = signals.wait() => bail!("interrupted: nothing was sent"),
        }
    }

    /// A message without its body.
    fn template(&self) -> NewMessage {
        let mut message = NewMessage::new("");
        for (name, value) in &self.headers {
            message = message.header(name, value);
        }
        let properties = [
            self.content_type.as_deref().map(Property::ContentType),
            self.correlation_id.as_deref().map(|id| Property::CorrelationId(id.as_bytes())),
            self.reply_to.as_deref().map(Property::ReplyTo),
            self.priority.map(property::priority).map(Property::Priority),
            self.ordering_key.as_deref().map(|key| Property::OrderingKey(key.as_bytes())),
            self.dedup_key.as_deref().map(|key| Property::DedupKey(key.as_bytes())),
        ];
        for property in properties.into_iter().flatten() {
            message = message.with(property);
        }
        if let Some(ms) = self.ttl {
            message = message.time_to_live(Duration::from_millis(ms));
        }
        if let Some(ms) = self.delay {
            message = message.delay(Duration::from_millis(ms));
        }
        if self.mandatory {
            message = message.mandatory();
        }
        if self.no_wait { message.urgent() } else { message }
    }
}

/// Messages being published.
#[derive(Debug)]
struct Run<'a> {
    publish: &'a Publish,
    session: Session,
    to: courant_client::Destination,
    source: Source,
    template: NewMessage,
    /// The unconfirmed messages, each with its body size and line number.
    open: VecDeque<(Sent, usize, u64)>,
    open_bytes: usize,
    /// The number of the last line that was read.
    line: u64,
    counts: Counts,
    /// What the broker is short of.
    short_of: Option<String>,
    /// The user knows that this waits.
    has_said_why: bool,
}

/// The response to a message, with its body size and line number.
type Outcome = (Result<Confirm, PublishError>, usize, u64);

impl Run<'_> {
    async fn drive(&mut self, signals: &mut Signals) -> anyhow::Result<()> {
        let mut events = self.session.client.events();
        // Set once no more is to be sent; what was sent is still waited for.
        let mut reason = None;
        let Publish { destination, key, mandatory, .. } = self.publish;
        let mut warns = !mandatory && !self.publish.prints_summary();
        loop {
            // The input may never end, so the warning cannot wait for that.
            if self.counts.unqueued > 0 && std::mem::take(&mut warns) {
                warn_unqueued(&self.session, destination, key.as_deref()).await;
            }
            if reason.is_none() {
                reason = self.send_more().await.err();
            }
            let is_over = reason.is_some() || self.source.is_done();
            if is_over && self.open.is_empty() {
                return reason.map_or(Ok(()), Err);
            }
            let wants_input = !is_over && self.has_room();
            tokio::select! {
                biased;
                () = signals.wait() => bail!("interrupted"),
                Some(event) = events.next() => self.take_event(event),
                () = sleep(REFUSED_WITHIN), if self.is_held_back() => {
                    let reason = self.short_of.take().unwrap_or_default();
                    self.say_waiting(&format!("the broker is low on {reason}"));
                }
                outcomes = answers(&mut self.open) => {
                    if let Some(refused) = self.take(outcomes)? {
                        reason.get_or_insert(refused);
                    }
                }
                filled = self.source.fill(), if wants_input => filled?,
            }
        }
    }

    /// Returns true if the broker is blocked and no error has explained why.
    fn is_held_back(&self) -> bool {
        self.short_of.is_some()
            && !self.has_said_why
            && !self.publish.no_wait
            && !self.open.is_empty()
    }

    fn has_room(&self) -> bool {
        self.open.len() < IN_FLIGHT_MAX && self.open_bytes < IN_FLIGHT_BYTES_MAX
    }

    async fn send_more(&mut self) -> anyhow::Result<()> {
        let is_json = |name: &str| name.to_ascii_lowercase().contains("json");
        let skips_blank =
            self.publish.lines && self.publish.content_type.as_deref().is_some_and(is_json);
        while self.has_room() {
            let body = match &mut self.source {
                Source::One(body) => body.take().map(Bytes::from),
                Source::Lines(lines) => lines.next()?.map(Bytes::copy_from_slice),
            };
            let Some(body) = body else { return Ok(()) };
            self.line += 1;
            if skips_blank && body.trim_ascii().is_empty() {
                continue;
            }
            let bytes = body.len();
            let sent = self.session.client.send(&self.to, self.template.clone().payload(body));
            let sent = sent.await.map_err(|error| match error {
                PublishError::Closed => self.session.lost(),
                error => self.failed(error, self.line),
            })?;
            self.counts.sent += 1;
            self.open_bytes += bytes;
            self.open.push_back((sent, bytes, self.line));
        }
        Ok(())
    }

    fn take_event(&mut self, event: Event) {
        match event {
            Event::PutOff(refusal) => self.say_waiting(&Refused::of(refusal).to_string()),
            Event::Blocked { reason } => self.short_of = Some(reason),
            Event::Unblocked => self.short_of = None,
            _ => {}
        }
    }

    /// Prints why publishing is blocked, once per wait.
    fn say_waiting(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.has_said_why, true) {
            let _ = writeln!(io::stderr(), "waiting: {}", one_line(reason));
        }
    }

    /// Counts and prints the responses, and returns the first error.
    fn take(&mut self, outcomes: Vec<Outcome>) -> anyhow::Result<Option<anyhow::Error>> {
        let name = self.publish.destination.to_string();
        let key = self.publish.key.as_deref();
        let (mut printed, mut returned, mut first) = (Vec::new(), Vec::new(), None);
        for (outcome, bytes, line) in outcomes {
            self.open_bytes -= bytes;
            let confirm = match outcome {
                Ok(confirm) => confirm,
                Err(PublishError::Returned(back)) => {
                    self.counts.returned += 1;
                    json_return(&mut returned, &name, key, &back);
                    back.confirm
                }
                Err(error) => {
                    let error = self.failed(error, line);
                    first.get_or_insert(error);
                    continue;
                }
            };
            if std::mem::take(&mut self.has_said_why) {
                let _ = writeln!(io::stderr(), "publishing resumed");
            }
            self.counts.confirm(&confirm);
            if self.publish.json {
                json_confirm(&mut printed, &name, &confirm);
            }
        }
        if !printed.is_empty() {
            // A closed pipe does not stop the publishing.
            unless_left(write_stdout(&printed)).context("cannot write to stdout")?;
        }
        io::stderr().lock().write_all(&returned).context("cannot write to stderr")?;
        Ok(first)
    }

    /// Explains why the message of a line was not confirmed.
    fn failed(&self, error: PublishError, line: u64) -> anyhow::Error {
        let error = match error {
            PublishError::Refused(refusal) => {
                anyhow!(Refused::in_session(refusal, &self.session))
            }
            PublishError::Unknown | PublishError::Closed => {
                let cause = sentence(&self.session.lost());
                let what = if self.publish.lines { "Unconfirmed messages" } else { "The message" };
                return anyhow!("{cause}\n{what} may or may not have been published.");
            }
            error => anyhow!(error),
        };
        if self.publish.lines { error.context(format!("line {line}")) } else { error }
    }
}

/// Waits for answers, in their order, and takes all that are there. Loses nothing when it is given
/// up.
async fn answers(open: &mut VecDeque<(Sent, usize, u64)>) -> Vec<Outcome> {
    poll_fn(|context| {
        let mut answers = Vec::new();
        while let Some((sent, bytes, line)) = open.front_mut()
            && let Poll::Ready(outcome) = Pin::new(sent).poll(context)
        {
            answers.push((outcome, *bytes, *line));
            open.pop_front();
        }
        if answers.is_empty() { Poll::Pending } else { Poll::Ready(answers) }
    })
    .await
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::cmd::{Cli, Command};

    fn parse(words: &[&str]) -> Publish {
        match Cli::try_parse_from(["courant", "pub"].iter().chain(words)).unwrap().command {
            Command::Pub(publish) => publish,
            _ => panic!("not the pub command"),
        }
    }

    #[test]
    fn options_may_stand_before_and_after_the_body() {
        for words in [
            ["queue:q", "text", "--declare", "--header", "a=b=c"],
            ["--declare", "--header", "a=b=c", "queue:q", "text"],
        ] {
            let publish = parse(&words);
            assert_eq!(publish.body.as_deref(), Some("text".as_ref()));
            assert_eq!(publish.headers, [("a".to_owned(), "b=c".to_owned())]);
            assert!(publish.declare && !publish.lines && !publish.json);
        }
    }
}
