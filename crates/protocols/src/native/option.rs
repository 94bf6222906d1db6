//! Converts strings and headers to and from command options.

use courant::convert::properties::{delivered_rows, trace_header};
use courant::{ConfirmLevel, Header, Properties, Refusal, Refused, Value};
use courant_wire::Text;
use courant_wire::envelope::HeaderValue;
use courant_wire::property::Scalar;
use courant_wire::text::{Confirm, HeaderField, HeaderForm, Key, Line, Options};

/// Returns the unescaped name and value of a header.
pub(crate) fn read_header(header: HeaderField<'_>) -> Result<(String, HeaderValue), Refused> {
    let value = match header.form {
        HeaderForm::Text => HeaderValue::Text(unescape(&header.value)?),
        // The decoder has checked that it is an integer.
        HeaderForm::Int => HeaderValue::Int(header.int().unwrap_or_default()),
        HeaderForm::Bool => HeaderValue::Bool(header.value.raw() == b"yes"),
        HeaderForm::Null => HeaderValue::Null,
    };
    Ok((unescape(&header.name)?, value))
}

/// Writes headers, each by its type.
pub(crate) fn headers<'o>(mut line: Line<'o>, headers: &[Header<'_>]) -> Line<'o> {
    for Header { name, value } in headers {
        let name = name.as_bytes();
        line = match value {
            Value::Null => line.typed_header(HeaderForm::Null, name, b""),
            Value::Bool(true) => line.typed_header(HeaderForm::Bool, name, b"yes"),
            Value::Bool(false) => line.typed_header(HeaderForm::Bool, name, b"no"),
            Value::Int(int) => line.typed_header(HeaderForm::Int, name, int.to_string().as_bytes()),
            Value::Float(value) => line.header(name, value.to_string().as_bytes()),
            Value::Text(value) => line.header(name, value.as_bytes()),
            Value::Bytes(value) => line.header(name, value),
            Value::Time(value) => line.header(name, value.to_string().as_bytes()),
        };
    }
    line
}

pub(crate) fn not_text(what: &str) -> Refused {
    Refused::about(Refusal::NotUtf8, what)
}

/// The value of an option that is text.
pub(crate) fn text(options: &Options<'_>, key: Key) -> Result<Option<String>, Refused> {
    options.get(key).map(|value| unescape(&value)).transpose()
}

/// Returns the options of a DECLARE that the decoder does not know, unescaped.
pub(crate) fn words<'a>(options: &Options<'a>) -> Result<Vec<(&'a str, String)>, Refused> {
    let unescaped = options.policies().map(|(name, value)| {
        let mut buffer = Vec::new();
        let value = std::str::from_utf8(value.bytes(&mut buffer).unwrap_or(value.raw()));
        Ok((name, value.map_err(|_| not_text("an option"))?.to_owned()))
    });
    unescaped.collect()
}

fn unescape(value: &Text<'_>) -> Result<String, Refused> {
    let mut buffer = Vec::new();
    let bytes = value.bytes(&mut buffer).map_err(|_| not_text("an option"))?;
    String::from_utf8(bytes.to_vec()).map_err(|_| not_text("an option"))
}

/// Writes what a publisher said beside the body.
pub(crate) fn properties<'o>(line: Line<'o>, properties: &Properties<'_>) -> Line<'o> {
    let line = headers(line, properties.headers);
    let line = headers(line, trace_header(properties).as_slice());
    delivered_rows(properties).fold(line, |line, (row, value)| match value {
        Scalar::Bytes(bytes) => line.text(row.text, bytes),
        Scalar::Number(number) => line.number(row.text, number),
    })
}

pub(super) fn level_in(level: Confirm) -> ConfirmLevel {
    match level {
        Confirm::Memory => ConfirmLevel::Memory,
        Confirm::Written => ConfirmLevel::Written,
        Confirm::Committed => ConfirmLevel::Committed,
    }
}

pub(super) fn level_out(level: ConfirmLevel) -> Confirm {
    match level {
        ConfirmLevel::Memory => Confirm::Memory,
        ConfirmLevel::Written => Confirm::Written,
        ConfirmLevel::Committed => Confirm::Committed,
    }
}
