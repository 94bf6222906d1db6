//! The SQLite driver. Each call runs on Tokio's blocking threads.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rusqlite::types::ValueRef;
use rusqlite::{ErrorCode, OpenFlags};

use super::{Driver, Request, STATEMENTS_MAX, checked, no_arrays, text_or_blob};
use crate::error::{Error, ErrorKind};
use crate::statement::{Outcome, Statement};
use crate::timestamp;
use crate::value::{Row, Value};

/// The pause between attempts to get a lock. SQLite's own handler backs off to 100 ms, and then
/// rarely finds the short gaps between the commits of a busy writer.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

/// These settings take effect only before the first write. Large pages suit large blobs, and
/// incremental vacuum lets the file shrink.
const NEW_FILE: &str = "PRAGMA page_size = 16384; PRAGMA auto_vacuum = INCREMENTAL";

const SESSION: &str = "PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; \
                       PRAGMA journal_size_limit = 16777216; PRAGMA journal_mode = WAL";

/// Closing any descriptor of a file drops all of the process's POSIX locks on it. No connection may
/// therefore open a file while another thread is still creating it.
static CREATING: Mutex<()> = Mutex::new(());

pub(super) struct Sqlite {
    /// `None` while a call runs, and after the file has disappeared. The mutex provides `Sync`.
    file: Mutex<Option<File>>,
    _waiter: Waiter,
}

/// Ends the wait for a lock when it is dropped, because then nobody needs the result.
struct Waiter(Arc<AtomicBool>);

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

struct File {
    connection: rusqlite::Connection,
    path: PathBuf,
    /// The device and the inode.
    identity: (u64, u64),
}

/// A [`Request`] that can move to another thread.
enum Job {
    One(Statement),
    Script(String),
    Batch(Vec<Statement>),
    Rollback,
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Error::new(ErrorKind::Connection, error.to_string()))?
}

impl Sqlite {
    pub(super) async fn open(path: &Path, create: bool, wait: Duration) -> Result<Self, Error> {
        // SQLite would read a relative path that starts with `file:` as a URI.
        let path = std::path::absolute(path).map_err(|error| from_io(&error))?;
        let waiter = Waiter(Arc::new(AtomicBool::new(true)));
        let is_wanted = Arc::clone(&waiter.0);
        let file = blocking(move || File::open(path, create, wait, &is_wanted)).await?;
        Ok(Self { file: Mutex::new(Some(file)), _waiter: waiter })
    }
}

impl Driver for Sqlite {
    fn call<'a>(&'a mut self, request: Request<'a>) -> BoxFuture<'a, Result<Vec<Outcome>, Error>> {
        let job = match request {
            Request::One(sql, params) => Job::One(Statement::new(sql, params.to_vec())),
            Request::Script(sql) => Job::Script(sql.to_owned()),
            Request::Batch(statements) => Job::Batch(statements.to_vec()),
            Request::Begin => Job::Script("BEGIN IMMEDIATE".to_owned()),
            Request::Rollback => Job::Rollback,
        };
        Box::pin(async move {
            let file = self.file.get_mut().take().ok_or_else(vanished)?;
            let (file, result) = blocking(move || {
                let result = file.run(&job);
                // SQLite continues to write to a deleted file, and those commits are lost.
                file.check_identity()?;
                Ok((file, result))
            })
            .await?;
            *self.file.get_mut() = Some(file);
            result
        })
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        // The last connection writes a checkpoint when it closes.
        Box::pin(async move {
            let _ = tokio::task::spawn_blocking(move || drop(self)).await;
        })
    }

    fn is_closed(&self) -> bool {
        self.file.lock().is_none()
    }
}

impl File {
    fn open(
        path: PathBuf,
        create: bool,
        wait: Duration,
        is_wanted: &Arc<AtomicBool>,
    ) -> Result<Self, Error> {
        let metadata = find_or_create(&path, create)?;
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection =
            rusqlite::Connection::open_with_flags(&path, flags).map_err(translate)?;
        connection.set_prepared_statement_cache_capacity(STATEMENTS_MAX);
        let pause = |is_wanted: &AtomicBool, since: Instant, wait: Duration| {
            std::thread::sleep(BUSY_PAUSE);
            is_wanted.load(Ordering::Relaxed) && since.elapsed() < wait
        };
        let (flag, started) = (Arc::clone(is_wanted), Instant::now());
        let mut since = started;
        let handler = move |attempts: i32| {
            if attempts == 0 {
                since = Instant::now();
            }
            pause(&flag, since, wait)
        };
        connection.busy_handler(Some(handler)).map_err(translate)?;
        let setup =
            if metadata.len() == 0 { format!("{NEW_FILE}; {SESSION}") } else { SESSION.to_owned() };
        // A change of the journal mode can fail without calling the busy handler.
        while let Err(error) = connection.execute_batch(&setup).map_err(translate) {
            if error.kind() != ErrorKind::Busy || !pause(is_wanted, started, wait) {
                return Err(error);
            }
        }
        Ok(Self { connection, path, identity: (metadata.dev(), metadata.ino()) })
    }

    fn check_identity(&self) -> Result<(), Error> {
        match std::fs::metadata(&self.path) {
            Ok(now) if (now.dev(), now.ino()) == self.identity => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(from_io(&error)),
            _ => Err(vanished()),
        }
    }

