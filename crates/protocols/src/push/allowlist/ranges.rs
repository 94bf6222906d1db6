//! Classifies addresses as public, special or unusable.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// What the allowlist needs to know about an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// An address on the internet.
    Public,
    /// An address in this range, such as loopback or a private network.
    Special(IpNet),
    /// An unspecified, multicast or broadcast address.
    Unusable,
}

const fn v4(a: u8, b: u8, c: u8, length: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, 0), length)
}

const fn v6(a: u16, b: u16, length: u8) -> Ipv6Net {
    Ipv6Net::new_assert(Ipv6Addr::new(a, b, 0, 0, 0, 0, 0, 0), length)
}

const SPECIAL_V4: [Ipv4Net; 14] = [
    v4(10, 0, 0, 8),      // Private
    v4(100, 64, 0, 10),   // Carrier-grade NAT
    v4(127, 0, 0, 8),     // Loopback
    v4(169, 254, 0, 16),  // Link-local, with the metadata services of clouds
    v4(172, 16, 0, 12),   // Private
    v4(192, 0, 0, 24),    // Protocol assignments
    v4(192, 0, 2, 24),    // Documentation
    v4(192, 88, 99, 24),  // 6to4 relays
    v4(192, 168, 0, 16),  // Private
    v4(198, 18, 0, 15),   // Benchmarking
    v4(198, 51, 100, 24), // Documentation
    v4(203, 0, 113, 24),  // Documentation
    v4(240, 0, 0, 4),     // Reserved
    // Azure's virtual machines reach their host at this public address.
    Ipv4Net::new_assert(Ipv4Addr::new(168, 63, 129, 16), 32),
];

const SPECIAL_V6: [Ipv6Net; 6] = [
    v6(0x2001, 0, 23),     // Protocol assignments, with Teredo tunnels
    v6(0x2001, 0xdb8, 32), // Documentation
    v6(0x2002, 0, 16),     // 6to4 tunnels
    v6(0x3fff, 0, 20),     // Documentation
    v6(0xfc00, 0, 7),      // Unique local
    v6(0xfe80, 0, 10),     // Link-local
];

/// The only range of IPv6 from which public addresses are assigned.
const GLOBAL_V6: Ipv6Net = v6(0x2000, 0, 3);
/// The prefix through which hosts without IPv4 reach IPv4 addresses.
const NAT64: Ipv6Net = v6(0x64, 0xff9b, 96);

/// Returns the class of an address.
pub(super) fn classify(address: IpAddr) -> Class {
    match address.to_canonical() {
        IpAddr::V4(address) => classify_v4(address),
        IpAddr::V6(address) => classify_v6(address),
    }
}

fn classify_v4(address: Ipv4Addr) -> Class {
    // Linux connects 0.0.0.0 to loopback.
    if address.octets()[0] == 0 || address.is_multicast() || address.is_broadcast() {
        return Class::Unusable;
    }
    let range = SPECIAL_V4.into_iter().find(|range| range.contains(&address));
    range.map_or(Class::Public, |range| Class::Special(range.into()))
}

fn classify_v6(address: Ipv6Addr) -> Class {
    if address.is_unspecified() || address.is_multicast() {
        return Class::Unusable;
    }
    if let Some(range) = SPECIAL_V6.into_iter().find(|range| range.contains(&address)) {
        return Class::Special(range.into());
    }
    let around = |length| Class::Special(Ipv6Net::new_assert(address, length).trunc().into());
    let [.., a, b, c, d] = address.octets();
    let embeds_public = classify_v4(Ipv4Addr::new(a, b, c, d)) == Class::Public;
    let is_isatap = matches!(address.segments(), [_, _, _, _, 0 | 0x200, 0x5efe, _, _]);
    if NAT64.contains(&address) {
        if embeds_public { Class::Public } else { around(96) }
    } else if !GLOBAL_V6.contains(&address) {
        around(16)
    } else if is_isatap && !embeds_public {
        around(64)
    } else {
        Class::Public
    }
}
