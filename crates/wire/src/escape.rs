//! `%XX` escapes and name validation.
//!
//! Spaces separate words and a line ending ends a command. In a name or value, these bytes, other
//! control characters and `%` are therefore written as `%` and two hexadecimal digits. Bytes above
//! 0x7f are escaped only if the value is not valid UTF-8. A lone `%` is an error, not a literal.

use crate::limits::NAME_BYTES_MAX;

/// The reason why a name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// A `%` without two hexadecimal digits.
    #[error("% must be followed by two hexadecimal digits; write a literal % as %25")]
    BadEscape,
    /// No bytes.
    #[error("a name must not be empty")]
    Empty,
    /// More than [`NAME_BYTES_MAX`] bytes after unescaping.
    #[error("a name must not exceed {NAME_BYTES_MAX} bytes")]
    TooLong,
    /// Not UTF-8.
    #[error("a name must be valid UTF-8")]
    NotUtf8,
    /// A control character, C1 ones included.
    #[error("a name must not contain control characters")]
    ControlCharacter,
}

/// A `%` without two hexadecimal digits after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("% must be followed by two hexadecimal digits; write a literal % as %25")]
pub struct EscapeError;

/// Appends `value` so that it is one word of a line.
pub fn escape(out: &mut Vec<u8>, value: &[u8]) {
    escape_also(out, value, b'%');
}

/// As [`escape`], and escapes the byte `also` too (`=` in the name of a header).
pub(crate) fn escape_also(out: &mut Vec<u8>, value: &[u8], also: u8) {
    let keep_high = std::str::from_utf8(value).is_ok();
    let plain = |byte: u8| {
        byte != b'%' && byte != also && (byte.is_ascii_graphic() || byte >= 0x80 && keep_high)
    };
    if value.iter().all(|&byte| plain(byte)) {
        out.extend_from_slice(value);
        return;
    }
    for &byte in value {
        if plain(byte) {
            out.push(byte);
        } else {
            out.extend_from_slice(&[b'%', hex_digit(byte >> 4), hex_digit(byte & 15)]);
        }
    }
}

/// Appends what `raw` stands for. On an error `out` holds what came before it.
pub fn unescape_into(raw: &[u8], out: &mut Vec<u8>) -> Result<(), EscapeError> {
    let mut rest = raw;
    while let Some(at) = memchr::memchr(b'%', rest) {
        let (plain, escaped) = rest.split_at_checked(at).ok_or(EscapeError)?;
        out.extend_from_slice(plain);
        let [_, high, low, tail @ ..] = escaped else {
            return Err(EscapeError);
        };
        let (high, low) = hex_value(*high).zip(hex_value(*low)).ok_or(EscapeError)?;
        out.push(high << 4 | low);
        rest = tail;
    }
    out.extend_from_slice(rest);
    Ok(())
}

/// Returns true if each `%` in `raw` is followed by two hexadecimal digits.
pub(crate) fn is_well_formed(raw: &[u8]) -> bool {
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    memchr::memchr_iter(b'%', raw).all(|at| raw.get(at + 1..at + 3).is_some_and(is_hex))
}

/// A name as it is after unescaping: 1 to 255 bytes of UTF-8 without control characters.
pub fn validate_name(name: &[u8]) -> Result<&str, NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong);
    }
    let text = std::str::from_utf8(name).map_err(|_| NameError::NotUtf8)?;
    if text.chars().any(char::is_control) {
        return Err(NameError::ControlCharacter);
    }
    Ok(text)
}

/// A value as written on the line, perhaps with escapes in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Text<'a> {
    raw: &'a [u8],
    escaped: bool,
}

impl<'a> Text<'a> {
    /// Wraps the raw bytes from a line, and checks once whether they contain `%`.
    pub fn new(raw: &'a [u8]) -> Self {
        Self { raw, escaped: raw.contains(&b'%') }
    }

    /// Takes bytes that are known to have no `%`.
    #[inline]
    pub(crate) fn plain(raw: &'a [u8]) -> Self {
        Self { raw, escaped: false }
    }

    /// Returns the raw bytes from the line.
    #[inline]
    pub fn raw(&self) -> &'a [u8] {
        self.raw
    }

    /// Returns true if there is a `%` among them.
    #[inline]
    pub fn is_escaped(&self) -> bool {
        self.escaped
    }

    /// Returns the unescaped bytes. They are borrowed from the line if nothing is escaped, and
    /// otherwise replace the contents of `buffer`.
    pub fn bytes(&self, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], EscapeError> {
        if !self.escaped {
            return Ok(self.raw);
        }
        buffer.clear();
        unescape_into(self.raw, buffer)?;
        Ok(buffer)
    }

    /// As [`Text::bytes`], and checked by [`validate_name`].
    pub fn name(&self, buffer: &'a mut Vec<u8>) -> Result<&'a str, NameError> {
        validate_name(self.bytes(buffer).map_err(|_| NameError::BadEscape)?)
    }
}

fn hex_digit(value: u8) -> u8 {
    if value < 10 { b'0' + value } else { b'A' + (value - 10) }
}

fn hex_value(digit: u8) -> Option<u8> {
    u8::try_from(char::from(digit).to_digit(16)?).ok()
}
