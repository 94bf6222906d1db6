//! `courant dump`: copies the messages of a queue into a table without consuming them.

use anyhow::{Context, Result};
use clap::Args;
use courant_client::{Client, RequestError};
use courant_sql::{Connection, Dialect, Url, Value};
use courant_wire::MessageId;
use courant_wire::admin::{Answer, Collection, List, Message, Request};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use crate::cli::destination::Destination;
use crate::cli::endpoint::CommonFlags;
use crate::cli::folder_report::{plural, print_either, size};
use crate::cli::progress::Progress;
use crate::cli::session::{Session, expect_answer};
use crate::clock;
use crate::sql::report_table::{MESSAGES, count, text, time};

const HELP: &str = "\
Writes each message, with its state, properties and whole payload, to the table
courant_messages, which is created if it is missing. A later dump of the same
queue replaces its rows, and keeps those of other queues.

The messages stay in the queue, and their attempt counts do not change. The dump
is not a snapshot: a message that arrives or leaves meanwhile may be missing.
Requires the consume permission.

--json prints the fields queue, namespace, table, messages and bytes.

Examples:
  courant dump orders --to sqlite:orders.db
  courant dump orders/dead --to postgres://analyst@db.example.com/reports
";

/// The messages that are listed at a time. The broker also limits a page to 8 MiB.
const PAGE: usize = 1000;
/// The most payloads that are requested at a time.
const REQUESTS_MAX: usize = 32;
/// The part of a MySQL packet that is left for everything but the values of a row.
const PACKET_OVERHEAD_BYTES: usize = 4096;

/// Copy the messages of a queue into a SQL table without consuming them
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct Dump {
    /// Queue name
    #[arg(value_name = "QUEUE", value_parser = Destination::parse_queue)]
    queue: Destination,

    /// Database URL, such as sqlite:orders.db
    #[arg(long, value_name = "URL")]
    to: String,

    #[command(flatten)]
    common: CommonFlags,
}

impl Dump {
    /// Copies the messages page by page, and then deletes the rows of earlier dumps.
    pub(crate) async fn run(self) -> Result<()> {
        let url = Url::parse(&self.to).context("invalid value for --to")?;
        let session = Session::open(&self.common.endpoint, "courant dump").await?;
        let list = List {
            what: Collection::Messages,
            of: Some(self.queue.target()),
            count: Some(PAGE),
            ..List::default()
        };
        let total = self.total(&session).await;
        // An error about the queue comes before anything is created.
        let mut answer = session.admin(Request::List(list.clone())).await?;
        let mut target =
            Target::open(&url, self.common.endpoint.namespace(), &self.queue.name).await?;
        let progress = Progress::new();
        loop {
            let page = expect_answer!(Messages, answer)?;
            let messages = with_payloads(&session.client, &list, page.items).await;
            target.write(messages.map_err(|error| session.failed(error))?).await?;
            if let Some((messages, bytes)) = total {
                progress.show(bytes / messages.max(1) * target.messages.min(messages), bytes);
            }
            // Further messages arrived after the start, and might keep arriving forever.
            let is_complete = total.is_some_and(|(messages, _)| target.messages >= messages);
            let Some(next) = page.next.filter(|_| !is_complete) else { break };
            answer =
                session.admin(Request::List(List { after: Some(next), ..list.clone() })).await?;
        }
        drop(progress);
        target.remove_older().await?;
        let Target { db, namespace, queue, messages, bytes, .. } = target;
        db.close().await;
        let table = MESSAGES.name;
        let json = json!({"queue": queue, "namespace": namespace, "table": table,
                          "messages": messages, "bytes": bytes});
        let (messages, bytes) = (plural(messages, "message", "messages"), size(bytes));
        let text = format!("dumped {messages} ({bytes}) from {} to {table}\n", self.queue);
        print_either(self.common.json, &json, &text)
    }

    /// Returns the number and the size of the queue's messages, if the user may inspect it.
    async fn total(&self, session: &Session) -> Option<(u64, u64)> {
        let show = Request::Show { target: self.queue.target(), subscriber: None };
        let Ok(Answer::Queue(queue)) = session.client.admin(show).await else { return None };
        Some((queue.ready + queue.delayed + queue.open, queue.bytes))
    }
}

/// Completes the payloads of a page, and omits the messages that have left the queue.
async fn with_payloads(
    client: &Client,
    list: &List,
    page: Vec<Message>,
) -> Result<Vec<Message>, RequestError> {
    let page = page.into_iter().filter(|message| message.state != "leaving");
    let (mut messages, partial): (Vec<_>, Vec<_>) = page.partition(is_complete);
    let requests = stream::iter(partial).map(|it| with_payload(client, list.clone(), it));
    let fetched: Vec<_> = requests.buffer_unordered(REQUESTS_MAX).try_collect().await?;
    messages.extend(fetched.into_iter().flatten());
    Ok(messages)
}

