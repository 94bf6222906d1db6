//! The W3C trace context that a message carries in its headers.

use courant_engine::{Properties, Value};

/// The header that identifies the trace and the parent span.
pub const TRACEPARENT: &str = "traceparent";
/// The header that carries vendor-specific trace data.
pub const TRACESTATE: &str = "tracestate";
/// The length of `tracestate` that the standard requires to be propagated.
const STATE_BYTES_MAX: usize = 512;

/// The trace context in which a message was published.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TraceContext {
    /// The trace ID.
    pub trace_id: u128,
    /// The ID of the publisher's span.
    pub span_id: u64,
    /// The `tracestate` header, or empty if it is missing or longer than 512 bytes.
    pub state: String,
}

impl TraceContext {
    /// Returns the trace context of a message, if it is valid and sampled.
    pub(crate) fn sampled(properties: &Properties<'_>) -> Option<Self> {
        let parent = properties.trace.or_else(|| header(properties, TRACEPARENT))?;
        let mut fields = parent.trim().split('-');
        let mut hex = |digits| {
            let field = fields.next().filter(|field| field.len() == digits)?;
            u128::from_str_radix(field, 16).ok().filter(|_| !field.starts_with('+'))
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        // Later versions may add fields.
        let is_valid = version != 0xff && (version > 0 || fields.next().is_none());
        if !is_valid || trace_id == 0 || span_id == 0 || flags & 1 == 0 {
            return None;
        }
        let state = header(properties, TRACESTATE).filter(|state| state.len() <= STATE_BYTES_MAX);
        let state = state.unwrap_or_default().to_owned();
        Some(Self { trace_id, span_id: u64::try_from(span_id).ok()?, state })
    }
}

fn header<'a>(properties: &Properties<'a>, name: &str) -> Option<&'a str> {
    match properties.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?.value {
        Value::Text(text) => Some(text),
        // Some AMQP clients send all strings as bytes.
        Value::Bytes(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use courant_engine::Header;

    const IDS: &str = "000000000000000000000000000000ab-00000000000000cd";

    fn ids(name: &str, value: Value<'_>) -> Option<(u128, u64)> {
        let properties = Properties { headers: &[Header { name, value }], ..Properties::NONE };
        TraceContext::sampled(&properties).map(|context| (context.trace_id, context.span_id))
    }

    #[test]
    fn only_a_valid_and_sampled_parent_counts() {
        for good in ["00-IDS-01", "00-IDS-03", " 00-IDS-01 ", "01-IDS-01-more"] {
            let text = good.replace("IDS", IDS);
            assert_eq!(ids(TRACEPARENT, Value::Text(&text)), Some((0xab, 0xcd)), "{good}");
            assert_eq!(ids("TraceParent", Value::Bytes(text.as_bytes())), Some((0xab, 0xcd)));
        }
        for bad in
            ["", "00-IDS-00", "ff-IDS-01", "00-IDS-01-x", "00-IDS", "00-0IDS-01", "+0-IDS-01"]
        {
            assert_eq!(ids(TRACEPARENT, Value::Text(&bad.replace("IDS", IDS))), None, "{bad}");
        }
        for id in ["ab", "cd"] {
            let zeroed = format!("00-{IDS}-01").replace(id, "00");
            assert_eq!(ids(TRACEPARENT, Value::Text(&zeroed)), None, "{zeroed}");
        }
    }
}
