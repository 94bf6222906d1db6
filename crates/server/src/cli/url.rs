//! Parses the URL form of `--addr`: `courant://USER:PASSWORD@HOST:PORT/NAMESPACE`.
//!
//! The scheme `courants` selects TLS. A URL can contain a password, so no error quotes any part of
//! it other than the scheme and a valid host.

use std::net::Ipv6Addr;

use courant_wire::Text;

use crate::cli::destination::parse_name;

/// The default port of the native protocol.
pub(crate) const PORT_DEFAULT: u16 = 7530;

const FORM: &str = "courant://USER:PASSWORD@HOST:PORT/NAMESPACE";
const ENCODE: &str = "Percent-encode special characters in the user name, password and namespace, \
                      such as %2F for / and %40 for @";

/// The broker's other protocols, with their URL schemes and their conventional ports.
const OTHERS: [(&str, &[&str], &[u16]); 3] = [
    ("AMQP", &["amqp", "amqps"], &[5672, 5671]),
    ("MQTT", &["mqtt", "mqtts"], &[1883, 8883]),
    ("HTTP", &["http", "https", "ws", "wss"], &[7531, 15672]),
];

/// The parts of an address, without percent-encoding.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Url {
    /// `HOST` or `HOST:PORT`.
    pub(crate) address: String,
    pub(crate) is_tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) namespace: Option<String>,
}

impl Url {
    /// Parses a URL, `HOST` or `HOST:PORT`.
    pub(crate) fn parse(typed: &str) -> Result<Self, String> {
        let Some((scheme, rest)) = typed.trim().split_once("://") else {
            if typed.contains(['@', '/']) {
                return Err(format!("it must be HOST, HOST:PORT or a URL of the form {FORM}"));
            }
            return Ok(Self { address: typed.to_owned(), ..Self::default() });
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "courant" => false,
            "courants" => true,
            // Without a valid login part, the apparent host could be a piece of the password.
            other => return Err(wrong_scheme(other, host_of(address).filter(|_| is_plain(login)))),
        };
        if !is_plain(login) || !is_plain(path) || address.contains(['?', '#']) {
            return Err(format!("a URL must have the form {FORM}. {ENCODE}"));
        }
        if host_of(address).is_none() {
            return Err(format!(
                "the URL has no valid host and port. Use the form {FORM}, with an IPv6 address \
                 in brackets"
            ));
        }
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let namespace = (!path.is_empty()).then(|| parse_name(path)).transpose();
        Ok(Self {
            address: address.to_owned(),
            is_tls,
            user: decode(user, "user name")?,
            password: decode(password, "password")?,
            namespace: namespace.map_err(|why| format!("its namespace is not valid: {why}"))?,
        })
    }
}

/// Returns true if a part of a URL has no delimiter that should have been encoded.
fn is_plain(part: &str) -> bool {
    !part.contains(['/', '?', '#'])
}

/// Returns the host of `HOST` or `HOST:PORT`, if the host and the port are valid.
fn host_of(address: &str) -> Option<&str> {
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, Some(port)),
        _ => (address, None),
    };
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => host.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || "-._".contains(c)),
    };
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok();
    (is_valid && port.is_none_or(is_port)).then_some(host)
}

fn decode(part: &str, what: &str) -> Result<Option<String>, String> {
    let mut buffer = Vec::new();
    let bytes = Text::new(part.as_bytes()).bytes(&mut buffer).ok();
    let text = bytes.and_then(|bytes| std::str::from_utf8(bytes).ok());
    let text = text.ok_or_else(|| {
        format!("its {what} is not valid percent-encoded UTF-8. Write a percent sign as %25")
    })?;
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

fn wrong_scheme(scheme: &str, host: Option<&str>) -> String {
    let Some((protocol, ..)) = OTHERS.iter().find(|(_, schemes, _)| schemes.contains(&scheme))
    else {
        return "the URL scheme must be courant://, or courants:// for TLS".to_owned();
    };
    let native = if scheme.ends_with('s') && scheme != "ws" { "courants" } else { "courant" };
    format!(
        "{scheme}:// is for {protocol} clients, but this command uses the native protocol. Use \
         the broker's native address, which is {native}://{}:{PORT_DEFAULT} by default",
        host.unwrap_or("HOST")
    )
}

/// Returns advice for a failed connection if the port is conventionally another protocol's. Such a
/// port is not rejected in advance, because the native listener can be configured to use it.
pub(crate) fn port_advice(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    let port: u16 = port.parse().ok()?;
    let (protocol, ..) = OTHERS.iter().find(|(.., ports)| ports.contains(&port))?;
    Some(format!(
        "Port {port} is normally for {protocol} clients, but this command uses the native \
         protocol. Use the broker's native address, which is {host}:{PORT_DEFAULT} by default."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_optional_except_the_host() {
        let url = Url::parse("COURANTS://a%40b:p%2F:@x@[::1]:99/%2Fshop").unwrap();
        assert!(url.is_tls && url.address == "[::1]:99");
        assert_eq!((url.user.as_deref(), url.password.as_deref()), (Some("a@b"), Some("p/:@x")));
        assert_eq!(url.namespace.as_deref(), Some("/shop"));
        for (typed, address) in
            [("courant://h/", "h"), ("courant://[::1]", "[::1]"), ("::1", "::1")]
        {
            let expected = Url { address: address.to_owned(), ..Url::default() };
            assert!(Url::parse(typed) == Ok(expected), "{typed}");
        }
    }

    #[test]
    fn errors_never_quote_the_password() {
        for (typed, why) in [
            ("u:secret@h", "HOST:PORT"),
            ("courant://u:secret", "host and port"),
            ("courant://u:secret@", "host and port"),
            ("courant://u:secret@::1", "brackets"),
            ("courant://u:secret@h:70000", "host and port"),
            ("courant://u:secret/x@h", "Percent-encode"),
            ("courant://u:secret%@h", "%25"),
            ("courant://h?password=secret", "Percent-encode"),
            ("courant://h/a/secret", "Percent-encode"),
            ("amqps://u:secret@h:5671/v", "courants://h:7530"),
            ("http://u:secret", "courant://HOST:7530"),
            ("secret://h", "scheme"),
        ] {
            let error = Url::parse(typed).err().unwrap();
            assert!(error.contains(why) && !error.contains("secret"), "{typed}: {error}");
        }
    }

    #[test]
    fn the_port_of_another_protocol_is_recognized() {
        assert!(port_advice("[::1]:5672").unwrap().contains("[::1]:7530"));
        assert_eq!(port_advice("h:7530"), None);
    }
}