/// Fetches the rest of a payload. Returns `None` if the message has left the queue.
async fn with_payload(
    client: &Client,
    mut list: List,
    mut message: Message,
) -> Result<Option<Message>, RequestError> {
    list.after = Some(seq(&message).saturating_sub(1).to_string());
    while !is_complete(&message) {
        list.offset = Some(message.message.payload.len());
        let page = expect_answer!(Messages, client.admin(Request::List(list.clone())).await?)?;
        match page.items.into_iter().find(|part| part.id == message.id) {
            None => return Ok(None),
            Some(part) if part.message.payload.is_empty() => {
                return Err(RequestError::UnexpectedAnswer);
            }
            Some(part) => message.message.payload.extend(part.message.payload),
        }
    }
    Ok(Some(message))
}

fn is_complete(message: &Message) -> bool {
    message.message.payload.len() as u64 >= message.bytes
}

fn seq(message: &Message) -> u64 {
    MessageId::parse(message.id.as_bytes()).map_or(0, |id| id.seq)
}

/// The table, and what this dump has written to it.
struct Target<'a> {
    db: Connection,
    namespace: &'a str,
    queue: &'a str,
    /// The start of the dump, which tells its rows from older ones.
    started: Value,
    row_bytes_max: usize,
    messages: u64,
    bytes: u64,
}

impl<'a> Target<'a> {
    async fn open(url: &Url, namespace: &'a str, queue: &'a str) -> Result<Self> {
        let mut db = Connection::connect(url).await?;
        let prepared = MESSAGES.prepare(&mut db, true).await;
        prepared.with_context(|| format!("cannot use the table {}", MESSAGES.name))?;
        let mut row_bytes_max = usize::MAX;
        if db.dialect() == Dialect::MySql {
            let packet = db.query_one("SELECT @@max_allowed_packet", &[]).await?.int(0)?;
            row_bytes_max = usize::try_from(packet)?.saturating_sub(PACKET_OVERHEAD_BYTES);
        }
        let started = Value::Timestamp(i64::try_from(clock::now().as_micros())?);
        Ok(Self { db, namespace, queue, started, row_bytes_max, messages: 0, bytes: 0 })
    }

    async fn write(&mut self, messages: Vec<Message>) -> Result<()> {
        let mut rows = Vec::with_capacity(messages.len());
        for message in messages {
            self.messages += 1;
            self.bytes += message.bytes;
            let id = message.id.clone();
            let row = self.row(message)?;
            let bytes: usize = row.iter().filter_map(Value::as_bytes).map(<[u8]>::len).sum();
            anyhow::ensure!(
                bytes <= self.row_bytes_max,
                "cannot write message {id}: it has {bytes} bytes, but the database accepts only \
                 {}. Raise its max_allowed_packet",
                self.row_bytes_max
            );
            rows.push(row);
        }
        if !rows.is_empty() {
            let statements = MESSAGES.upsert(self.db.dialect(), rows);
            let written = self.db.batch(&statements).await;
            written.with_context(|| format!("cannot write to {}", MESSAGES.name))?;
        }
        Ok(())
    }

    /// Returns the values of the columns of [`MESSAGES`].
    fn row(&self, message: Message) -> Result<Vec<Value>> {
        let (seq, it) = (seq(&message), message.message);
        let mut row = vec![self.namespace.into(), self.queue.into(), message.id.into(), count(seq)];
        row.extend([message.state.into(), message.deliveries.into(), message.failed.into()]);
        row.push(text(message.reason));
        row.extend([message.enqueued, message.until, it.timestamp].map(time));
        row.extend([message.exchange, message.key].map(text));
        row.extend([it.ordering_key, it.dedup_key].map(|key| text(key.unwrap_or_default())));
        row.push(it.priority.into());
        row.extend([it.content_type, it.content_encoding].map(|it| text(it.unwrap_or_default())));
        row.push(text(it.correlation_id.unwrap_or_default()));
        row.extend([it.reply_to, it.app_id].map(|it| text(it.unwrap_or_default())));
        row.extend([message.user, message.client_id].map(text));
        row.extend([serde_json::to_string(&it.headers)?.into(), count(message.bytes)]);
        row.extend(match String::from_utf8(it.payload) {
            Ok(payload) if !payload.contains('\0') => [payload.into(), Value::Null],
            Ok(payload) => [Value::Null, payload.into_bytes().into()],
            Err(error) => [Value::Null, error.into_bytes().into()],
        });
        row.push(self.started.clone());
        Ok(row)
    }

    async fn remove_older(&mut self) -> Result<()> {
        let table = MESSAGES.name;
        let sql =
            format!("DELETE FROM {table} WHERE namespace = ? AND queue = ? AND dumped_at <> ?");
        let sql = self.db.dialect().bind(&sql);
        let params = [self.namespace.into(), self.queue.into(), self.started.clone()];
        let removed = self.db.execute(&sql, &params).await;
        removed.map(drop).context("cannot delete the rows of an earlier dump")
    }
}
