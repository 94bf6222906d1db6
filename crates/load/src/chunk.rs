//! Messages that are encoded into frames of equal length before timing starts.

/// Messages of one circle of bodies, at most.
const CIRCLE: usize = 1000;
/// Bytes of their bodies, where they are more than one.
const CIRCLE_BYTES: usize = 1 << 20;
/// Digits at the beginning of a body, if it has so many bytes.
const DIGITS: usize = 16;

/// A body of that many bytes, which begins with a number in up to 16 digits.
#[must_use]
pub fn body(number: u64, bytes: usize) -> Vec<u8> {
    let width = bytes.min(DIGITS);
    let digits = format!("{number:0width$}").into_bytes();
    let mut body = digits.get(digits.len() - width..).unwrap_or_default().to_vec();
    body.resize(bytes, b'x');
    body
}

/// The number that a body begins with.
pub(crate) fn number(body: &[u8]) -> Option<usize> {
    let digits = body.get(..body.len().min(DIGITS))?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// How many messages of that size are told apart, and kept at hand, to be sent again and again.
#[must_use]
pub fn circle(body_bytes: usize) -> usize {
    let told_apart = 10_usize.saturating_pow(u32::try_from(body_bytes).unwrap_or(u32::MAX));
    (CIRCLE_BYTES / body_bytes.max(1)).clamp(1, CIRCLE).min(told_apart)
}

/// Many messages in a row.
#[derive(Debug)]
pub struct Chunk {
    /// The frames.
    pub bytes: Vec<u8>,
    /// The length of each.
    pub frame_bytes: usize,
    messages: usize,
}

impl Chunk {
    /// The messages numbered from 0, as `write` puts them; at least one.
    pub fn new(messages: usize, body_bytes: usize, write: impl Fn(&mut Vec<u8>, &[u8])) -> Chunk {
        let mut bytes = Vec::new();
        for number in 0..messages.max(1) {
            write(&mut bytes, &body(number as u64, body_bytes));
        }
        Chunk::of(bytes, messages.max(1))
    }

    /// So many messages in these bytes; what each takes is an average.
    #[must_use]
    pub fn of(bytes: Vec<u8>, messages: usize) -> Chunk {
        let frame_bytes = bytes.len() / messages;
        Chunk { bytes, frame_bytes, messages }
    }

    /// How many messages there are.
    #[must_use]
    pub fn messages(&self) -> usize {
        self.messages
    }

    /// Some of the frames.
    #[must_use]
    pub fn frames(&self, range: std::ops::Range<usize>) -> &[u8] {
        &self.bytes[range.start * self.frame_bytes..range.end * self.frame_bytes]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_of_a_circle_differ_and_tell_their_number() {
        for bytes in [1, 2, 3, 16, 256, 5 << 20] {
            let last = circle(bytes) - 1;
            let body = body(last as u64, bytes);
            assert_eq!((body.len(), number(&body)), (bytes, Some(last)), "{bytes}");
        }
        assert_eq!([1, 2, 16, 1 << 20].map(circle), [10, 100, 1000, 1]);
        assert_eq!(body(7, 20), b"0000000000000007xxxx");
    }
}