    fn run(&self, job: &Job) -> Result<Vec<Outcome>, Error> {
        match job {
            Job::One(statement) => Ok(vec![self.one(&statement.sql, &statement.params)?]),
            Job::Script(sql) => {
                self.connection.execute_batch(sql).map(|()| Vec::new()).map_err(translate)
            }
            Job::Batch(statements) => {
                self.batch(statements).or_else(|error| self.rollback().and(Err(error)))
            }
            Job::Rollback => self.rollback().map(|()| Vec::new()),
        }
    }

    fn batch(&self, statements: &[Statement]) -> Result<Vec<Outcome>, Error> {
        self.one("BEGIN IMMEDIATE", &[])?;
        let run = |each: &Statement| checked(each, self.one(&each.sql, &each.params)?);
        let outcomes = statements.iter().map(run).collect::<Result<_, _>>()?;
        self.one("COMMIT", &[])?;
        Ok(outcomes)
    }

    fn rollback(&self) -> Result<(), Error> {
        // Some errors have already ended the transaction.
        if self.connection.is_autocommit() {
            return Ok(());
        }
        let result = self.connection.execute_batch("ROLLBACK");
        result.map_err(|error| Error::new(ErrorKind::Connection, error.to_string()))
    }

    fn one(&self, sql: &str, params: &[Value]) -> Result<Outcome, Error> {
        let mut statement = self.connection.prepare_cached(sql).map_err(translate)?;
        let (expected, given) = (statement.parameter_count(), params.len());
        if expected != given {
            let message = format!("wrong number of parameters: expected {expected}, got {given}");
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        for (index, value) in params.iter().enumerate() {
            let time;
            let value = match value {
                Value::Null => ValueRef::Null,
                Value::Int(number) => ValueRef::Integer(*number),
                Value::Float(number) => ValueRef::Real(*number),
                Value::Text(text) => ValueRef::Text(text.as_bytes()),
                Value::Blob(bytes) => ValueRef::Blob(bytes),
                Value::Timestamp(micros) => {
                    time = timestamp::text(*micros);
                    ValueRef::Text(time.as_bytes())
                }
                Value::Array(_) => return Err(no_arrays()),
            };
            statement.raw_bind_parameter(index + 1, value).map_err(translate)?;
        }
        let changes_before = self.connection.total_changes();
        let mut outcome = Outcome::default();
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next().map_err(translate)? {
            let columns = 0..row.as_ref().column_count();
            let values = columns.map(|column| row.get_ref(column).map(owned));
            outcome.rows.push(Row(values.collect::<Result<_, _>>().map_err(translate)?));
        }
        // `changes` keeps its value across statements that change no rows, such as a query.
        if self.connection.total_changes() != changes_before {
            outcome.affected = self.connection.changes();
        }
        Ok(outcome)
    }
}

/// Only the owner may read a new file, because it will hold messages and password hashes.
fn find_or_create(path: &Path, create: bool) -> Result<std::fs::Metadata, Error> {
    let _creating = CREATING.lock();
    if create && !path.exists() {
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let message = "the directory of the file does not exist";
                return Err(Error::new(ErrorKind::MissingDatabase, message));
            }
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(from_io(&error));
            }
            _ => {}
        }
    }
    let metadata = std::fs::metadata(path).map_err(|error| from_io(&error))?;
    if metadata.is_dir() {
        let message = "the path is a directory. Add a file name, such as courant.db";
        return Err(Error::new(ErrorKind::Url, message));
    }
    Ok(metadata)
}

fn owned(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => Value::Int(number),
        ValueRef::Real(number) => Value::Float(number),
        ValueRef::Text(bytes) => text_or_blob(bytes.to_vec()),
        ValueRef::Blob(bytes) => bytes.into(),
    }
}

fn vanished() -> Error {
    Error::new(ErrorKind::MissingDatabase, "the database file was deleted or replaced while in use")
}

fn from_io(error: &io::Error) -> Error {
    let kind = match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            return Error::new(ErrorKind::MissingDatabase, "the database file does not exist");
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            ErrorKind::Permission
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
        _ => ErrorKind::Connection,
    };
    Error::new(kind, error.to_string())
}

/// Classifies the errors that share SQLite's generic code. Turso uses the same messages.
pub(super) fn kind_of_message(message: &str) -> ErrorKind {
    if message.contains("no such table") {
        ErrorKind::MissingTable
    } else if message.contains("no such column") || message.contains("has no column named") {
        ErrorKind::MissingColumn
    } else {
        ErrorKind::Other
    }
}

fn translate(error: rusqlite::Error) -> Error {
    let (code, message) = match error {
        rusqlite::Error::SqlInputError { error, msg, .. } => (Some(error.code), msg),
        other => (other.sqlite_error_code(), other.to_string()),
    };
    let kind = match code {
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => ErrorKind::Busy,
        Some(ErrorCode::DiskFull | ErrorCode::OutOfMemory) => ErrorKind::Full,
        Some(ErrorCode::PermissionDenied | ErrorCode::ReadOnly | ErrorCode::CannotOpen) => {
            ErrorKind::Permission
        }
        // A commit that failed this way may be found after the file is opened again.
        Some(ErrorCode::SystemIoFailure | ErrorCode::FileLockingProtocolFailed) => {
            ErrorKind::Connection
        }
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => ErrorKind::Corrupt,
        Some(ErrorCode::ConstraintViolation) => ErrorKind::Constraint,
        Some(ErrorCode::TooBig) => ErrorKind::TooLarge,
        _ => kind_of_message(&message),
    };
    Error::new(kind, message)
}
