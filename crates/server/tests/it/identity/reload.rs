//! A reload gives the result of a restart, and closes only the connections that it affects.

use std::time::Instant;

use courant_e2e::broker::site::{all_on, user};
use courant_e2e::broker::until;
use courant_e2e::client::Client;
use jsonwebtoken::Algorithm;
use serde_json::json;

use super::consumers::Consumers;
use super::provider::{Key, Provider, certificate, merged};
use super::{configuration, site};

#[test]
fn a_changed_entry_applies_to_open_connections() {
    let provider = Provider::start();
    let (entry, site) = (provider.entry(""), site(&provider.entry("")));
    let (at, token) = (site.addresses(), provider.token(&json!({})));
    let mut staff = Consumers::connect(at, &token);
    let mut ops = provider.token(&json!({"sub": "kim", "roles": "ops"})).text(at).unwrap();
    site.reload(&configuration(&entry.replace("app =", "new = ['member'], app =")));
    staff.assert_served("one more group");
    site.reload(&configuration(&entry).replace("'member'", "'renamed'"));
    staff.assert_served("a renamed role");
    ops.line("DECLARE queue:a").unwrap();
    site.reload(&configuration(&entry.replace("['root']", "['monitor']")));
    assert_eq!(ops.refused("DECLARE queue:b").unwrap().name, "not-allowed");
    staff.assert_served("another group");

    site.reload(&configuration(&provider.entry("user_prefix = 'sso-'")));
    staff.assert_closed(Instant::now());
    let staff = Consumers::connect(at, &token);
    let entry = provider.entry("user_prefix = 'sso-'").replace("'courant'", "'other'");
    site.reload(&configuration(&entry));
    staff.assert_closed(Instant::now());
    assert_eq!(token.outcome(at), "bad-credentials");
}

#[test]
fn a_key_keeps_its_connections_with_new_fields_and_at_a_new_url() {
    let (provider, mirror) = (Provider::start(), Provider::start());
    let site = site(&provider.entry(""));
    let at = site.addresses();
    let mut consumers = Consumers::connect(at, &provider.token(&json!({})));
    let moved = format!("jwks_url = '{}/keys'", mirror.issuer);
    for (server, keys, id) in [(&provider, "", "second"), (&mirror, &moved[..], "third")] {
        let new = Key::new(id, Algorithm::ES256);
        server.publish_json(vec![merged(provider.key.public(), &json!({"x5t": id})), new.public()]);
        site.reload(&configuration(&provider.entry(keys)));
        let token = new.sign(&provider.claims(&json!({})));
        until("the keys are fetched", || token.outcome(at) == "ok");
        // A reload checks every connection at once.
        site.reload(&configuration(&provider.entry(keys)));
        consumers.assert_served(id);
    }
    // After a restart, the keys from another place would not count either.
    provider.stop();
    site.reload(&configuration(&provider.entry("")));
    site.await_log(&["cannot fetch the keys"]);
    consumers.assert_closed(Instant::now());
}

#[test]
fn saved_keys_do_not_depend_on_the_order_of_entries() {
    let providers = [Provider::start(), Provider::start()];
    let [a, b] = [0, 1].map(|it| providers[it].entry(&format!("user_prefix = '{it}-'")));
    let mut site = site(&a);
    let outcomes = |at| providers.each_ref().map(|it| it.token(&json!({})).outcome(at));
    site.reload(&configuration(&format!("{b}{a}")));
    assert_eq!(outcomes(site.addresses()), ["ok"; 2]);
    providers.iter().for_each(Provider::stop);
    site.kill();
    assert_eq!(outcomes(site.addresses()), ["ok"; 2]);
}

#[test]
fn the_ca_file_of_an_issuer_is_read_again() {
    let provider = Provider::with_tls();
    let file = provider.path("trusted.crt");
    std::fs::write(&file, certificate("other")).unwrap();
    let entry = provider.entry(&format!("ca_file = '{file}'"));
    let (site, token) = (site(&entry), provider.token(&json!({})));
    assert_eq!(token.outcome(site.addresses()), "login-unavailable");
    let right = std::fs::read_to_string(provider.path("ca.crt")).unwrap();
    std::fs::write(&file, format!("\u{feff}{right}")).unwrap();
    site.reload(&configuration(&entry));
    assert_eq!(token.outcome(site.addresses()), "ok");
}

#[test]
fn anonymous_clients_stay_while_their_address_is_admitted() {
    let rule = |networks: &str| {
        let guest = user("guest", &all_on("'#'"));
        format!("[native]\nanonymous_user = 'guest'\nanonymous_networks = '{networks}'\n{guest}")
    };
    let site = site(&rule("127.0.0.1"));
    let mut client = Client::connect(site.address()).unwrap();
    for (networks, stays) in [("127.0.0.1,::1", true), ("127.0.0.0/8", true), ("::1", false)] {
        site.reload(&configuration(&rule(networks)));
        assert_eq!(client.put("topic:news", b"x").is_ok(), stays, "{networks}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_first_client_ca_enables_logins_with_certificates() {
    let files = tempfile::tempdir().unwrap();
    let [own, root] = ["own", "root"].map(|name| {
        let path = files.path().join(name);
        std::fs::write(&path, certificate(name)).unwrap();
        path.display().to_string()
    });
    let tls = format!("[tls]\ncertificate = '{own}'\nkey = '{own}'\n");
    let site = site(&tls);
    site.reload(&configuration(&format!("{tls}client_ca_file = '{root}'")));
    let openssl = format!("openssl s_client -quiet -cert {root} -connect {}", site.address());
    let listed = site.shell(&format!(r"printf 'CONNECT\nLIST sessions\nQUIT\n' | {openssl}"));
    assert!(listed.stdout.contains(" user:root "), "{listed:?}");
}
