//! Keeps `courant_queues`, `courant_exchanges` and `courant_bindings` up to date.
//!
//! Each row has a hash of its identity and a hash of its contents. A round reads these pairs and
//! writes only the differences, so it also repairs what a former owner of the database wrote last.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use courant::convert::properties::value_out;
use courant::convert::settings;
use courant::{
    Broker, Client, ExchangeKind, HeaderFilter, ListedBinding, ListedExchange, Principal,
    QueueCounts, Session, Target,
};
use courant_sql::{Connection, ErrorKind, Statement, Url, Value};
use courant_wire::admin::Ordered;
use courant_wire::envelope::HeaderValue;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::report_table::{BINDINGS, EXCHANGES, QUEUES, ReportTable, count, text, time};
use super::{Stop, schema};

/// The pause between rounds.
const PAUSE: Duration = Duration::from_secs(10);
/// The pause is at least this multiple of the duration of the last successful round.
const PAUSE_FACTOR: u32 = 10;
/// The objects that are listed at a time, and the rows that are written in one transaction.
const PAGE: usize = 500;

/// Refreshes the tables until the broker stops or another one takes over the database.
pub(super) async fn run(broker: Broker, url: Url, migrate: bool, mut stop: Stop) {
    let mut summary = Summary { broker, url, migrate, db: None, owner: None };
    let rounds = async {
        let mut last_error = None;
        loop {
            let started = Instant::now();
            match summary.round().await {
                Ok(()) => {
                    last_error = None;
                    sleep(PAUSE.max(started.elapsed() * PAUSE_FACTOR)).await;
                }
                Err(error) if is_kind(&error, ErrorKind::Guard) => return,
                Err(error) => {
                    let error = format!("{error:#}");
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!("cannot refresh the summary tables: {error}");
                    }
                    last_error = Some(error);
                    sleep(PAUSE).await;
                }
            }
        }
    };
    stop.unless_requested(Box::pin(rounds)).await;
}

fn is_kind(error: &anyhow::Error, kind: ErrorKind) -> bool {
    error.downcast_ref::<courant_sql::Error>().is_some_and(|it| it.kind() == kind)
}

struct Summary {
    broker: Broker,
    url: Url,
    migrate: bool,
    db: Option<Connection>,
    /// The ID in the owner row when it was first read. Every write is conditional on it.
    owner: Option<i64>,
}

impl Summary {
    async fn round(&mut self) -> Result<()> {
        // A broker that was fenced before it read the owner row notices that through its WAL.
        if self.broker.is_poisoned() {
            return Ok(());
        }
        let mut db = match self.db.take().filter(|db| !db.is_broken()) {
            Some(db) => db,
            None => self.connect().await?,
        };
        let owner = match self.owner {
            Some(owner) => owner,
            None => db.query_one("SELECT owner FROM courant_owner", &[]).await?.int(0)?,
        };
        self.owner = Some(owner);
        let namespaces = self.namespaces()?;
        for table in [&QUEUES, &EXCHANGES, &BINDINGS] {
            let mut writer = Writer::load(&mut db, table, owner).await?;
            for namespace in &namespaces {
                let mut session = self.session(namespace)?;
                let session = session.session();
                match table.name {
                    name if name == QUEUES.name => queues(session, namespace, &mut writer).await?,
                    name if name == EXCHANGES.name => {
                        exchanges(session, namespace, &mut writer).await?;
                    }
                    _ => bindings(session, namespace, &mut writer).await?,
                }
            }
            writer.finish().await?;
        }
        self.db = Some(db);
        Ok(())
    }

    async fn connect(&mut self) -> Result<Connection> {
        let mut db = Connection::connect(&self.url).await?;
        let word = schema::word(db.dialect());
        for table in [&QUEUES, &EXCHANGES, &BINDINGS] {
            table.prepare(&mut db, self.migrate).await.map_err(|error| {
                error.with_fix(format!("`courant sql schema {word}` prints their definitions"))
            })?;
        }
        Ok(db)
    }

