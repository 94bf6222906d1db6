//! Ensures that an outbox table has one relay, through a row in `courant_relays`.
//!
//! The row names the queue that holds the table's receipts. Only the store that contains this queue
//! knows which rows have been published, so a broker with another store never takes a table by
//! force. Brokers that share a store, such as the nodes of a cluster, take the row at once. They
//! need no lock in the database, because only the store's owner can commit messages.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use courant::Broker;
use courant::persistent::Receipts;
use courant_sql::{Connection, Statement, Value};
use parking_lot::Mutex;

use super::settings::Settings;
use crate::sql::schema;

/// The name of the outbox that uses each receipts ID in this broker.
#[derive(Debug, Clone, Default)]
pub(in crate::sql) struct Claims(Arc<Mutex<HashMap<String, String>>>);

impl Claims {
    fn claim(&self, receipts_id: &str, outbox: &str) -> Result<()> {
        let mut claims = self.0.lock();
        let first = claims.entry(receipts_id.to_owned()).or_insert_with(|| outbox.to_owned());
        ensure!(
            first.as_str() == outbox,
            "outbox {first:?} relays the same table or a copy of it. Remove one of the two \
             outboxes, or delete the row in the copy's {}",
            schema::RELAYS
        );
        Ok(())
    }
}

/// A row of `courant_relays`.
struct Holder {
    outbox: String,
    receipts_id: String,
    run_id: String,
    epoch: i64,
    is_released: bool,
}

pub(super) struct Fence {
    outbox: String,
    /// The quoted name of `courant_relays`, which is in the schema of the outbox table.
    relays: String,
    /// The key of the row. It is in lowercase, because some databases ignore the case of names.
    table: String,
    /// The ID of the receipts that this relay last used, or a new one.
    receipts_id: String,
    /// Identifies this run of the relay.
    run_id: String,
    /// The epoch that this run last wrote, if it has ever held the table.
    epoch: Option<i64>,
    /// Whether this run has seen the table in the hands of another store.
    was_denied: bool,
    claims: Claims,
}

impl Fence {
    pub(super) fn new(settings: &Settings, claims: Claims) -> Result<Self> {
        let schema = settings.outbox.table.strip_suffix(settings.bare_table()).unwrap_or_default();
        Ok(Self {
            outbox: settings.outbox.name.clone(),
            relays: settings.url.dialect().quote(&format!("{schema}{}", schema::RELAYS))?,
            table: settings.bare_table().to_ascii_lowercase(),
            receipts_id: random_id()?,
            run_id: random_id()?,
            epoch: None,
            was_denied: false,
            claims,
        })
    }

    /// Makes this run the table's relay, and returns the table's receipts.
    pub(super) async fn take(&mut self, db: &mut Connection, broker: &Broker) -> Result<Receipts> {
        let holder = self.read(db).await?;
        let receipts_id = match &holder {
            Some(holder) => self.receipts_after(holder, broker)?,
            None => self.receipts_id.clone(),
        };
        self.claims.claim(&receipts_id, &self.outbox)?;
        let mut receipts = broker.persistent().receipts(&receipts_id)?;
        // This comes between reading and replacing the row, so that a former leader cannot replace
        // the row of its successor.
        receipts.confirm_ownership().await.context("cannot write to the write-ahead log")?;
        let last = holder.as_ref().map(|it| it.epoch).max(self.epoch);
        let epoch = last.unwrap_or(0).saturating_add(1);
        let mut params = vec![Value::Int(epoch)];
        params.extend([&self.outbox, &receipts_id, &self.run_id, &self.table].map(Value::from));
        let relays = &self.relays;
        let sql = if let Some(holder) = holder {
            params.extend([holder.run_id.into(), Value::Int(holder.epoch)]);
            format!(
                "UPDATE {relays} SET epoch = ?, outbox_name = ?, receipts_id = ?, run_id = ?, \
                 released = 0 WHERE table_name = ? AND run_id = ? AND epoch = ?"
            )
        } else {
            format!(
                "INSERT INTO {relays} (epoch, outbox_name, receipts_id, run_id, table_name, \
                 released) VALUES (?, ?, ?, ?, ?, 0)"
            )
        };
        let written = db.execute(&db.dialect().bind(&sql), &params).await;
        written.with_context(|| format!("cannot write to {}", schema::RELAYS))?;
        self.verify(db).await?;
        (self.receipts_id, self.epoch, self.was_denied) = (receipts_id, Some(epoch), false);
        Ok(receipts)
    }

