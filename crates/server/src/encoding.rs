//! Decodes text from editors and shells of any platform: UTF-8, with or without a byte-order mark.

/// The byte-order mark that some editors put in front of UTF-8.
pub(crate) const MARK: &[u8] = b"\xef\xbb\xbf";

/// Bytes that are not UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotUtf8 {
    /// What Windows calls "Unicode".
    #[error("the text is UTF-16; save it as UTF-8")]
    Utf16,
    /// An old code page, or no text at all.
    #[error("line {0} is not UTF-8; save the text as UTF-8")]
    Line(usize),
}

/// Decodes text, without a byte-order mark.
pub(crate) fn text(bytes: &[u8]) -> Result<&str, NotUtf8> {
    // UTF-16 without a mark has a zero beside each letter of ASCII.
    if is_marked_utf16(bytes) || bytes.contains(&0) {
        return Err(NotUtf8::Utf16);
    }
    let text = without_mark(bytes);
    std::str::from_utf8(text).map_err(|error| {
        let before = &text[..error.valid_up_to()];
        NotUtf8::Line(before.split(|byte| *byte == b'\n').count())
    })
}

/// The bytes after a byte-order mark of UTF-8, if there is one.
pub(crate) fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(MARK).unwrap_or(bytes)
}

/// Returns true if a byte-order mark of UTF-16 is in front.
pub(crate) fn is_marked_utf16(bytes: &[u8]) -> bool {
    bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff")
}

/// Appends the likely cause to a parser's error, if `text` has a flaw that is hard to see.
pub(crate) fn with_hint(error: &str, text: &str) -> String {
    let error = error.trim_end();
    let line = |has_flaw: fn(&str) -> bool| text.lines().position(has_flaw).map(|index| index + 1);
    let hint = if text.trim().is_empty() {
        "the file is empty".to_owned()
    } else if let Some(number) = line(|line| line.starts_with("```")) {
        format!("line {number} is a Markdown fence; remove it")
    } else if let Some(number) = line(|line| line.contains('\u{a0}')) {
        format!("line {number} contains a no-break space (U+00A0); replace it with a space")
    } else if let Some(number) = line(|line| line.trim_start().starts_with("//")) {
        format!("line {number} starts with //, which is not a comment in this format")
    } else {
        return error.to_owned();
    };
    format!("{error}\nhint: {hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_utf8_or_says_how_to_become_it() {
        for (bytes, decoded) in [
            (&b""[..], Ok("")),
            (b"\xef\xbb\xbfa", Ok("a")),
            ("größe".as_bytes(), Ok("größe")),
            (b"a\ncaf\xe9", Err(NotUtf8::Line(2))),
            (b"\xff\xfea\0", Err(NotUtf8::Utf16)),
            (b"\xfe\xff\0a", Err(NotUtf8::Utf16)),
            (b"a\0b\0", Err(NotUtf8::Utf16)),
        ] {
            assert_eq!(text(bytes), decoded);
        }
    }
}
