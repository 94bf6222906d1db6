//! Converts a row into a message, or explains what is wrong with it.

use courant::persistent::is_internal;
use courant::{Destination, Header, Name, Now, Properties, WallTime};
use courant_wire::Limits;
use courant_wire::admin::Ordered;
use courant_wire::envelope::HeaderValue;
use courant_wire::limits::MS_MAX;
use courant_wire::property;
use jiff::tz::Offset;

use super::table::{COLUMNS, Key, Row};
use courant::convert::properties::value_in;

/// The longest key or content type, which is also the limit of the protocols.
const SHORT_BYTES_MAX: usize = 255;
/// The longest `created_at` that fits into a receipt.
const CREATED_BYTES_MAX: usize = 64;
/// The number of characters of an invalid value that an error shows.
const EXCERPT_CHARS: usize = 64;

/// The message of a valid row.
#[derive(Debug)]
pub(super) struct Message<'a> {
    pub(super) key: &'a Key,
    /// The value of the `destination` column.
    pub(super) destination: &'a str,
    pub(super) to: Destination<'a>,
    pub(super) payload: &'a [u8],
    /// All properties except the headers.
    pub(super) properties: Properties<'a>,
    headers: Ordered<HeaderValue>,
}

impl<'a> Message<'a> {
    /// Validates a row. The error is the text for its `error` column.
    pub(super) fn parse(row: &'a Row, now: Now) -> Result<Self, String> {
        let Row { key, size, size_max, .. } = row;
        if size > size_max {
            let is_packet = *size_max < Limits::DEFAULT.body_bytes_max;
            let fix = if is_packet { ", or raise max_allowed_packet" } else { "" };
            return Err(format!(
                "the row has {size} bytes, but the limit is {size_max}. Use a smaller payload{fix}"
            ));
        }
        let is_printable = key.1.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        if !is_printable || key.1.len() > CREATED_BYTES_MAX {
            return Err("created_at is not a valid time. Leave it to the column's default".into());
        }
        let destination = text(row, "destination")?.unwrap_or_default();
        let ttl_ms = ttl_ms(row)?;
        let deliver_at = text(row, "deliver_at")?.map(delivery_time).transpose()?.map(WallTime);
        let properties = Properties {
            content_type: short_text(row, "content_type")?,
            ordering_key: short_text(row, "ordering_key")?.map(str::as_bytes),
            dedup_key: short_text(row, "dedup_key")?.map(str::as_bytes),
            priority: priority(row)?,
            deliver_at_ms: deliver_at.map(|it| now.to_engine(it).0),
            deadline_ms: ttl_ms.map(|ttl_ms| now.engine().0.saturating_add(ttl_ms)),
            timestamp_ms: parse_time(&key.1),
            ..Properties::NONE
        };
        let to = parse_destination(destination, short_text(row, "routing_key")?)?;
        let headers = text(row, "headers")?.map(parse_headers).transpose()?.unwrap_or_default();
        Ok(Self { key, destination, to, payload: payload(row)?, properties, headers })
    }

    pub(super) fn headers(&self) -> Vec<Header<'_>> {
        self.headers
            .iter()
            .map(|(name, value)| Header { name, value: value_in(value.as_value()) })
            .collect()
    }
}

pub(super) fn destination_of(row: &Row) -> Option<&[u8]> {
    bytes(row, "destination")
}

/// Returns the value of a column, unless it is `NULL` or empty.
fn bytes<'a>(row: &'a Row, column: &str) -> Option<&'a [u8]> {
    let index = COLUMNS.iter().position(|name| *name == column)?;
    row.values.get(index)?.as_bytes().filter(|bytes| !bytes.is_empty())
}

fn text<'a>(row: &'a Row, column: &str) -> Result<Option<&'a str>, String> {
    let text = bytes(row, column).map(std::str::from_utf8).transpose();
    text.map_err(|_| format!("{column} is not valid UTF-8"))
}

fn short_text<'a>(row: &'a Row, column: &str) -> Result<Option<&'a str>, String> {
    match text(row, column)? {
        Some(text) if text.len() > SHORT_BYTES_MAX => {
            Err(format!("{column} has {} bytes, but the limit is {SHORT_BYTES_MAX}", text.len()))
        }
        text => Ok(text),
    }
}

fn ttl_ms(row: &Row) -> Result<Option<u64>, String> {
    let Some(text) = text(row, "ttl_ms")? else { return Ok(None) };
    let ms = text.parse().ok().filter(|ms| *ms <= MS_MAX);
    let invalid =
        || format!("ttl_ms must be an integer from 0 to {MS_MAX}, not {:?}", excerpt(text));
    ms.map(Some).ok_or_else(invalid)
}

fn priority(row: &Row) -> Result<Option<u8>, String> {
    let Some(text) = text(row, "priority")? else { return Ok(None) };
    let invalid = |_| format!("priority must be a non-negative integer, not {:?}", excerpt(text));
    text.parse().map(|number| Some(property::priority(number))).map_err(invalid)
}

