//! Validates URLs and custom headers. Both can contain credentials, so no error quotes a URL or the
//! value of a header.

use super::{HEADERS_BYTES_MAX, HEADERS_MAX, HIDDEN_PATH, MessageHeaders, URL_BYTES_MAX};
use std::net::Ipv6Addr;

/// The headers that the broker sets, and those that affect the framing of a request.
const RESERVED: [&str; 14] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "te",
    "traceparent",
    "tracestate",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
];
const RESERVED_PREFIXES: [&str; 3] = ["courant-", "proxy-", "webhook-"];

/// Validates a URL. Returns true if it is for dial-back.
pub(super) fn url(url: &str) -> Result<bool, String> {
    if url.len() > URL_BYTES_MAX {
        let len = url.len();
        return Err(format!("the URL has {len} bytes, but the limit is {URL_BYTES_MAX}"));
    }
    let Some((scheme @ ("http" | "https" | "tcp"), rest)) = url.split_once("://") else {
        return Err("the URL must start with https://, http:// or tcp://".to_owned());
    };
    if url.ends_with(HIDDEN_PATH) {
        return Err("the path of the URL is hidden. Specify the complete URL".to_owned());
    }
    if !rest.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"#<>\\`".contains(&byte)) {
        return Err("the URL contains a space, a character outside ASCII, or one of \" # < > \\ \
                    and `. Percent-encode it. Write an international host name in Punycode"
            .to_owned());
    }
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if authority.contains('@') {
        return Err(
            "the URL must not contain credentials. Send them in an Authorization header".to_owned()
        );
    }
    let has_port = host_and_port(authority).ok_or(
        "the URL needs a host name or an IP address, optionally with a port from 1 to 65535",
    )?;
    let is_dial_back = scheme == "tcp";
    if is_dial_back && !(has_port && path.is_empty()) {
        return Err("a dial-back URL must have the form tcp://HOST:PORT".to_owned());
    }
    Ok(is_dial_back)
}

/// Returns whether `HOST[:PORT]` has a port, or `None` if it is invalid.
fn host_and_port(authority: &str) -> Option<bool> {
    let rest = if let Some(inner) = authority.strip_prefix('[') {
        let (address, rest) = inner.split_once(']')?;
        address.parse::<Ipv6Addr>().ok()?;
        rest
    } else {
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        Some(authority.trim_start_matches(is_in_name)).filter(|it| it.len() < authority.len())?
    };
    if rest.is_empty() {
        return Some(false);
    }
    let port = rest.strip_prefix(':').filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()))?;
    (port.parse::<u16>().ok()? > 0).then_some(true)
}

/// Validates a default content type. Returns `None` if it is empty.
pub(super) fn content_type(text: &str) -> Result<Option<String>, String> {
    let is_plain = text.len() <= 255 && text.bytes().all(|it| it.is_ascii_graphic() || it == b' ');
    match text.trim() {
        "" => Ok(None),
        text if is_plain && text.contains('/') => Ok(Some(text.to_owned())),
        _ => Err("content_type must be a media type such as application/json".to_owned()),
    }
}

pub(super) fn message_headers(text: &str) -> Result<MessageHeaders, String> {
    let found = MessageHeaders::from_word(text);
    found.ok_or_else(|| "message_headers must be separate, json or none".to_owned())
}

/// Validates custom headers. Returns them sorted, with lowercase names and trimmed values.
pub(super) fn headers(given: &[(&str, &str)]) -> Result<Vec<(String, String)>, String> {
    let bytes: usize = given.iter().map(|(name, value)| name.len() + value.len()).sum();
    if given.len() > HEADERS_MAX || bytes > HEADERS_BYTES_MAX {
        return Err(format!(
            "the limit is {HEADERS_MAX} headers with {HEADERS_BYTES_MAX} bytes in total, and this \
             is {} with {bytes}",
            given.len()
        ));
    }
    let all: Result<Vec<_>, _> = given.iter().map(|(name, value)| header(name, value)).collect();
    let mut all = all?;
    all.sort();
    match all.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some(pair) => {
            Err(format!("the header {} is given twice. Join its values with a comma", pair[0].0))
        }
        None => Ok(all),
    }
}

fn header(name: &str, value: &str) -> Result<(String, String), String> {
    let is_in_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_in_token) {
        return Err("a header name is not valid. Use letters, digits and hyphens".to_owned());
    }
    let name = name.to_ascii_lowercase();
    if RESERVED.contains(&name.as_str()) || RESERVED_PREFIXES.iter().any(|it| name.starts_with(it))
    {
        let fix = if name == "content-type" { "the option content_type" } else { "another name" };
        return Err(format!("the header {name} is reserved for the broker. Use {fix}"));
    }
    if !value.bytes().all(|byte| byte.is_ascii_graphic() || matches!(byte, b' ' | b'\t')) {
        return Err(format!(
            "the value of the header {name} contains a line break, a control character or a \
             character outside ASCII. Remove or encode it"
        ));
    }
    Ok((name, value.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_a_known_scheme_and_a_plain_host() {
        for valid in ["https://a.example", "http://[::1]:80/a@b?c=d", "https://10.0.0.1:8443?a"] {
            assert_eq!(url(valid), Ok(false), "{valid}");
        }
        assert_eq!(url("tcp://worker_1:9000"), Ok(true));
        let long = format!("https://a/{}", "x".repeat(URL_BYTES_MAX));
        let invalid = "|a.example|ftp://a|HTTP://a|https://|https:///a|https://u:hidden@a/|\
            https://a:0|https://a:65536|https://a:+1|https://a:|https://[a]|https://[::1]x|\
            https://a/#b|https://a\\b|https://a/ b|https://a/\r\n|https://é|https://a%2f|tcp://a|\
            tcp://a:1/";
        for invalid in invalid.split('|').chain([long.as_str()]) {
            assert!(!url(invalid).expect_err(invalid).contains("hidden"), "{invalid}");
        }
    }

    #[test]
    fn a_header_cannot_add_another_or_replace_one_of_the_broker() {
        let sorted = [("a", "1"), ("b", "2\t3")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        assert_eq!(headers(&[("B", " 2\t3 "), ("a", "1")]), Ok(sorted.to_vec()));
        let long = "x".repeat(HEADERS_BYTES_MAX);
        for invalid in [
            &[("a", "hidden\r\nb: 1")][..],
            &[("a", "hidden\n")],
            &[("a", "hidden\0")],
            &[("a: hidden", "")],
            &[("", "hidden")],
            &[("Host", "hidden")],
            &[("Webhook-Signature", "hidden")],
            &[("a", "hidden"), ("A", "hidden")],
            &[("a", long.as_str())],
            &[("a", ""); HEADERS_MAX + 1],
        ] {
            assert!(!headers(invalid).expect_err("invalid").contains("hidden"), "{invalid:?}");
        }
    }
}
