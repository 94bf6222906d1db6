//! Decides which addresses a push subscription may connect to. This module does no I/O.
//!
//! [`Allowlist::addresses`] resolves a target once and returns the addresses that passed the check.
//! The caller dials exactly those, so a name that changes its address cannot evade the check.

mod entry;
mod ranges;
#[cfg(test)]
mod tests;

pub use entry::InvalidEntry;

use super::target::{Denied, Scheme, Target};
use entry::{Entry, Hosts};
use ranges::{Class, classify};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The maximum number of addresses that are tried for one name.
const ADDRESSES_MAX: usize = 8;

/// The questions that the check asks about the network.
pub(super) trait Resolver: Sync {
    /// Returns the addresses of a host name.
    fn resolve(&self, name: &str) -> impl Future<Output = io::Result<Vec<IpAddr>>> + Send;

    /// Returns true if an address belongs to this machine.
    fn is_local(&self, address: IpAddr) -> bool;
}

/// The reason why there is no connection to a target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum DialError {
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error("{0}")]
    Unreachable(String),
}

/// The targets that push subscriptions may connect to. The default allows none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Allowlist(Vec<Entry>);

impl Allowlist {
    /// Parses the entries of `push.allow`.
    ///
    /// An entry is `public`, a host name with an optional leading `*.`, an address or a network. It
    /// may end with `:PORT` or `:FIRST-LAST`, and covers all ports otherwise. Loopback, private and
    /// other special addresses need an address or a network that lies within their range.
    pub fn parse(entries: &[String]) -> Result<Self, InvalidEntry> {
        entries.iter().map(|entry| Entry::parse(entry)).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the addresses of a target that may be dialed, of which there is at least one. `own`
    /// has the addresses of the broker's listeners.
    pub(super) async fn addresses(
        &self,
        target: &Target,
        own: &[SocketAddr],
        resolver: &impl Resolver,
    ) -> Result<Vec<SocketAddr>, DialError> {
        self.screen(target)?;
        let unknown = |cause: &dyn std::fmt::Display| {
            DialError::Unreachable(format!("cannot resolve {}: {cause}", target.host))
        };
        let found = match target.address() {
            Some(address) => vec![address],
            None => resolver.resolve(&target.host.to_string()).await.map_err(|it| unknown(&it))?,
        };
        let (mut allowed, mut denied) = (Vec::new(), None);
        for ip in found {
            let address = SocketAddr::new(ip.to_canonical(), target.port);
            let verdict = self.judge(target, address.ip());
            match verdict.and_then(|()| reject_own(address, own, resolver)) {
                Ok(()) if allowed.len() < ADDRESSES_MAX => allowed.push(address),
                Ok(()) => break,
                Err(reason) => denied = denied.or(Some(reason)),
            }
        }
        if allowed.is_empty() {
            return Err(denied.map_or_else(|| unknown(&"it has no address"), DialError::Denied));
        }
        Ok(allowed)
    }

    /// Denies a target that no address could make acceptable. Its name is then not resolved,
    /// because a DNS query can carry data too.
    pub(super) fn screen(&self, target: &Target) -> Result<(), Denied> {
        if let Some(address) = target.address() {
            return self.judge(target, address.to_canonical());
        }
        if self.on_port(target).any(|hosts| matches!(hosts, Hosts::Network(_))) {
            return Ok(());
        }
        if target.name() == Some("localhost") {
            return self.judge(target, Ipv4Addr::LOCALHOST.into());
        }
        if target.scheme == Scheme::Http {
            return Err(Denied(format!(
                "plain http to {target} is not allowed. Use https or, for a private host, add its \
                 network to push.allow in the broker's configuration, such as \"10.0.0.0/8:{}\"",
                target.port
            )));
        }
        if self.on_port(target).any(|hosts| covers_name(hosts, target)) {
            return Ok(());
        }
        Err(self.missing(&format!("{target} is not in the allowlist"), &target.to_string()))
    }

    /// Checks one address of a target.
    pub(super) fn judge(&self, target: &Target, ip: IpAddr) -> Result<(), Denied> {
        let address = SocketAddr::new(ip, target.port);
        let subject = || match target.name() {
            Some(name) => format!("{address}, the address of {name},"),
            None => address.to_string(),
        };
        let mut entries = self.on_port(target);
        match classify(ip) {
            Class::Unusable => {
                Err(Denied(format!("{} is not the address of one host. Change the URL", subject())))
            }
            Class::Public if target.scheme == Scheme::Http => Err(Denied(format!(
                "{} is public, so it requires https. Change the URL",
                subject()
            ))),
            Class::Public => {
                let covers = |hosts: &Hosts| match hosts {
                    Hosts::Network(network) => network.contains(&ip),
                    _ => covers_name(hosts, target),
                };
                let cause = || format!("{target} is not in the allowlist");
                let found = entries.any(covers).then_some(());
                found.ok_or_else(|| self.missing(&cause(), &target.to_string()))
            }
            Class::Special(range) => {
                // A wider network such as 0.0.0.0/0 does not open the special ranges inside it.
                let covers = |hosts: &Hosts| match hosts {
                    Hosts::Network(network) => network.contains(&ip) && range.contains(network),
                    _ => false,
                };
                let cause = || format!("{} is not public and has no network entry", subject());
                let found = entries.any(covers).then_some(());
                found.ok_or_else(|| self.missing(&cause(), &address.to_string()))
            }
        }
    }

    /// Returns the hosts of the entries that cover the target's port.
    fn on_port(&self, target: &Target) -> impl Iterator<Item = &Hosts> {
        let port = target.port;
        self.0.iter().filter(move |entry| entry.ports.contains(&port)).map(|entry| &entry.hosts)
    }

    /// Returns a denial that shows the entry to add.
    fn missing(&self, cause: &str, entry: &str) -> Denied {
        let fix = if self.0.is_empty() {
            let line = format!("allow = [{entry:?}]");
            format!("this line to the [push] section of the broker's configuration: {line}")
        } else {
            format!("{entry:?} to push.allow in the broker's configuration")
        };
        Denied(format!("{cause}. To allow it, add {fix}"))
    }
}

/// Returns true if an entry other than a network covers the public addresses of a target.
fn covers_name(hosts: &Hosts, target: &Target) -> bool {
    match hosts {
        Hosts::Public => true,
        Hosts::Name(name) => target.name() == Some(name.as_str()),
        Hosts::Suffix(suffix) => target.name().is_some_and(|name| name.ends_with(suffix.as_str())),
        Hosts::Network(_) => false,
    }
}

/// Denies an address that leads to one of the broker's own listeners.
fn reject_own(
    address: SocketAddr,
    own: &[SocketAddr],
    resolver: &impl Resolver,
) -> Result<(), Denied> {
    let ip = address.ip();
    let reaches = |listener: IpAddr| {
        listener == ip
            || listener.is_loopback() && ip.is_loopback()
            || listener.is_unspecified() && (ip.is_loopback() || resolver.is_local(ip))
    };
    if own.iter().any(|it| it.port() == address.port() && reaches(it.ip().to_canonical())) {
        return Err(Denied(format!(
            "{address} is one of the broker's own ports, which is never allowed. To copy messages \
             to another queue, use a binding"
        )));
    }
    Ok(())
}
