//! Reads and writes MQTT's primitive values: numbers, and length-prefixed bytes and strings.

use super::WireError;

/// The remaining bytes of a packet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fields<'a> {
    pub(super) left: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(super) fn new(left: &'a [u8]) -> Self {
        Self { left }
    }

    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], WireError> {
        let cut_off = WireError::malformed("a field is truncated");
        let (taken, left) = self.left.split_at_checked(count).ok_or(cut_off)?;
        self.left = left;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let taken = self.take(N)?;
        taken.try_into().map_err(|_| WireError::malformed("a field is truncated"))
    }

    pub(super) fn u8(&mut self) -> Result<u8, WireError> {
        self.array().map(u8::from_be_bytes)
    }

    pub(super) fn u16(&mut self) -> Result<u16, WireError> {
        self.array().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32, WireError> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a variable byte integer: one to four bytes of seven bits each, lowest first.
    pub(super) fn number(&mut self) -> Result<u32, WireError> {
        let mut number = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.u8()?;
            number |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(WireError::malformed("a variable byte integer is longer than four bytes"))
    }

    /// Reads a variable byte integer that must use the shortest encoding.
    pub(super) fn short_number(&mut self) -> Result<usize, WireError> {
        let before = self.left.len();
        let number = usize::try_from(self.number()?).unwrap_or(usize::MAX);
        if before - self.left.len() > number_bytes(number) {
            return Err(WireError::malformed(
                "a variable byte integer does not use the shortest encoding",
            ));
        }
        Ok(number)
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.u16()?;
        self.take(length.into())
    }

    pub(super) fn text(&mut self) -> Result<&'a str, WireError> {
        let text = std::str::from_utf8(self.bytes()?);
        let text = text.map_err(|_| WireError::malformed("a string is not valid UTF-8"))?;
        if text.contains('\0') {
            return Err(WireError::malformed("a string contains the character U+0000"));
        }
        Ok(text)
    }
}

/// How many bytes [`put_number`] writes.
pub(super) fn number_bytes(number: usize) -> usize {
    match number {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 4,
    }
}

/// The largest number that can be written.
const NUMBER_MAX: usize = (1 << 28) - 1;

/// Writes a number as [`Fields::number`] reads it.
pub(super) fn put_number(out: &mut Vec<u8>, number: usize) {
    let mut left = number.min(NUMBER_MAX);
    loop {
        let low = u8::try_from(left & 0x7f).unwrap_or_default();
        left >>= 7;
        out.push(if left == 0 { low } else { low | 0x80 });
        if left == 0 {
            return;
        }
    }
}

/// Writes length-prefixed bytes, truncated to 65,535.
pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(bytes.get(..length.into()).unwrap_or_default());
}