    fn session(&self, namespace: &str) -> Result<courant::EmbeddedSession> {
        let principal = Arc::new(Principal::unrestricted("summary"));
        Ok(self.broker.internal_session(namespace, &principal, Client::default())?)
    }

    fn namespaces(&self) -> Result<Vec<String>> {
        let (mut session, mut names, mut after) = (self.session("/")?, Vec::new(), None);
        loop {
            let part = session.session().namespaces(after.as_deref(), PAGE)?;
            names.extend(part.items.iter().map(|(name, ())| name.to_string()));
            let Some(more) = part.more else { return Ok(names) };
            after = Some(more.to_string());
        }
    }
}

async fn queues(session: &mut Session, namespace: &str, writer: &mut Writer<'_>) -> Result<()> {
    let (sample, mut after) = (session.view()?, None);
    loop {
        let part = session.queues(after.as_deref(), PAGE)?;
        for (name, queue) in &part.items {
            let (name, counts) = (name.as_str(), queue.counts);
            let oldest =
                sample.queue(name).and_then(|it| it.oldest_ms).filter(|_| counts.ready > 0);
            let applied = session.applied_policies(name).ok();
            let settings =
                settings::of(applied.as_ref().map_or(&queue.policies, |it| &it.settings));
            let mut row = vec![namespace.into(), name.into()];
            let QueueCounts { ready, delayed, leased, retained, bytes, subscriptions, .. } = counts;
            row.extend([ready, delayed, leased, retained, bytes].map(count));
            row.extend([subscriptions.into(), time(oldest), json!(settings).to_string().into()]);
            writer.put(hash(&row[..2]), row);
        }
        writer.flush().await?;
        let Some(more) = part.more else { return Ok(()) };
        after = Some(more.to_string());
    }
}

async fn exchanges(session: &mut Session, namespace: &str, writer: &mut Writer<'_>) -> Result<()> {
    let mut after = None;
    loop {
        let part = session.exchanges(after.as_deref(), PAGE)?;
        for (name, ListedExchange { spec, alternate, bindings }) in &part.items {
            let row = vec![
                namespace.into(),
                name.as_str().into(),
                spec.kind.as_str().into(),
                alternate.as_ref().map(courant::Name::as_str).into(),
                spec.is_internal.into(),
                spec.auto_delete.into(),
                count(*bindings),
            ];
            writer.put(hash(&row[..2]), row);
        }
        writer.flush().await?;
        let Some(more) = part.more else { return Ok(()) };
        after = Some(more.to_string());
    }
}

async fn bindings(session: &mut Session, namespace: &str, writer: &mut Writer<'_>) -> Result<()> {
    let mut after = None;
    loop {
        let (found, more) = session.bindings(None, after.as_ref(), PAGE)?;
        for binding in &found {
            let row = binding_row(namespace, binding);
            writer.put(hash(&row), row);
        }
        writer.flush().await?;
        if more.is_none() {
            return Ok(());
        }
        after = more;
    }
}

fn binding_row(namespace: &str, binding: &ListedBinding) -> Vec<Value> {
    let kind = if matches!(binding.target, Target::Queue(_)) { "queue" } else { "exchange" };
    let names = [namespace, binding.exchange.as_str(), kind, binding.to.as_str()];
    let mut row = Vec::from(names.map(Value::from));
    let is_by_headers = binding.kind == ExchangeKind::Headers;
    match is_by_headers.then(|| HeaderFilter::decode(&binding.key)).flatten() {
        Some(HeaderFilter { mode, headers }) => {
            let headers: Ordered<HeaderValue> =
                headers.iter().map(|it| (it.name.to_owned(), value_out(it.value).into())).collect();
            let headers = serde_json::to_string(&headers).ok();
            row.extend([Value::Null, headers.into(), mode.as_str().into()]);
        }
        None => row.extend([text(&binding.key[..]), Value::Null, Value::Null]),
    }
    row
}

