//! The URL of a push subscription, split into the parts that the allowlist and a request need.

use std::fmt;
use std::net::IpAddr;
use url::{Host, Position, Url};

/// The protocol that is spoken to a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Http,
    Https,
    /// Dial-back, with the native protocol.
    Tcp,
}

/// The reason why a target must not be dialed, and the fix. It never contains a path or a query.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct Denied(pub(super) String);

/// A parsed URL. It is displayed as `HOST:PORT`, because its path may contain a token.
#[derive(Clone, PartialEq, Eq, derive_more::Display)]
#[display("{host}:{port}")]
pub(super) struct Target {
    pub(super) scheme: Scheme,
    /// An address, or a lowercase ASCII name.
    pub(super) host: Host,
    pub(super) port: u16,
    /// The value of the `Host` header.
    pub(super) authority: String,
    /// The path and the query, percent-encoded.
    pub(super) path: String,
}

impl Target {
    pub(super) fn parse(text: &str) -> Result<Self, Denied> {
        let invalid = |cause: &dyn fmt::Display| {
            Denied(format!(
                "the URL is not valid: {cause}. Use https://HOST/PATH, or tcp://HOST:PORT for \
                 dial-back"
            ))
        };
        let url = Url::parse(text).map_err(|error| invalid(&error))?;
        let scheme = match url.scheme() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "tcp" => Scheme::Tcp,
            _ => return Err(invalid(&"its scheme is not supported")),
        };
        if !url.username().is_empty() || url.password().is_some() {
            let text = "the URL contains credentials. Set an Authorization header instead";
            return Err(Denied(text.to_owned()));
        }
        // `Url` normalizes only the hosts of web schemes, so `tcp://2130706433` would stay a name.
        let host = Host::parse(url.host_str().unwrap_or_default()).map_err(|it| invalid(&it))?;
        let port = url.port_or_known_default().filter(|port| *port != 0);
        Ok(Self {
            scheme,
            host,
            port: port.ok_or_else(|| invalid(&"it has no port"))?,
            authority: url[Position::BeforeHost..Position::AfterPort].to_owned(),
            path: url[Position::BeforePath..Position::AfterQuery].to_owned(),
        })
    }

    /// Returns the host's name without a trailing dot, unless the host is an address.
    pub(super) fn name(&self) -> Option<&str> {
        match &self.host {
            Host::Domain(name) => Some(name.strip_suffix('.').unwrap_or(name)),
            Host::Ipv4(_) | Host::Ipv6(_) => None,
        }
    }

    /// Returns the parts of the URL that may be secret. A short lowercase segment of the path is
    /// an ordinary word.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &str> {
        let (path, query) = self.path.split_once('?').unwrap_or((&self.path, ""));
        let is_token = |it: &&str| it.len() >= 16 || !it.bytes().all(|it| it.is_ascii_lowercase());
        let values = query.split('&').map(|pair| pair.split_once('=').map_or(pair, |it| it.1));
        [&self.path[..], path].into_iter().chain(path.split('/').filter(is_token)).chain(values)
    }

    /// Returns the host, if it is an address.
    pub(super) fn address(&self) -> Option<IpAddr> {
        match self.host {
            Host::Domain(_) => None,
            Host::Ipv4(address) => Some(address.into()),
            Host::Ipv6(address) => Some(address.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_and_normalized() {
        let target = Target::parse("https://Pay.Example.:443/a b?x=1#part").unwrap();
        assert_eq!((target.name(), target.port), (Some("pay.example"), 443));
        assert_eq!((&target.authority[..], &target.path[..]), ("pay.example.", "/a%20b?x=1"));
        let target = Target::parse("http://[::1]:8080").unwrap();
        assert_eq!((&target.authority[..], &target.path[..]), ("[::1]:8080", "/"));
        assert_eq!(target.to_string(), "[::1]:8080");
    }

    #[test]
    fn every_spelling_of_an_address_is_an_address() {
        for host in ["127.0.0.1", "127.1", "2130706433", "0x7f.1", "0177.0.0.1", "%31%32%37.1"] {
            for scheme in ["http", "tcp"] {
                let target = Target::parse(&format!("{scheme}://{host}:1")).unwrap();
                assert_eq!(target.address(), Some([127, 0, 0, 1].into()), "{scheme} {host}");
            }
        }
    }

    #[test]
    fn credentials_and_other_schemes_are_denied_without_repeating_the_url() {
        for url in [
            "https://ann:hunter2@a.example/",
            "https://hunter2@a.example/",
            "file:///hunter2",
            "tcp://a.example/hunter2",
            "https://a.example:0/hunter2",
            "hunter2",
        ] {
            let denied = Target::parse(url).err().expect(url);
            assert!(!denied.0.contains("hunter2"), "{denied}");
        }
    }
}
