//! Finds text that a JSON encoder has escaped.
//!
//! By default, Python writes `é` as `\u00e9`, PHP writes `/` as `\/`, and Go writes `&` as
//! `\u0026`. The value need not be valid JSON, so this also works for an error that quotes some.

use memchr::memchr;
use memchr::memmem::Finder;

/// JSON within a JSON string is escaped once for each level.
const LEVELS_MAX: usize = 3;

/// Returns true if `value` contains the text, either literally or with escapes.
pub(super) fn contains(value: &[u8], text: &Finder<'_>) -> bool {
    text.find(value).is_some()
        || std::iter::successors(unescape(value), |it| unescape(it))
            .take(LEVELS_MAX)
            .any(|it| text.find(&it).is_some())
}

/// Decodes the valid escapes. Returns `None` if there are none.
fn unescape(value: &[u8]) -> Option<Vec<u8>> {
    let (mut out, mut copied, mut at) = (Vec::new(), 0, 0);
    while let Some(distance) = memchr(b'\\', &value[at..]) {
        at += distance;
        let Some((character, length)) = first_escape(&value[at..]) else {
            at += 1;
            continue;
        };
        out.extend_from_slice(&value[copied..at]);
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        at += length;
        copied = at;
    }
    (copied > 0).then(|| {
        out.extend_from_slice(&value[copied..]);
        out
    })
}

/// Returns the character and the length of the escape at the start of `text`.
fn first_escape(text: &[u8]) -> Option<(char, usize)> {
    let character = match *text.get(1)? {
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        b'b' => '\x08',
        b'f' => '\x0c',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            let units = text.as_chunks::<6>().0.iter().map_while(|it| code_unit(it));
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
    };
    Some((character, 2))
}

fn code_unit(escape: &[u8]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u").filter(|it| it.iter().all(u8::is_ascii_hexdigit))?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_escapes_stay_as_they_are() {
        for text in [r"\", r"\u00", r"\u+0e9", r"\ud83d", r"\ude00", r"C:\users", r"\é"] {
            assert_eq!(unescape(text.as_bytes()), None, "{text}");
        }
        assert_eq!(unescape(br"\ud83d\u0041\\n\").unwrap(), br"\ud83dA\n\");
    }
}