/// Percent-encodes the characters of a text that are not ASCII.
fn as_ascii(value: Value) -> Value {
    match value {
        Value::Text(text) => Value::Text(utf8_percent_encode(&text, CONTROLS).to_string()),
        other => other,
    }
}

/// Hashes values. The result may differ between releases, which only rewrites the rows once.
fn hash(values: &[Value]) -> i64 {
    let mut hasher = DefaultHasher::new();
    for value in values {
        match value {
            Value::Int(number) | Value::Timestamp(number) => (0_u8, number).hash(&mut hasher),
            other => (1_u8, other.as_bytes()).hash(&mut hasher),
        }
    }
    hasher.finish().cast_signed()
}

/// Brings one table in line with the rows that it is given.
struct Writer<'a> {
    db: &'a mut Connection,
    table: &'static ReportTable,
    owner: i64,
    /// The `row_hash` of each stored row that has not been seen in this round.
    stored: HashMap<i64, i64>,
    seen: HashSet<i64>,
    changed: Vec<Vec<Value>>,
}

impl<'a> Writer<'a> {
    async fn load(db: &'a mut Connection, table: &'static ReportTable, owner: i64) -> Result<Self> {
        let mut stored = HashMap::new();
        for row in db.query(&format!("SELECT row_id, row_hash FROM {}", table.name), &[]).await? {
            stored.insert(row.int(0)?, row.opt_int(1)?.unwrap_or(0));
        }
        Ok(Self { db, table, owner, stored, seen: HashSet::new(), changed: Vec::new() })
    }

    fn put(&mut self, id: i64, mut row: Vec<Value>) {
        let contents = hash(&row);
        if self.seen.insert(id) && self.stored.remove(&id) != Some(contents) {
            row.extend([Value::Int(id), Value::Int(contents)]);
            self.changed.push(row);
        }
    }

    async fn flush(&mut self) -> Result<()> {
        if self.changed.is_empty() {
            tokio::task::yield_now().await;
            return Ok(());
        }
        let rows = std::mem::take(&mut self.changed);
        if self.try_upsert(rows.clone()).await? {
            return Ok(());
        }
        for row in rows {
            if !self.try_upsert(vec![row.clone()]).await? {
                let row = row.into_iter().map(as_ascii).collect();
                self.write(self.table.upsert(self.db.dialect(), vec![row])).await?;
            }
        }
        Ok(())
    }

    /// Returns false if the database rejects a value, such as a character that its encoding lacks.
    async fn try_upsert(&mut self, rows: Vec<Vec<Value>>) -> Result<bool> {
        match self.write(self.table.upsert(self.db.dialect(), rows)).await {
            Err(error) if is_kind(&error, ErrorKind::Invalid) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Deletes the rows of the objects that no longer exist.
    async fn finish(mut self) -> Result<()> {
        let sql = format!("DELETE FROM {} WHERE row_id = ?", self.table.name);
        let sql = self.db.dialect().bind(&sql);
        let gone: Vec<i64> = self.stored.keys().copied().collect();
        for ids in gone.chunks(PAGE) {
            let delete = |id: &i64| Statement::new(sql.as_str(), vec![Value::Int(*id)]);
            let statements = ids.iter().map(delete).collect();
            self.write(statements).await?;
        }
        Ok(())
    }

    async fn write(&mut self, mut statements: Vec<Statement>) -> Result<()> {
        // The guard takes no lock, which would delay the renewal of the lease and a takeover.
        let guard = self.db.dialect().bind("SELECT 1 FROM courant_owner WHERE owner = ?");
        statements.insert(0, Statement::guard(guard, vec![Value::Int(self.owner)]));
        self.db.batch(&statements).await?;
        Ok(())
    }
}
