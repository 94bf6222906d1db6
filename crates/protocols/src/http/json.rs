//! Checks a JSON body in one pass before it is parsed.
//!
//! A parsed value takes far more memory than its text, so values are counted first. Message
//! payloads stay text, and their contents do not count.

use courant::Refusal;

use super::problem::Problem;

/// The most values in one body, not counting the contents of payloads.
const VALUES_MAX: usize = 1_000_000;
/// The estimated memory of a parsed value.
const VALUE_BYTES: usize = 128;
/// The values of a shorter text do not count toward its memory.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

/// Counts the values of a body, and calls `see_key` with the range of each object key outside of
/// payloads. `payload_depth` is the nesting depth of the objects whose `payload` is not parsed, or
/// 0. Syntax errors are left to the parser.
pub(crate) fn scan(
    text: &[u8],
    payload_depth: usize,
    mut see_key: impl FnMut(std::ops::Range<usize>),
) -> Result<(), Problem> {
    let (mut depth, mut values, mut at) = (0_usize, 0, 0);
    let (mut last_string, mut is_in_payload) = (0..0, false);
    while let Some(byte) = text.get(at) {
        at += 1;
        match byte {
            b'"' => {
                let start = at;
                while let Some(byte) = text.get(at).filter(|byte| **byte != b'"') {
                    at += if *byte == b'\\' { 2 } else { 1 };
                }
                last_string = start..at.min(text.len());
                at += 1;
            }
            b':' if !is_in_payload => {
                see_key(last_string.clone());
                is_in_payload = depth == payload_depth
                    && text[last_string.clone()].eq_ignore_ascii_case(b"payload");
            }
            b'[' | b'{' | b',' | b']' | b'}' => {
                let opens = matches!(byte, b'[' | b'{');
                is_in_payload &= opens || depth > payload_depth;
                values += usize::from(!is_in_payload && (opens || *byte == b','));
                depth = if opens {
                    depth + 1
                } else {
                    depth.saturating_sub(usize::from(*byte != b','))
                };
                if values > VALUES_MAX {
                    let detail = format!(
                        "the body has more than {VALUES_MAX} JSON values; split it into \
                         several requests"
                    );
                    return Err(Problem::new(Refusal::MessageTooLarge, detail));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Estimates the memory of a text and its parsed form, without the cost of a scan.
pub(crate) fn parsed_bytes(text: &[u8]) -> usize {
    if text.len() <= UNCOUNTED_BYTES_MAX {
        return text.len();
    }
    // The compiler vectorizes sums of bytes. `[` and `{` differ only in the bit 0x20.
    let count = |part: &[u8]| {
        part.iter().map(|it| u8::from(*it == b',') + u8::from(*it | 0x20 == b'{')).sum::<u8>()
    };
    let values: usize = text.chunks(128).map(count).map(usize::from).sum();
    text.len() + values.min(VALUES_MAX) * VALUE_BYTES
}

/// Checks the number of values. A body that is too short to exceed the limit is not scanned.
pub(crate) fn check(text: &[u8], payload_depth: usize) -> Result<(), Problem> {
    if text.len() > VALUES_MAX { scan(text, payload_depth, drop) } else { Ok(()) }
}

/// Returns the body with its keys in lowercase, for the routes of brokers written in Go, whose JSON
/// decoder ignores the case of keys.
pub(crate) fn with_lowercase_keys(text: &[u8], payload_depth: usize) -> Result<Vec<u8>, Problem> {
    let mut folded = text.to_vec();
    scan(text, payload_depth, |key| folded[key].make_ascii_lowercase())?;
    Ok(folded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_folded_except_in_the_payload() {
        let text = br#"{"Key":"A:\"B","Payload":{"X":[{"Y":1}],"Z":2},"Next":{"Payload":{"Q":1}}}"#;
        let want = br#"{"key":"A:\"B","payload":{"X":[{"Y":1}],"Z":2},"next":{"payload":{"q":1}}}"#;
        assert_eq!(with_lowercase_keys(text, 1).unwrap(), want);
    }

    #[test]
    fn only_a_payload_may_have_more_values_than_the_limit() {
        let body = format!(r#"{{"payload":[{}0]}}"#, "0,".repeat(VALUES_MAX));
        assert!(check(body.as_bytes(), 1).is_ok());
        assert!(check(body.as_bytes(), 0).is_err());
        assert!(check(body.as_bytes(), 3).is_err());
    }
}
