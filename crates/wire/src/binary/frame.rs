//! The frame layout: a type number, the body length and the body.

use super::body::{Body, length32};

/// The size of the frame header, which contains the type and the body length.
pub const HEAD_BYTES: usize = 5;

/// The result of decoding the start of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Taken<'a> {
    /// A whole frame, which ends at `end`.
    Whole { number: u8, body: &'a [u8], end: usize },
    /// A total of `wanted` bytes is needed.
    Partial { wanted: usize },
    /// The length is above the limit.
    TooLarge { bytes: u32 },
}

/// Reads the first frame of `input`. Its length is checked against the limit before it is used.
#[inline]
pub(super) fn take(input: &[u8], bytes_max: usize) -> Taken<'_> {
    let mut rest = Body::new(input);
    let Some((number, bytes)) = rest.u8().and_then(|number| Some((number, rest.u32()?))) else {
        return Taken::Partial { wanted: HEAD_BYTES };
    };
    let length = match usize::try_from(bytes) {
        Ok(length) if length <= bytes_max => length,
        _ => return Taken::TooLarge { bytes },
    };
    let end = HEAD_BYTES + length;
    match rest.bytes(length) {
        Some(body) => Taken::Whole { number, body, end },
        None => Taken::Partial { wanted: end },
    }
}

/// Appends a frame whose body is the concatenation of `parts`.
#[inline]
pub(super) fn write<const N: usize>(out: &mut Vec<u8>, number: u8, parts: [&[u8]; N]) {
    let mut head = [number; HEAD_BYTES];
    head[1..].copy_from_slice(&length32(parts.iter().map(|part| part.len()).sum()).to_be_bytes());
    out.extend_from_slice(&head);
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// An unfinished frame at the end of a buffer. Until [`OpenFrame::end`] is called, nothing else may
/// be appended to the buffer or removed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a frame is incomplete until it is ended"]
pub struct OpenFrame {
    start: usize,
}

impl OpenFrame {
    #[inline]
    pub(super) fn begin(out: &mut Vec<u8>, number: u8) -> Self {
        let start = out.len();
        write(out, number, []);
        Self { start }
    }

    /// Returns the current body size. The caller must keep it within the limit.
    #[inline]
    pub fn body_bytes(self, out: &[u8]) -> usize {
        out.len().saturating_sub(self.start + HEAD_BYTES)
    }

    /// Finishes the frame by writing its length.
    #[inline]
    pub fn end(self, out: &mut [u8]) {
        let length = length32(self.body_bytes(out));
        if let Some(place) = out.get_mut(self.start + 1..self.start + HEAD_BYTES) {
            place.copy_from_slice(&length.to_be_bytes());
        }
    }
}
