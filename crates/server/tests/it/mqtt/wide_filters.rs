//! A filter that is wider than the permissions delivers exactly the permitted topics.

use courant_e2e::broker::site::{ADMIN, Site, user};
use courant_e2e::broker::until;
use courant_e2e::mqtt::Mqtt;
use courant_wire::mqtt::{PacketKind, reason};

fn reader(patterns: &str) -> String {
    user("reader", &format!("consume = [{patterns}]"))
}

fn publish(site: &Site, topics: &str, is_retained: bool) {
    let mut publisher = site.mqtt(ADMIN, "", 0);
    for topic in topics.split(' ') {
        publisher.publish_acked((topic, "x"), is_retained, &[]).unwrap();
    }
}

#[track_caller]
fn expect(client: &mut Mqtt, topics: &str) {
    for topic in topics.split(' ') {
        let message = client.message().unwrap();
        assert_eq!(message.topic, topic);
        if message.flags.0 == 1 {
            client.answer(PacketKind::PubAck, message.id).unwrap();
        }
    }
}

#[test]
fn new_and_retained_messages_are_filtered_at_every_qos() {
    let site = Site::start(&reader("'home.#', '*.temp', 'own*.%u'"));
    publish(&site, "a/secret home/old other/reader own1/reader", true);
    for (qos, expiry_s) in (0..3).flat_map(|qos| [(qos, 0), (qos, 600)]) {
        let mut client = site.mqtt("reader", &format!("r{qos}-{expiry_s}"), expiry_s);
        assert_eq!(client.subscribe("home/temp", 0).unwrap(), 0);
        assert_eq!(client.subscribe("#", qos).unwrap(), qos);
        expect(&mut client, "home/old own1/reader");
        assert_eq!(client.subscribe("a/secret", qos).unwrap(), reason::NOT_AUTHORIZED);
        publish(&site, "secret home/temp x/reader own2/reader own2/x a/temp home", false);
        expect(&mut client, "home/temp own2/reader a/temp home");
        let mut publisher = site.mqtt(ADMIN, "", 0);
        publisher.publish(("x/reader", "no"), 2, 1).unwrap();
        publisher.publish(("home/2", "yes"), 2, 2).unwrap();
        let message = client.message().unwrap();
        assert_eq!((&*message.payload, message.flags.0), ("yes", qos));
        client.unsubscribe("#").unwrap();
        publish(&site, "home/a home/temp", false);
        expect(&mut client, "home/temp");
    }
}

#[test]
fn other_topics_take_no_space_in_an_offline_session() {
    let mut site = Site::start(&format!("mqtt.session_max_length = 2\n{}", reader("'home.#'")));
    let mut client = site.mqtt("reader", "r", 600);
    assert_eq!(client.subscribe("#", 1).unwrap(), 1);
    site.kill();
    publish(&site, "home/1 a b c home/2 d e", false);
    expect(&mut site.mqtt("reader", "r", 600), "home/1 home/2");
}

#[test]
fn a_subscription_follows_the_permissions() {
    let site = Site::start(&reader("'a.#', 'b.#'"));
    let mut client = site.mqtt("reader", "r", 600);
    assert_eq!(client.subscribe("#", 1).unwrap(), 1);
    client.disconnect().unwrap();
    publish(&site, "a/queued b/queued c/never", false);
    site.reload(&reader("'b.#'"));
    let mut client = site.mqtt("reader", "r", 600);
    expect(&mut client, "b/queued");
    publish(&site, "a/never", false);
    site.reload(&reader("'a.#', 'c.#'"));
    expect(&mut client, "a/queued");
    publish(&site, "b/never c/new a/new", false);
    expect(&mut client, "c/new a/new");
    site.reload(&user("reader", "publish = ['a']"));
    assert_eq!(client.expect(PacketKind::Disconnect).unwrap().body[0], reason::NOT_AUTHORIZED);
}

#[test]
fn only_messages_that_were_permitted_are_withheld() {
    let site = Site::start(&reader("'dev*.#'"));
    let mut client = site.mqtt("reader", "r", 600);
    assert_eq!(client.subscribe("#", 0).unwrap(), 0);
    publish(&site, "other/x", false);
    until("it is dropped", || site.count("courant_dropped_messages_total") == 1);
    client.disconnect().unwrap();
    publish(&site, "dev1/x", false);
    site.reload(&user("reader", "publish = ['a']"));
    let mut client = site.mqtt("reader", "r", 600);
    site.reload(&reader("'#'"));
    expect(&mut client, "dev1/x");
}

#[test]
fn a_shared_filter_must_be_permitted_completely() {
    let site = Site::start(&reader("'home.#'"));
    let (mut all, mut client) = (site.mqtt(ADMIN, "", 0), site.mqtt("reader", "r", 600));
    assert_eq!(all.subscribe("$share/g/#", 1).unwrap(), 1);
    assert_eq!(client.subscribe("$share/g/#", 1).unwrap(), reason::NOT_AUTHORIZED);
    assert_eq!(client.subscribe("$share/g/home/end", 1).unwrap(), 1);
    publish(&site, "a home/1 home/end", false);
    expect(&mut all, "a home/1 home/end");
    expect(&mut client, "home/end");
}
