//! Reads and writes AMQP's primitive values: numbers, short strings and long strings.

use super::WireError;

/// Replaces a property or a field name that is not UTF-8. The original bytes are available from
/// [`RawProperties`](super::RawProperties) and [`Table::entries`](super::Table::entries).
pub const NOT_UTF8: &str = "\u{fffd}";

/// What is left of the bytes that fields are read from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fields<'a> {
    pub(super) left: &'a [u8],
    /// What they belong to.
    of: &'static str,
}

impl<'a> Fields<'a> {
    pub(super) fn new(bytes: &'a [u8], of: &'static str) -> Self {
        Self { left: bytes, of }
    }

    pub(super) fn cut_off(&self) -> WireError {
        WireError::Syntax(self.of)
    }

    #[inline]
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], WireError> {
        let (taken, left) = self.left.split_at_checked(count).ok_or(self.cut_off())?;
        self.left = left;
        Ok(taken)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (taken, left) = self.left.split_first_chunk().ok_or(self.cut_off())?;
        self.left = left;
        Ok(*taken)
    }

    #[inline]
    pub(super) fn u8(&mut self) -> Result<u8, WireError> {
        self.array().map(u8::from_be_bytes)
    }

    #[inline]
    pub(super) fn u16(&mut self) -> Result<u16, WireError> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    pub(super) fn u32(&mut self) -> Result<u32, WireError> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub(super) fn u64(&mut self) -> Result<u64, WireError> {
        self.array().map(u64::from_be_bytes)
    }

    /// Up to 255 bytes.
    #[inline]
    pub(super) fn short(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.u8()?;
        self.take(length.into())
    }

    /// The same as text.
    #[inline]
    pub(super) fn text(&mut self) -> Result<&'a str, WireError> {
        let bytes = self.short()?;
        std::str::from_utf8(bytes).map_err(|_| self.cut_off())
    }

    /// Like [`Self::text`], but returns [`NOT_UTF8`] for other bytes.
    #[inline]
    pub(super) fn any_text(&mut self) -> Result<&'a str, WireError> {
        Ok(std::str::from_utf8(self.short()?).unwrap_or(NOT_UTF8))
    }

    /// Up to 4 GiB.
    pub(super) fn long(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.u32()?;
        self.take(usize::try_from(length).unwrap_or(usize::MAX))
    }
}

/// Writes up to 255 bytes; what is longer is cut off.
#[inline]
pub(super) fn put_short(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = u8::try_from(bytes.len()).unwrap_or(u8::MAX);
    out.push(length);
    out.extend_from_slice(bytes.get(..usize::from(length)).unwrap_or_default());
}

/// Writes bytes with their length before them.
pub(super) fn put_long(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(bytes);
}