    /// Returns the receipts ID with which this run may succeed `holder`, or why it may not.
    fn receipts_after(&mut self, holder: &Holder, broker: &Broker) -> Result<String> {
        let Holder { outbox, receipts_id, .. } = holder;
        if broker.persistent().receipts(receipts_id)?.exists() {
            // A lower epoch comes from a restored database.
            let is_later = self.epoch.is_some_and(|epoch| holder.epoch >= epoch);
            ensure!(
                holder.is_released || holder.run_id == self.run_id || !is_later,
                "a broker with a copy of this broker's data has taken over the table. Remove the \
                 outbox from the copy's configuration, and stop the copy. If it does not stop \
                 cleanly, restart this broker"
            );
            return Ok(receipts_id.clone());
        }
        // A broker that has been waiting must not capture the table while its relay restarts.
        if holder.is_released && !self.was_denied {
            return Ok(self.receipts_id.clone());
        }
        self.was_denied = true;
        bail!(
            "the table belongs to outbox {outbox:?} of a broker with other data. To move it \
             here, stop that broker cleanly and restart this one. If that broker is gone for \
             good, run DELETE FROM {} WHERE table_name = '{}', which can publish its last batch \
             again",
            self.relays.replace(['"', '`'], ""),
            self.table
        )
    }

    /// Reads the row, and creates its table if necessary.
    async fn read(&mut self, db: &mut Connection) -> Result<Option<Holder>> {
        let (dialect, relays) = (db.dialect(), &self.relays);
        let sql = format!(
            "SELECT outbox_name, receipts_id, run_id, epoch, released FROM {relays} \
             WHERE table_name = ?"
        );
        let row = match db.query_opt(&dialect.bind(&sql), &[Value::from(&self.table)]).await {
            Err(error) if error.is_missing_table() => {
                let word = schema::word(dialect);
                let fix = format!("`courant sql schema {word} --outbox` prints its definition");
                let created = db.script(&schema::relays(dialect, relays)).await;
                let created = created.map_err(|error| error.with_fix(fix));
                created.with_context(|| format!("cannot create {}", schema::RELAYS))?;
                None
            }
            row => row.with_context(|| format!("cannot read {}", schema::RELAYS))?,
        };
        let Some(row) = row else { return Ok(None) };
        Ok(Some(Holder {
            outbox: row.text(0)?.to_owned(),
            receipts_id: row.text(1)?.to_owned(),
            run_id: row.text(2)?.to_owned(),
            epoch: row.int(3)?,
            is_released: row.int(4)? != 0,
        }))
    }

    /// Fails unless this run is still the table's relay.
    pub(super) async fn verify(&self, db: &mut Connection) -> Result<()> {
        let sql = format!("SELECT 1 FROM {} WHERE table_name = ? AND run_id = ?", self.relays);
        let row = db.query_opt(&db.dialect().bind(&sql), &self.identity()).await?;
        ensure!(row.is_some(), row_is_gone());
        Ok(())
    }

    /// Returns the condition of [`Self::verify`] for the end of a `WHERE`, and its parameters. A
    /// query with it finds nothing after another relay has taken over, without a second round trip.
    pub(super) fn condition(&self) -> (String, Vec<Value>) {
        let holder = format!("SELECT r.run_id FROM {} r WHERE r.table_name = ?", self.relays);
        (format!(" AND ({holder}) = ?"), self.identity().into())
    }

    /// Waits until the commits that this connection has seen are on disk. A commit also syncs all
    /// earlier ones, so this changes the relay's row and changes it back.
    pub(super) async fn sync_commits(&self, db: &mut Connection) -> Result<()> {
        let statements = ['+', '-'].map(|sign| {
            let change = format!("UPDATE {} SET epoch = epoch {sign} 1", self.relays);
            Statement::new(change + " WHERE table_name = ? AND run_id = ?", self.identity().into())
        });
        let synced = db.batch(&statements).await;
        let outcomes = synced.with_context(|| format!("cannot write to {}", schema::RELAYS))?;
        ensure!(outcomes.iter().all(|it| it.affected > 0), row_is_gone());
        Ok(())
    }

    /// Lets a broker with another store take the table. No published row may remain in it.
    pub(super) async fn release(&self, db: &mut Connection) -> Result<()> {
        let relays = &self.relays;
        let sql = format!("UPDATE {relays} SET released = 1 WHERE table_name = ? AND run_id = ?");
        db.execute(&db.dialect().bind(&sql), &self.identity()).await?;
        Ok(())
    }

    fn identity(&self) -> [Value; 2] {
        [&self.table, &self.run_id].map(Value::from)
    }
}

fn row_is_gone() -> String {
    format!("the relay's row in {} was replaced or deleted", schema::RELAYS)
}

fn random_id() -> Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("cannot get random bytes: {error}"))?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}
