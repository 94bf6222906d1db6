//! Parses addresses and URLs: `courant[s]://USER:PASSWORD@HOST:PORT,HOST:PORT/NAMESPACE`.
//!
//! A URL can contain a password, so no error quotes any part of it other than a known scheme and a
//! valid host.

use std::net::Ipv6Addr;

use courant_wire::{NameError, Text, validate_name};

/// The default port of the native protocol.
const PORT_DEFAULT: u16 = 7530;

const FORM: &str = "courant://USER:PASSWORD@HOST:PORT/NAMESPACE";

/// The broker's other protocols and their URL schemes.
const OTHER_SCHEMES: [(&str, &[&str]); 3] = [
    ("AMQP", &["amqp", "amqps"]),
    ("MQTT", &["mqtt", "mqtts"]),
    ("HTTP", &["http", "https", "ws", "wss"]),
];

/// The reason that a URL is invalid. The message never contains the password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The text is neither a URL nor a list of addresses.
    #[error("it must be HOST, HOST:PORT or a URL of the form {FORM}")]
    Form,
    /// The scheme is unknown.
    #[error("the URL scheme must be courant://, or courants:// for TLS")]
    Scheme,
    /// The scheme belongs to another of the broker's protocols.
    #[error(
        "{scheme}:// is for {protocol} clients, but this client uses the native protocol. Use the \
         broker's native address, which is {native} by default"
    )]
    OtherProtocol {
        /// The scheme of the URL.
        scheme: String,
        /// The name of its protocol.
        protocol: &'static str,
        /// The URL that was probably meant.
        native: String,
    },
    /// A delimiter appears where it must be percent-encoded.
    #[error(
        "a URL must have the form {FORM}. Percent-encode special characters in the user name, \
         password and namespace, such as %2F for / and %40 for @"
    )]
    Delimiter,
    /// A host or port is invalid.
    #[error(
        "the URL has no valid host and port. Use the form {FORM}, with an IPv6 address in brackets"
    )]
    Address,
    /// A list of addresses has an empty entry.
    #[error("the list of addresses has an empty entry. Remove the extra comma")]
    EmptyAddress,
    /// The named part is not valid percent-encoded UTF-8.
    #[error("its {0} is not valid percent-encoded UTF-8. Write a percent sign as %25")]
    Encoding(&'static str),
    /// The namespace is not a valid name.
    #[error("its namespace is not valid: {0}")]
    Namespace(NameError),
    /// The URL has a password but no user name, or the reverse.
    #[error("it must have both a user name and a password, or neither")]
    Credentials,
}

/// The parts of a URL, without percent-encoding.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Url {
    /// `HOST` or `HOST:PORT`, or several of them separated by commas.
    pub address: String,
    /// The scheme is `courants`.
    pub is_tls: bool,
    /// The user name.
    pub user: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// The namespace.
    pub namespace: Option<String>,
}

