//! The JSON of `/v2/pipeline` (the Hrana protocol, version 2).
//!
//! The server runs every step of a batch whose condition holds, even after an error. Each step is
//! therefore conditional on the success of the one before it.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::Deserialize;

use crate::driver::sqlite::kind_of_message;
use crate::driver::{guard_failed, no_arrays};
use crate::error::{Error, ErrorKind};
use crate::statement::{Outcome, Statement};
use crate::timestamp;
use crate::value::{Row, Value};

const START: &str = r#"{"baton":null,"requests":[{"type":"batch","batch":{"steps":["#;

/// What the result of a step means.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Only its error matters.
    Control,
    Statement,
    Guard,
    /// `SELECT changes()` for the step before it. `tursodb` always reports 0 affected rows.
    Changes,
    /// It fails if the error before it has already ended the transaction.
    Rollback,
}

/// A request under construction. The JSON is written directly, because blobs are most of it and
/// their Base64 needs no escaping.
#[derive(smart_default::SmartDefault)]
pub(super) struct Plan {
    #[default(START.to_owned())]
    json: String,
    steps: Vec<Step>,
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

pub(super) fn close(baton: &str) -> String {
    format!(r#"{{"baton":{},"requests":[{{"type":"close"}}]}}"#, quoted(baton))
}

impl Plan {
    pub(super) fn control(&mut self, sql: &str) {
        self.open(Step::Control, sql);
        self.json.push_str("]}}");
    }

    pub(super) fn statement(&mut self, sql: &str, params: &[Value]) -> Result<(), Error> {
        self.step(Step::Statement, sql, params)?;
        let verb = sql.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
        if matches!(verb.as_str(), "INSERT" | "UPDATE" | "DELETE" | "REPLACE" | "WITH") {
            self.step(Step::Changes, "SELECT changes()", &[])?;
        }
        Ok(())
    }

    pub(super) fn transaction(&mut self, statements: &[Statement]) -> Result<(), Error> {
        self.control("BEGIN IMMEDIATE");
        for Statement { sql, params, is_guard } in statements {
            if *is_guard {
                // A condition can test only for an error, and `abs` of the lowest integer is one.
                let sql = format!(
                    "SELECT abs(CASE WHEN EXISTS ({sql}) THEN 0 ELSE -9223372036854775807 - 1 END)"
                );
                self.step(Step::Guard, &sql, params)?;
            } else {
                self.statement(sql, params)?;
            }
        }
        self.control("COMMIT");
        let commit = self.steps.len() - 1;
        let began = r#"{"type":"ok","step":0}"#;
        let failed = format!(r#"{{"type":"not","cond":{{"type":"ok","step":{commit}}}}}"#);
        let _ = write!(self.json, r#",{{"condition":{{"type":"and","conds":[{began},{failed}]}},"#);
        self.json.push_str(r#""stmt":{"sql":"ROLLBACK","want_rows":false,"args":[]}}"#);
        self.steps.push(Step::Rollback);
        Ok(())
    }

    /// Writes a step up to its first argument.
    fn open(&mut self, step: Step, sql: &str) {
        match self.steps.len().checked_sub(1) {
            Some(last) => {
                let _ = write!(self.json, r#",{{"condition":{{"type":"ok","step":{last}}},"#);
            }
            None => self.json.push('{'),
        }
        let _ = write!(self.json, r#""stmt":{{"sql":{},"want_rows":true,"args":["#, quoted(sql));
        self.steps.push(step);
    }

    fn step(&mut self, step: Step, sql: &str, params: &[Value]) -> Result<(), Error> {
        self.open(step, sql);
        let json = &mut self.json;
        for (index, value) in params.iter().enumerate() {
            json.push_str(if index == 0 { r#"{"type":"# } else { r#",{"type":"# });
            let _ = match value {
                Value::Null => json.write_str(r#""null""#),
                Value::Int(number) => write!(json, r#""integer","value":"{number}""#),
                Value::Float(number) if number.is_finite() => {
                    write!(json, r#""float","value":{number:?}"#)
                }
                Value::Float(_) => {
                    return Err(Error::new(ErrorKind::Invalid, "a number is not finite"));
                }
                Value::Text(text) => write!(json, r#""text","value":{}"#, quoted(text)),
                Value::Timestamp(micros) => {
                    write!(json, r#""text","value":"{}""#, timestamp::text(*micros))
                }
                Value::Blob(bytes) => {
                    json.push_str(r#""blob","base64":""#);
                    STANDARD_NO_PAD.encode_string(bytes, json);
                    json.write_char('"')
                }
                Value::Array(_) => return Err(no_arrays()),
            };
            json.push('}');
        }
        json.push_str("]}}");
        Ok(())
    }

    /// Finishes the request.
    pub(super) fn body(&mut self, closes_stream: bool) -> String {
        self.json.push_str(if closes_stream { r#"]}},{"type":"close"}]}"# } else { "]}}]}" });
        std::mem::take(&mut self.json)
    }

    pub(super) fn outcomes(&self, response: Response) -> Result<Vec<Outcome>, Error> {
        let first = response.results.into_iter().next().ok_or_else(|| malformed("no result"))?;
        if let Some(error) = first.error {
            return Err(error.translate());
        }
        let batch = first.response.and_then(|reply| reply.result);
        let batch = batch.ok_or_else(|| malformed("no batch"))?;
        let mut results = batch.step_results.into_iter();
        let mut errors = batch.step_errors.into_iter();
        let mut outcomes: Vec<Outcome> = Vec::new();
        for step in self.steps.iter().filter(|step| **step != Step::Rollback) {
            if let Some(error) = errors.next().flatten() {
                let is_unmet = *step == Step::Guard && error.message.contains("integer overflow");
                return Err(if is_unmet { guard_failed() } else { error.translate() });
            }
            let result = results.next().flatten().ok_or_else(|| malformed("a step did not run"))?;
            let rows = result.rows.into_iter().map(row).collect::<Result<Vec<_>, _>>()?;
            match step {
                Step::Statement => outcomes.push(Outcome { rows, affected: 0 }),
                Step::Guard => outcomes.push(Outcome::default()),
                Step::Changes => {
                    if let (Some(outcome), Some(row)) = (outcomes.last_mut(), rows.first()) {
                        outcome.affected = row.int(0)?.unsigned_abs();
                    }
                }
                Step::Control | Step::Rollback => {}
            }
        }
        Ok(outcomes)
    }
}

/// The statement may have run, so this counts as a lost connection.
fn malformed(cause: impl std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::Connection,
        format!("the response is not that of a Turso server: {cause}"),
    )
}

#[derive(Deserialize)]
pub(super) struct Response {
    pub(super) baton: Option<String>,
    results: Vec<RequestResult>,
}

impl Response {
    pub(super) fn parse(body: &[u8]) -> Result<Self, Error> {
        serde_json::from_slice(body).map_err(malformed)
    }
}

#[derive(Deserialize)]
struct RequestResult {
    response: Option<Reply>,
    error: Option<ServerError>,
}

#[derive(Deserialize)]
struct Reply {
    result: Option<BatchResult>,
}

#[derive(Deserialize)]
struct BatchResult {
    step_results: Vec<Option<StepResult>>,
    step_errors: Vec<Option<ServerError>>,
}

#[derive(Deserialize)]
struct StepResult {
    rows: Vec<Vec<Cell>>,
}

#[derive(Deserialize)]
struct Cell {
    #[serde(rename = "type")]
    kind: CellKind,
    #[serde(default)]
    value: serde_json::Value,
    #[serde(default)]
    base64: String,
}

#[derive(Deserialize, Clone, Copy)]
#[serde(rename_all = "lowercase")]
enum CellKind {
    Null,
    Integer,
    Float,
    Text,
    Blob,
}

fn row(cells: Vec<Cell>) -> Result<Row, Error> {
    let value = |cell: Cell| match (cell.kind, cell.value) {
        (CellKind::Null, _) => Some(Value::Null),
        (CellKind::Integer, number) => number.as_str()?.parse().ok().map(Value::Int),
        (CellKind::Float, number) => number.as_f64().map(Value::Float),
        (CellKind::Text, serde_json::Value::String(text)) => Some(Value::Text(text)),
        (CellKind::Text, _) => None,
        (CellKind::Blob, _) => {
            STANDARD_NO_PAD.decode(cell.base64.trim_end_matches('=')).ok().map(Value::from)
        }
    };
    let values: Option<_> = cells.into_iter().map(value).collect();
    values.map(Row).ok_or_else(|| malformed("a value is not valid"))
}

#[derive(Deserialize)]
struct ServerError {
    message: String,
    code: Option<String>,
}

impl ServerError {
    /// libSQL has specific codes, whereas `tursodb` has only messages.
    fn translate(self) -> Error {
        const SIGNS: [(ErrorKind, &[&str]); 8] = [
            (ErrorKind::Constraint, &["sqlite_constraint", "constraint failed"]),
            (ErrorKind::Busy, &["sqlite_busy", "is locked", "is busy", "transaction_timeout"]),
            (ErrorKind::Full, &["sqlite_full", "is full", "no space left", "storage full"]),
            (ErrorKind::Permission, &["sqlite_auth", "not authorized", "forbidden", "blocked"]),
            (ErrorKind::ReadOnly, &["sqlite_readonly", "readonly", "read-only"]),
            (ErrorKind::TooLarge, &["too_large", "sqlite_toobig", "too big"]),
            (ErrorKind::Corrupt, &["corrupt", "malformed"]),
            (ErrorKind::Connection, &["sqlite_ioerr", "i/o error", "stream_expired"]),
        ];
        let mut kind = kind_of_message(&self.message);
        if kind == ErrorKind::Other {
            let text = format!("{} {}", self.code.unwrap_or_default(), self.message).to_lowercase();
            let found = SIGNS.iter().find(|(_, signs)| signs.iter().any(|s| text.contains(s)));
            kind = found.map_or(kind, |(kind, _)| *kind);
        }
        Error::new(kind, self.message)
    }
}
