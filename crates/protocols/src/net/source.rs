//! Limits the number of connections per source address.
//!
//! Each accepted connection has a [`CountedConnection`] and counts until that is dropped, however
//! the connection ends. A source without connections is removed, so there are never more sources
//! than connections.

use crate::net::descriptors::Descriptor;
use courant::Refusal;
use courant::access::Source;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// How many connections one source may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, smart_default::SmartDefault)]
pub struct SourceCaps {
    /// Connections at a time.
    #[default(16_384)]
    pub connections_max: usize,
    /// Those of them whose CONNECT was not accepted yet.
    #[default(1_000)]
    pub unauthenticated_max: usize,
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    connections: usize,
    unauthenticated: usize,
    /// The connections that count toward the limit of another node, or whose clients have gone.
    exempt: usize,
}

#[derive(Debug, Default)]
struct Table {
    caps: SourceCaps,
    by_source: HashMap<Source, Counts>,
}

/// All sources that have connections.
#[derive(Debug, Default)]
pub(crate) struct Sources(Mutex<Table>);

/// The TCP port of a client, or 0 if it is unknown.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PeerPort(pub(crate) u16);

impl PeerPort {
    /// Returns the value of [`courant::Outlet::handshake`] for a protocol without other details.
    pub(crate) fn handshake(self) -> Option<Arc<str>> {
        (self.0 > 0).then(|| format!(r#"{{"peer_port":{}}}"#, self.0).into())
    }
}

/// One connection, as it counts for its source.
#[derive(Debug)]
pub(crate) struct CountedConnection {
    sources: Arc<Sources>,
    source: Source,
    pub(crate) peer_port: PeerPort,
    is_unauthenticated: bool,
    is_exempt: bool,
    /// Its place among all connections of the listener, and its socket if it has one.
    permit: Option<(OwnedSemaphorePermit, Option<Descriptor>)>,
}

impl Sources {
    pub(crate) fn new(caps: SourceCaps) -> Self {
        Self(Mutex::new(Table { caps, by_source: HashMap::new() }))
    }

    /// Puts other caps in place. Connections that are there stay.
    pub(crate) fn set_caps(&self, caps: SourceCaps) {
        self.0.lock().caps = caps;
    }

    /// Lets one connection more in that has not logged in, unless it is one too many.
    pub(crate) fn admit(self: &Arc<Self>, source: Source) -> Result<CountedConnection, Refusal> {
        self.enter(source, false)
    }

    /// Admits a connection that another node has already counted. Only the limit on connections
    /// without a login applies, because that node cannot see the login.
    pub(crate) fn admit_forwarded(
        self: &Arc<Self>,
        source: Source,
    ) -> Result<CountedConnection, Refusal> {
        self.enter(source, true)
    }

    fn enter(
        self: &Arc<Self>,
        source: Source,
        is_exempt: bool,
    ) -> Result<CountedConnection, Refusal> {
        let mut table = self.0.lock();
        let Table { caps, by_source } = &mut *table;
        let before = by_source.get(&source).copied().unwrap_or_default();
        if !is_exempt && before.connections - before.exempt >= caps.connections_max {
            return Err(Refusal::TooManyConnections);
        }
        if before.unauthenticated >= caps.unauthenticated_max {
            return Err(Refusal::TooManyUnauthenticated);
        }
        let counts = by_source.entry(source).or_default();
        counts.connections += 1;
        counts.exempt += usize::from(is_exempt);
        counts.unauthenticated += 1;
        Ok(CountedConnection {
            sources: Arc::clone(self),
            source,
            peer_port: PeerPort::default(),
            is_unauthenticated: true,
            is_exempt,
            permit: None,
        })
    }
}

impl CountedConnection {
    /// Keeps the listener's permit for as long as the connection is counted.
    pub(crate) fn holding(
        mut self,
        permit: OwnedSemaphorePermit,
        socket: Option<Descriptor>,
    ) -> Self {
        self.permit = Some((permit, socket));
        self
    }

    /// Frees its place in the limit of its source. It keeps its place in the listener.
    pub(crate) fn exempt(&mut self) {
        if !std::mem::replace(&mut self.is_exempt, true)
            && let Some(counts) = self.sources.0.lock().by_source.get_mut(&self.source)
        {
            counts.exempt += 1;
        }
    }

    /// Notes that it has logged in.
    pub(crate) fn set_logged_in(&mut self) {
        if std::mem::take(&mut self.is_unauthenticated)
            && let Some(counts) = self.sources.0.lock().by_source.get_mut(&self.source)
        {
            counts.unauthenticated -= 1;
        }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let mut table = self.sources.0.lock();
        let Some(counts) = table.by_source.get_mut(&self.source) else { return };
        counts.connections -= 1;
        counts.exempt -= usize::from(self.is_exempt);
        counts.unauthenticated -= usize::from(self.is_unauthenticated);
        if counts.connections == 0 {
            table.by_source.remove(&self.source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    fn source(text: &str) -> Source {
        Source::from(text.parse::<IpAddr>().expect("an address"))
    }

    #[test]
    fn a_cap_lowered_below_what_is_there_closes_nothing() {
        let sources = Arc::new(Sources::new(SourceCaps::default()));
        let here = source("192.0.2.1");
        let first = sources.admit(here).expect("room");
        sources.set_caps(SourceCaps { connections_max: 1, unauthenticated_max: 0 });
        assert_eq!(sources.admit(here).err(), Some(Refusal::TooManyConnections));
        let elsewhere = sources.admit(source("192.0.2.2")).err();
        assert_eq!(elsewhere, Some(Refusal::TooManyUnauthenticated));
        drop(first);
        assert!(sources.0.lock().by_source.is_empty());
    }

    /// Whatever comes and goes in whatever order, the counts are what a list of it says.
    #[test]
    fn counts_never_drift() {
        let seed = std::env::var("COURANT_SEED").or_else(|_| std::env::var("SOAK_SEED"));
        let seed = seed.ok().and_then(|seed| seed.parse().ok());
        let seed: u64 = seed.unwrap_or(0x5eed_0001);
        let mut state = seed | 1;
        let mut random = move |below: usize| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            usize::try_from(state >> 33).unwrap_or(0) % below
        };
        let caps = SourceCaps { connections_max: 6, unauthenticated_max: 3 };
        let sources = Arc::new(Sources::new(caps));
        let places: Vec<_> = (0..5).map(|n| source(&format!("10.0.0.{n}"))).collect();
        let mut connections: Vec<CountedConnection> = Vec::new();
        for step in 0..20_000 {
            let count = |place: Source, strangers: bool| {
                let of = connections.iter().filter(|counted| counted.source == place);
                of.filter(|counted| !strangers || counted.is_unauthenticated).count()
            };
            match random(4) {
                0 | 1 => {
                    let place = places[random(places.len())];
                    let expected = match (count(place, false), count(place, true)) {
                        (6.., _) => Some(Refusal::TooManyConnections),
                        (_, 3..) => Some(Refusal::TooManyUnauthenticated),
                        _ => None,
                    };
                    let entered = sources.admit(place);
                    assert_eq!(entered.as_ref().err().copied(), expected, "{seed} {step}");
                    connections.extend(entered);
                }
                2 if !connections.is_empty() => {
                    let nth = random(connections.len());
                    connections[nth].set_logged_in();
                }
                _ if !connections.is_empty() => {
                    drop(connections.swap_remove(random(connections.len())));
                }
                _ => {}
            }
            let there = connections.iter().map(|counted| counted.source);
            let places = there.collect::<std::collections::HashSet<_>>().len();
            assert_eq!(sources.0.lock().by_source.len(), places, "{seed} {step}");
        }
        drop(connections);
        assert!(sources.0.lock().by_source.is_empty(), "{seed}");
    }
}