impl Url {
    /// Parses a URL or a list of addresses. The hosts of a list are left for the resolver to check.
    pub fn parse(typed: &str) -> Result<Self, UrlError> {
        let Some((scheme, rest)) = typed.trim().split_once("://") else {
            if typed.contains(['@', '/']) {
                return Err(UrlError::Form);
            }
            if typed.contains(',') && typed.split(',').any(|address| address.trim().is_empty()) {
                return Err(UrlError::EmptyAddress);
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
            return Err(UrlError::Delimiter);
        }
        if address.split(',').any(|address| host_of(address).is_none()) {
            return Err(UrlError::Address);
        }
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let namespace = decode(path, "namespace")?;
        if let Some(namespace) = &namespace {
            validate_name(namespace.as_bytes()).map_err(UrlError::Namespace)?;
        }
        Ok(Self {
            address: address.to_owned(),
            is_tls,
            user: decode(user, "user name")?,
            password: decode(password, "password")?,
            namespace,
        })
    }
}

/// Splits a list of addresses at its commas, and completes each to `HOST:PORT`.
pub(super) fn addresses(list: &str) -> Vec<String> {
    list.split(',').map(|address| with_port(address.trim(), PORT_DEFAULT)).collect()
}

/// Adds `port` to an address that has none.
pub(super) fn with_port(address: &str, port: u16) -> String {
    let has_port = address.rsplit_once(':').is_some_and(|(host, port)| {
        !port.is_empty()
            && port.bytes().all(|byte| byte.is_ascii_digit())
            && (!host.contains(':') || host.ends_with(']'))
    });
    if has_port {
        address.to_owned()
    } else if address.is_empty() {
        format!("127.0.0.1:{port}")
    } else if address.contains(':') && !address.ends_with(']') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// Returns the host of `HOST` or `HOST:PORT`, if the host and the port are valid.
pub(super) fn host_of(address: &str) -> Option<&str> {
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

/// Returns true if a part of a URL has no delimiter that should have been encoded.
fn is_plain(part: &str) -> bool {
    !part.contains(['/', '?', '#'])
}

pub(super) fn decode(part: &str, what: &'static str) -> Result<Option<String>, UrlError> {
    let mut buffer = Vec::new();
    let bytes = Text::new(part.as_bytes()).bytes(&mut buffer).ok();
    let text = bytes.and_then(|bytes| std::str::from_utf8(bytes).ok());
    let text = text.ok_or(UrlError::Encoding(what))?;
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

fn wrong_scheme(scheme: &str, host: Option<&str>) -> UrlError {
    let Some((protocol, _)) = OTHER_SCHEMES.iter().find(|(_, schemes)| schemes.contains(&scheme))
    else {
        return UrlError::Scheme;
    };
    let native = if scheme.ends_with('s') && scheme != "ws" { "courants" } else { "courant" };
    let native = format!("{native}://{}:{PORT_DEFAULT}", host.unwrap_or("HOST"));
    UrlError::OtherProtocol { scheme: scheme.to_owned(), protocol, native }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_optional_except_the_host() {
        let url = Url::parse("COURANTS://a%40b:p%2F:@x@[::1]:99,h/%2Fshop").unwrap();
        assert!(url.is_tls && url.address == "[::1]:99,h");
        assert_eq!((url.user.as_deref(), url.password.as_deref()), (Some("a@b"), Some("p/:@x")));
        assert_eq!(url.namespace.as_deref(), Some("/shop"));
        for (typed, address) in
            [("courant://h/", "h"), ("courant://[::1]", "[::1]"), ("::1", "::1"), ("a,b", "a,b")]
        {
            let expected = Url { address: address.to_owned(), ..Url::default() };
            assert!(Url::parse(typed) == Ok(expected), "{typed}");
        }
    }

    #[test]
    fn errors_never_quote_the_password() {
        for (typed, why) in [
            ("u:secret@h", "HOST:PORT"),
            ("a,,secret", "comma"),
            ("courant://u:secret", "host and port"),
            ("courant://u:secret@", "host and port"),
            ("courant://u:secret@a,", "host and port"),
            ("courant://u:secret@::1", "brackets"),
            ("courant://u:secret@a,h:70000", "host and port"),
            ("courant://u:secret/x@h", "Percent-encode"),
            ("courant://u:secret%@h", "%25"),
            ("courant://h?password=secret", "Percent-encode"),
            ("courant://h/a/secret", "Percent-encode"),
            ("amqps://u:secret@h:5671/v", "courants://h:7530"),
            ("http://u:secret", "courant://HOST:7530"),
            ("secret://h", "scheme"),
        ] {
            let error = Url::parse(typed).err().unwrap().to_string();
            assert!(error.contains(why) && !error.contains("secret"), "{typed}: {error}");
        }
    }

    #[test]
    fn each_address_gets_the_default_port() {
        assert_eq!(addresses(""), ["127.0.0.1:7530"]);
        assert_eq!(
            addresses("a, b:1,[::1]:99,[::1],::1"),
            ["a:7530", "b:1", "[::1]:99", "[::1]:7530", "[::1]:7530"]
        );
    }
}
