//! Parses one entry of the allowlist.

use ipnet::IpNet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use url::Host;

/// An entry of `push.allow` that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{entry:?} is not a valid entry: {cause}. Use \"public\", a host such as \
     \"*.example.com:443\", or a network such as \"10.0.0.0/8:8080\" or \"[fd00::/8]:8080\""
)]
pub struct InvalidEntry {
    entry: String,
    cause: &'static str,
}

/// The hosts that an entry covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Hosts {
    Public,
    Name(String),
    /// All names that end with this text, which starts with a dot.
    Suffix(String),
    Network(IpNet),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) hosts: Hosts,
    pub(super) ports: RangeInclusive<u16>,
}

impl Entry {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidEntry> {
        let invalid = |cause| InvalidEntry { entry: text.to_owned(), cause };
        if text.contains("://") {
            return Err(invalid("an entry has no scheme and no path"));
        }
        let (hosts, ports) = split(text.trim()).ok_or_else(|| invalid("a bracket is misplaced"))?;
        let ports = parse_ports(ports);
        let ports = ports.ok_or_else(|| invalid("the port is not a number or a range"))?;
        Ok(Self { hosts: parse_hosts(hosts).map_err(invalid)?, ports })
    }
}

/// Separates the hosts from the ports. An IPv6 address has ports only if it is in brackets.
fn split(text: &str) -> Option<(&str, &str)> {
    if let Some(rest) = text.strip_prefix('[') {
        let (hosts, rest) = rest.split_once(']')?;
        return Some((hosts, if rest.is_empty() { "*" } else { rest.strip_prefix(':')? }));
    }
    Some(text.split_once(':').filter(|(_, ports)| !ports.contains(':')).unwrap_or((text, "*")))
}

fn parse_ports(text: &str) -> Option<RangeInclusive<u16>> {
    if text == "*" {
        return Some(1..=u16::MAX);
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
    (1..=last).contains(&first).then_some(first..=last)
}

fn parse_hosts(text: &str) -> Result<Hosts, &'static str> {
    if text.eq_ignore_ascii_case("public") {
        return Ok(Hosts::Public);
    }
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(Hosts::Network(address.to_canonical().into()));
    }
    if let Ok(network) = text.parse::<IpNet>() {
        return Ok(Hosts::Network(network.trunc()));
    }
    let rest = text.strip_prefix("*.");
    let name = rest.unwrap_or(text);
    if name.contains('*') {
        return Err("a wildcard can only be the first label of a domain");
    }
    match Host::parse(name.strip_suffix('.').unwrap_or(name)) {
        Ok(Host::Domain(name)) if name.split('.').any(str::is_empty) => Err("a label is empty"),
        Ok(Host::Domain(name)) if rest.is_some() => Ok(Hosts::Suffix(format!(".{name}"))),
        Ok(Host::Domain(name)) => Ok(Hosts::Name(name)),
        _ => Err("it is not a host name, an address or a network"),
    }
}
