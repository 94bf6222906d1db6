//! These tests use a fake resolver. They open no socket and send no DNS query.

use super::*;
use futures_util::FutureExt as _;
use proptest::prelude::*;
use std::net::Ipv6Addr;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The address of the fake machine's network interface.
const LOCAL: &str = "10.0.0.7";
const PUBLIC: &str = "93.184.215.14";

/// Resolves every name to the same addresses.
#[derive(Default)]
struct Fake {
    addresses: Vec<IpAddr>,
    queries: AtomicUsize,
}

impl Fake {
    fn with(addresses: &str) -> Self {
        let addresses = addresses.split_whitespace().map(|it| it.parse().unwrap()).collect();
        Self { addresses, ..Self::default() }
    }
}

impl Resolver for Fake {
    fn resolve(&self, _: &str) -> impl Future<Output = io::Result<Vec<IpAddr>>> + Send {
        self.queries.fetch_add(1, Ordering::Relaxed);
        std::future::ready(Ok(self.addresses.clone()))
    }

    fn is_local(&self, address: IpAddr) -> bool {
        address.to_string() == LOCAL
    }
}

fn list(entries: &str) -> Result<Allowlist, InvalidEntry> {
    Allowlist::parse(&entries.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
}

fn check(entries: &str, url: &str, resolver: &Fake) -> Result<Vec<SocketAddr>, DialError> {
    let own = ["127.0.0.1:7530", "0.0.0.0:7531", "10.0.0.8:7533"].map(|it| it.parse().unwrap());
    let (list, target) = (list(entries).unwrap(), Target::parse(url)?);
    list.addresses(&target, &own, resolver).now_or_never().unwrap()
}

fn is_allowed(entries: &str, url: &str, addresses: &str) -> bool {
    match check(entries, url, &Fake::with(addresses)) {
        Ok(_) => true,
        Err(DialError::Denied(_)) => false,
        Err(error) => panic!("{url}: {error}"),
    }
}

#[test]
fn entries_cover_their_hosts_and_ports() {
    for (entries, url, addresses, expected) in [
        ("", "https://a.example/", PUBLIC, false),
        ("public", "https://a.example:8443/", PUBLIC, true),
        ("public", "https://93.184.215.14/", "", true),
        ("public", "tcp://a.example:9000", "2606:2800:21f::1", true),
        ("public:443", "https://a.example/", PUBLIC, true),
        ("public:443", "https://a.example:8443/", PUBLIC, false),
        ("a.example", "https://A.EXAMPLE./", PUBLIC, true),
        ("A.example.", "https://a.example/", PUBLIC, true),
        ("a.example", "https://b.a.example/", PUBLIC, false),
        ("a.example", "https://93.184.215.14/", "", false),
        ("bücher.example", "https://xn--bcher-kva.example/", PUBLIC, true),
        ("*.a.example", "https://c.b.a.example/", PUBLIC, true),
        ("*.a.example", "https://a.example/", PUBLIC, false),
        ("*.a.example", "https://nota.example/", PUBLIC, false),
        ("*.a.example", "https://b.a.example.other.example/", PUBLIC, false),
        ("a.example:80 b.example:443", "https://a.example/", PUBLIC, false),
        ("93.184.215.0/24:443", "https://a.example/", PUBLIC, true),
        ("93.184.216.0/24:443", "https://a.example/", PUBLIC, false),
        ("10.0.0.0/8:8000-8999", "http://app.internal:8999/", "10.1.2.3", true),
        ("10.0.0.0/8:8000-8999", "http://app.internal:9000/", "10.1.2.3", false),
        ("10.1.0.0/16", "http://10.2.0.1/", "", false),
        ("127.0.0.1:*", "http://localhost:8080/", "127.0.0.1", true),
        ("127.0.0.1", "http://[::ffff:127.0.0.1]:8080/", "", true),
        ("127.0.0.1", "http://[::1]:8080/", "", false),
        ("::1", "http://[::1]:8080/", "", true),
        ("[fd00::/8]:80", "http://[fd00::5]/", "", true),
        ("fd00::/8", "tcp://[fd00::5]:9000", "", true),
        // Plain HTTP never goes to a public address.
        ("public a.example", "http://a.example/", PUBLIC, false),
        ("93.184.215.14 10.0.0.0/8", "http://a.example/", PUBLIC, false),
        // An IPv4 entry does not open the IPv6 addresses that embed its addresses.
        ("10.0.0.0/8", "https://[2606:2800::5efe:10.0.0.1]/", "", false),
        ("public", "https://a.example/", "64:ff9b::93.184.215.14", true),
    ] {
        assert_eq!(is_allowed(entries, url, addresses), expected, "{entries}: {url}");
    }
}

#[test]
fn special_addresses_need_an_entry_for_their_network() {
    let special = "10.0.0.1 100.64.0.1 100.100.100.200 127.0.0.1 127.255.255.254 168.63.129.16 \
        169.254.169.254 172.16.0.1 172.31.255.255 192.0.0.192 192.0.2.1 192.88.99.1 192.168.1.1 \
        198.18.0.1 198.19.255.255 198.51.100.1 203.0.113.1 240.0.0.1 ::1 ::127.0.0.1 \
        ::ffff:169.254.169.254 ::ffff:0:10.0.0.1 64:ff9b::127.0.0.1 64:ff9b:1::1 100::1 2001::1 \
        2001:db8::1 2002:7f00:1:: 2606:2800::5efe:10.0.0.1 3fff::1 fc00::1 fd00:ec2::254 fe80::1 \
        fec0::1";
    for address in special.split_whitespace() {
        let wide = "public a.example *.example 0.0.0.0/0 ::/0";
        assert!(!is_allowed(wide, "https://a.example/", address), "{address}");
        assert!(is_allowed(address, "https://a.example/", address), "{address}");
    }
    for address in ["9.255.255.255", "11.0.0.0", "100.128.0.0", "172.32.0.0", "2001:200::1"] {
        assert!(is_allowed("public", "https://a.example/", address), "{address}");
    }
}

#[test]
fn addresses_of_no_single_host_are_never_allowed() {
    for address in ["0.0.0.0", "0.1.2.3", "224.0.0.1", "255.255.255.255", "::", "ff02::1"] {
        assert!(!is_allowed(&format!("public {address}"), "https://a.example/", address));
    }
}

#[test]
fn the_brokers_own_ports_are_never_allowed() {
    for (host, expected) in [
        ("127.0.0.1:7530", false),
        ("[::1]:7530", false),
        ("[::ffff:127.0.0.1]:7530", false),
        ("127.0.0.9:7531", false),
        ("10.0.0.7:7531", false),
        ("10.0.0.8:7533", false),
        ("a.example:7531", false),
        ("10.0.0.7:7530", true),
        ("10.0.0.9:7531", true),
        ("127.0.0.1:7532", true),
    ] {
        let url = format!("http://{host}/");
        assert_eq!(is_allowed("127.0.0.0/8 ::1 10.0.0.0/8", &url, LOCAL), expected, "{host}");
    }
}

#[test]
fn only_the_allowed_addresses_of_a_name_are_returned() {
    let resolver = Fake::with("127.0.0.1 93.184.215.14 169.254.169.254");
    let addresses = check("a.example", "https://a.example/", &resolver);
    assert_eq!(addresses, Ok(vec!["93.184.215.14:443".parse().unwrap()]));
    assert_eq!(resolver.queries.into_inner(), 1);
    let nothing = check("public", "https://a.example/", &Fake::default());
    assert!(matches!(nothing, Err(DialError::Unreachable(_))));
}

#[test]
fn a_name_that_cannot_be_allowed_is_not_resolved() {
    let resolver = Fake::with(PUBLIC);
    for entries in ["", "b.example", "a.example:80", "10.0.0.0/8:80"] {
        assert!(check(entries, "https://a.example/", &resolver).is_err());
    }
    assert_eq!(resolver.queries.into_inner(), 0);
}

#[test]
fn the_entry_that_an_error_suggests_allows_the_target() {
    for (url, address) in [
        ("https://a.example/secret", PUBLIC),
        ("http://localhost:8080/secret", "127.0.0.1"),
        ("http://[fd00::5]/secret", ""),
        ("tcp://10.0.0.9:9000", ""),
    ] {
        let text = check("", url, &Fake::with(address)).unwrap_err().to_string();
        let entry = text.split("allow = [\"").nth(1).unwrap().strip_suffix("\"]").unwrap();
        assert!(is_allowed(entry, url, address) && !text.contains("secret"), "{text}");
    }
}

#[test]
fn invalid_entries_are_errors() {
    let entries = "* *example.com a.*.com https://a.example a.example/hook a.example:0 a.example: \
        a.example:9-1 a.example:65536 10.0.0.0/33 [::1 [::1]80 *.10.0.0.1 127.1 .example :443";
    for entry in entries.split_whitespace() {
        assert!(list(entry).unwrap_err().to_string().contains(entry), "{entry}");
    }
}

/// Returns IPv4 addresses that the standard library calls loopback, private or link-local.
fn internal() -> impl Strategy<Value = Ipv4Addr> {
    let prefixes = prop::sample::select(vec![[127, 3], [10, 9], [172, 20], [192, 168], [169, 254]]);
    (prefixes, any::<[u8; 2]>()).prop_map(|([a, b], [c, d])| Ipv4Addr::new(a, b, c, d))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_encoding_of_an_internal_address_is_public(ip in internal(), rest: u64) {
        let (bits, rest) = (u128::from(ip.to_bits()), u128::from(rest));
        let embedded = [
            bits,
            (0xffff << 32) | bits,
            (0xffff << 48) | bits,
            (0x0064_ff9b << 96) | bits,
            (0x2002 << 112) | (bits << 80) | rest,
            (0x2001 << 112) | (bits << 64) | rest,
            (0x2606 << 112) | (0x5efe << 32) | bits,
        ];
        let embedded = embedded.map(|bits| IpAddr::from(Ipv6Addr::from_bits(bits)));
        for address in embedded.into_iter().chain([ip.into()]) {
            let url = format!("https://{}/", SocketAddr::new(address, 443));
            let wide = "public a.example 0.0.0.0/0 ::/0";
            prop_assert!(!is_allowed(wide, "https://a.example/", &address.to_string()));
            prop_assert!(!is_allowed(wide, &url, ""));
        }
    }

    #[test]
    fn a_network_allows_nothing_outside_itself(
        base in internal(),
        length in 0..=32_u8,
        addresses in prop::collection::vec(
            prop_oneof![any::<IpAddr>(), internal().prop_map(IpAddr::from)],
            1..20,
        ),
    ) {
        let network = ipnet::IpNet::new(base.into(), length).unwrap();
        let resolver = Fake { addresses, ..Fake::default() };
        let allowed = check(&format!("{network}:443"), "https://a.example/", &resolver);
        for address in allowed.unwrap_or_default() {
            prop_assert!(network.contains(&address.ip()) && address.port() == 443);
            prop_assert!(resolver.addresses.iter().any(|it| it.to_canonical() == address.ip()));
        }
    }

    #[test]
    fn the_empty_list_allows_nothing(address: IpAddr, port in 1..=u16::MAX) {
        let url = format!("tcp://{}", SocketAddr::new(address, port));
        prop_assert!(!is_allowed("", &url, ""));
        prop_assert!(!is_allowed("", "https://a.example/", &address.to_string()));
    }

    #[test]
    fn no_entry_or_url_causes_a_panic(text in "[a-c0-9.:*/@%\\[\\]é-]{0,16}") {
        let _ = list(&text);
        let _ = check("public ::1", &format!("tcp://{text}"), &Fake::with(PUBLIC));
    }
}