fn payload(row: &Row) -> Result<&[u8], String> {
    let payload = match (bytes(row, "payload"), bytes(row, "payload_bytes")) {
        (Some(_), Some(_)) => {
            return Err("both payload and payload_bytes are set. Set only one of them".into());
        }
        (text, bytes) => text.or(bytes).unwrap_or_default(),
    };
    let (size, max) = (payload.len(), Limits::DEFAULT.body_bytes_max);
    if size > max {
        return Err(format!("the payload has {size} bytes, but the limit is {max}"));
    }
    Ok(payload)
}

pub(super) fn parse_destination<'a>(
    text: &'a str,
    key: Option<&'a str>,
) -> Result<Destination<'a>, String> {
    let Some((kind @ ("queue" | "topic" | "exchange"), name)) = text.split_once(':') else {
        return Err(format!(
            "{:?} is not a valid destination. Use queue:NAME, topic:NAME or exchange:NAME",
            excerpt(text)
        ));
    };
    Name::check(name.as_bytes()).map_err(|error| format!("invalid destination: {error}"))?;
    match (kind, key) {
        ("exchange", key) => Ok(Destination::Exchange(name, key.unwrap_or_default().as_bytes())),
        (_, Some(_)) => Err(format!("routing_key applies only to an exchange, not to a {kind}")),
        ("topic", None) => Ok(Destination::Topic(name)),
        _ if is_internal(name) => Err(format!("queue {name} is internal to the broker")),
        _ => Ok(Destination::Queue(name)),
    }
}

fn parse_headers(json: &str) -> Result<Ordered<HeaderValue>, String> {
    let headers: Option<Ordered<HeaderValue>> = serde_json::from_str(json).map_err(|error| {
        format!("headers must be a JSON object of strings, numbers, Booleans and nulls: {error}")
    })?;
    let headers = headers.unwrap_or_default();
    let size = |(name, value): (&str, &HeaderValue)| match value {
        HeaderValue::Text(text) => name.len() + text.len(),
        HeaderValue::Bytes(bytes) => name.len() + bytes.len(),
        _ => name.len() + size_of::<u64>(),
    };
    let (count, bytes) = (headers.0.len(), headers.iter().map(size).sum::<usize>());
    let Limits { headers_max, headers_bytes_max, .. } = Limits::DEFAULT;
    if count > headers_max {
        Err(format!("headers has {count} entries, but the limit is {headers_max}"))
    } else if bytes >= headers_bytes_max {
        Err(format!("headers has {bytes} bytes, but must have fewer than {headers_bytes_max}"))
    } else if headers.iter().any(|(name, _)| name.is_empty()) {
        Err("headers has an entry with an empty name".into())
    } else {
        Ok(headers)
    }
}

fn delivery_time(text: &str) -> Result<u64, String> {
    // A number of another length could be a date without separators, or have another unit.
    let unix_ms = || text.parse().ok().filter(|_| text.len() == 13);
    parse_time(text).or_else(unix_ms).ok_or_else(|| {
        let text = excerpt(text);
        // The parser's range ends a day before that of the databases.
        if text.starts_with("9999-12-3") || text == "infinity" {
            return format!(
                "deliver_at {text:?} is too late. Use a time that is at most 100 years from now"
            );
        }
        format!(
            "deliver_at {text:?} is not a valid time. Use YYYY-MM-DD HH:MM:SS in UTC, or add an \
             offset such as +01:00"
        )
    })
}

/// Parses an ISO 8601 time into Unix milliseconds. A time without an offset is in UTC.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    // The parser would read some numbers as dates, and ignore a time zone in brackets.
    if text.as_bytes().get(4) != Some(&b'-') || text.contains('[') {
        return None;
    }
    let has_offset = text.get("YYYY-MM-DD".len()..)?.contains(['Z', 'z', '+', '-']);
    let time: jiff::Timestamp = if has_offset {
        text.parse().ok()?
    } else {
        Offset::UTC.to_timestamp(text.parse().ok()?).ok()?
    };
    Some(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_without_an_offset_are_in_utc() {
        for text in [
            "2030-01-02 03:04:00",
            "2030-01-02T03:04",
            "2030-01-02 03:04:00.000000",
            "2030-01-02T03:04:00Z",
            "2030-01-02 03:04:00+00",
            "2030-01-02T04:34:00+01:30",
            "2030-01-01 22:04:00-05:00",
        ] {
            assert_eq!(parse_time(text), Some(1_893_553_440_000), "{text}");
        }
        assert_eq!(parse_time("1960-01-01"), Some(0));
    }

    #[test]
    fn ambiguous_times_are_rejected() {
        for text in [
            "1893553440",
            "20300102",
            "01/02/2030",
            "tomorrow",
            "infinity",
            "0000-00-00 00:00:00",
            "2030-02-30 00:00:00",
            "2030-01-02 03:04:00 CET",
            "2030-01-02T03:04:00[Europe/Berlin]",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
