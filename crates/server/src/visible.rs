//! Escapes the characters with which a name or a message could control or mislead a terminal.
//!
//! The escapes have the form `\u202e`, which is also valid inside a JSON string. Escaped JSON
//! therefore has the same value as the original.

use std::borrow::Cow;
use std::fmt::Write as _;

use percent_encoding::percent_encode_byte;

/// Returns true for control characters, and for invisible characters that reorder text, break
/// lines or make two names look alike. Joiners are not included, because scripts and emoji need
/// them.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
}

/// Escapes text that must stay on one line, such as a name or a table cell.
pub(crate) fn one_line(text: &str) -> String {
    escape(text, is_hidden).into_owned()
}

/// Escapes text, but keeps its line feeds and tabs.
pub(crate) fn lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| is_hidden(c) && c != '\n' && c != '\t')
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        match c {
            _ if !is_escaped(c) => escaped.push(c),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => _ = write!(escaped, "\\u{:04x}", u32::from(c)),
        }
    }
    escaped.into()
}

/// Escapes the same characters as `%XX`, which is how commands accept them in names.
pub(crate) fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for c in text.chars() {
        if is_hidden(c) {
            encoded.extend(c.encode_utf8(&mut [0; 4]).bytes().map(percent_encode_byte));
        } else {
            encoded.push(c);
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_keeps_its_value() {
        let value = serde_json::json!("\\\u{202e}\u{9b}\u{7f}\n größe 队列");
        let json = lines(&value.to_string()).into_owned();
        assert_eq!(json, r#""\\\u202e\u009b\u007f\n größe 队列""#);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap(), value);
    }
}
