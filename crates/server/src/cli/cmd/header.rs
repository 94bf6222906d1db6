//! Parses a message header from the command line.

/// Parses `NAME=VALUE` or `NAME: VALUE`.
pub(super) fn parse_header(typed: &str) -> Result<(String, String), String> {
    let colon = typed.find(": ").or_else(|| typed.find(':').filter(|_| !typed.contains('=')));
    let split = match colon.filter(|colon| !typed[..*colon].contains('=')) {
        Some(colon) => Some((&typed[..colon], typed[colon + 1..].trim_start())),
        None => typed.split_once('='),
    };
    match split {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE or 'NAME: VALUE'".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_read() {
        for (typed, name, value) in [
            ("source=web shop", "source", "web shop"),
            ("a%b=c=d", "a%b", "c=d"),
            ("url=http://a: b", "url", "http://a: b"),
            ("a:b=c", "a:b", "c"),
            ("x-source: web shop", "x-source", "web shop"),
            ("url: http://a?b=c", "url", "http://a?b=c"),
            ("trace:17", "trace", "17"),
            ("empty=", "empty", ""),
            ("empty:", "empty", ""),
        ] {
            assert_eq!(parse_header(typed), Ok((name.to_owned(), value.to_owned())), "{typed}");
        }
        for typed in ["", "name", "=value", ": value"] {
            assert!(parse_header(typed).is_err(), "{typed}");
        }
    }
}
