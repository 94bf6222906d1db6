//! Who may do what by MQTT, through the real binary: filters, groups, patterns with the names of
//! user and client, and the users of Mosquitto.

use courant_e2e::binary;
use courant_e2e::broker::until;
use courant_e2e::client::Client;
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_e2e::server::{Launch, Server};
use courant_wire::mqtt::{PacketKind, Version, reason};
use rustix::process::Signal;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

/// Of the password `secret`, as `RabbitMQ` hashes it with the salt `salt`.
const HASH: &str = "rabbitmq-sha256:73616c74\
                    bede90386d450cea8b77b822f8887065e4e5abf132c2f9dccfcc7fbd4cba5e35";

/// A folder with a configuration in it.
struct Ground(tempfile::TempDir);

impl Ground {
    fn new(people: &str) -> Self {
        let ground = Self(tempfile::tempdir().unwrap());
        ground.write(people);
        ground
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("courant.toml")
    }

    /// Writes users and roles; `HASH` stands for that of their password.
    fn write(&self, people: &str) {
        std::fs::write(self.path(), people.replace("HASH", HASH)).unwrap();
    }

    fn start(&self) -> (Server, SocketAddr) {
        let launch = Launch::new(&self.0.path().join("data")).unwrap().mqtt();
        let server = launch.arguments(&["--config", self.path().to_str().unwrap()]).start();
        let server = server.expect("the broker starts");
        let address = server.mqtt_address().unwrap();
        (server, address)
    }
}

/// Connects a client of version 5 with the password `secret`; its session is kept if `expiry_s`
/// says so. Gives the reason of a refusal.
fn log_in(address: SocketAddr, (user, id): (&str, &str), expiry_s: u32) -> Result<Mqtt, u8> {
    let mut client = Mqtt::raw(address, Version::V5).unwrap();
    let properties = [&[5, 17][..], &expiry_s.to_be_bytes()].concat();
    let clean = if expiry_s == 0 { 2 } else { 0 };
    let head = [&text("MQTT")[..], &[5, 0xc0 | clean, 0, 30], &properties].concat();
    let hello = packet(0x10, &[&head, &text(id), &text(user), &text("secret")]);
    client.send(&hello).unwrap();
    let said = client.expect(PacketKind::ConnAck).unwrap();
    if said.body[1] == reason::SUCCESS { Ok(client) } else { Err(said.body[1]) }
}

fn is_closed(client: &mut Mqtt) -> bool {
    match client.hear() {
        Ok(said) => said.kind == PacketKind::Disconnect,
        // Nothing came in time.
        Err(error) => error
            .downcast_ref::<std::io::Error>()
            .is_none_or(|error| error.kind() == ErrorKind::ConnectionReset),
    }
}

const SENSORS: &str = "\
[[users]]
name = \"reader\"
password_hash = \"HASH\"
roles = [\"reader\"]
[[users]]
name = \"plant\"
password_hash = \"HASH\"
roles = [\"plant\"]
[[roles]]
name = \"reader\"
consume = [\"sensors.#\"]
[[roles]]
name = \"plant\"
publish = [\"#\"]
";

#[test]
fn a_filter_needs_permission_for_some_of_its_topics() {
    let ground = Ground::new(SENSORS);
    let (server, address) = ground.start();
    let mut reader = log_in(address, ("reader", "r"), 0).unwrap();
    for qos in [0, 1, 2] {
        for filter in ["sensors/+/temperature", "sensors/#", "sensors/7", "$share/g/sensors/+"] {
            assert_eq!(reader.subscribe(filter, qos).unwrap(), qos, "{filter}");
        }
        for filter in ["x/#", "x/+", "sensors2", "$share/g/x/#", "$share/sensors/x", "$SYS/#"] {
            let told = reader.subscribe(filter, qos).unwrap();
            assert_eq!(told, reason::NOT_AUTHORIZED, "{filter}");
        }
    }
    drop(reader);
    // Live, by the client's own queue, and by that of a group.
    for (filter, qos) in [("sensors/+", 0), ("sensors/+", 1), ("$share/g2/sensors/+", 1)] {
        let mut reader = log_in(address, ("reader", "r"), 0).unwrap();
        assert_eq!(reader.subscribe(filter, qos).unwrap(), qos);
        let mut plant = log_in(address, ("plant", "p"), 0).unwrap();
        assert_eq!(plant.subscribe("sensors/7", 0).unwrap(), reason::NOT_AUTHORIZED);
        plant.publish(("secrets/7", "no"), 1, 1).unwrap();
        plant.publish(("sensors/7", "21"), 1, 2).unwrap();
        assert_eq!(reader.message().unwrap().payload, "21", "{filter} {qos}");
    }
    drop(server);
}

/// A queue named `FILTER/GROUP` needs its own permission, unless a shared subscription created it.
#[test]
fn a_group_is_no_way_to_other_queues() {
    let boss = "[[users]]\nname = \"boss\"\npassword_hash = \"HASH\"\nroles = [\"boss\"]\n\
                [[roles]]\nname = \"boss\"\nconfigure = [\"#\"]\nconsume = [\"#\"]\n";
    let ground = Ground::new(&format!("{SENSORS}{boss}"));
    let (server, address) = ground.start();
    let mut client = Client::raw(server.address().unwrap()).unwrap();
    for line in [
        "CONNECT {\"user\":\"boss\",\"password\":\"secret\"}",
        "DECLARE queue:sensors.a/work",
        "DECLARE queue:sensors.a/other",
        "BIND exchange:amq.topic queue:sensors.a/other key:sensors.a",
        "BIND exchange:amq.topic queue:sensors.a/other key:secrets",
        "DECLARE queue:sensors.a/group",
        "BIND exchange:amq.topic queue:sensors.a/group key:sensors.a",
    ] {
        client.send(format!("{line}\n").as_bytes()).unwrap();
        let told = client.raw_line().unwrap();
        assert!(told.starts_with(b"OK"), "{line}: {}", String::from_utf8_lossy(&told));
    }
    let mut reader = log_in(address, ("reader", "r"), 0).unwrap();
    for (group, expected) in [
        ("work", reason::NOT_AUTHORIZED),
        ("other", reason::NOT_AUTHORIZED),
        ("group", reason::NOT_AUTHORIZED),
        ("new", 1),
    ] {
        let told = reader.subscribe(&format!("$share/{group}/sensors/a"), 1).unwrap();
        assert_eq!(told, expected, "{group}");
    }
}

#[test]
fn users_of_mosquitto_log_in_as_before() {
    let ground = Ground::new("");
    let put = |name: &str, text: &str| std::fs::write(ground.0.path().join(name), text).unwrap();
    put("mosquitto.conf", "listener 1883 127.0.0.1\npassword_file passwd\nacl_file acl\n");
    // `mosquitto_passwd -b passwd ann secret`
    put(
        "passwd",
        "ann:$7$101$oJQ9vRr34ww1SR3v$k37uZxD9FBPXgl2tW1Qbs1M34yslAF\
         HDUfpcWsyCGNGI+MDEbPFNCS1X3nQ1nbTjPOGXlnc21R1xlu7qdsWnpQ==",
    );
    put("acl", "user ann\ntopic read sensors/#\npattern write home/%u/+\n");
    let conf = ground.0.path().join("mosquitto.conf");
    let made =
        Command::new(binary::path().unwrap()).args(["import", "mosquitto"]).arg(conf).output();
    let made = made.unwrap();
    assert!(made.status.success(), "{made:?}");
    ground.write(&String::from_utf8(made.stdout).unwrap());
    let (_server, address) = ground.start();
    let mut ann = log_in(address, ("ann", "a"), 0).unwrap();
    assert_eq!(ann.subscribe("sensors/7", 1).unwrap(), 1);
    assert_eq!(ann.subscribe("home/ann/door", 1).unwrap(), reason::NOT_AUTHORIZED);
    for (topic, expected) in [("home/ann/door", true), ("sensors/7", false)] {
        ann.publish((topic, "x"), 1, 1).unwrap();
        let told = ann.expect(PacketKind::PubAck).unwrap();
        assert_eq!(told.body.get(2) != Some(&reason::NOT_AUTHORIZED), expected, "{topic}");
    }
}

/// A session of quality 1 hears nothing more of what it may not have any longer, and goes on with
/// the rest when its client comes back.
#[test]
fn a_filter_that_is_not_permitted_any_more_ends() {
    let ground = Ground::new(SENSORS);
    let (server, address) = ground.start();
    let mut live = log_in(address, ("reader", "live"), 0).unwrap();
    assert_eq!(live.subscribe("sensors/a/+", 0).unwrap(), 0);
    let mut kept = log_in(address, ("reader", "kept"), 600).unwrap();
    assert_eq!(kept.subscribe("sensors/a/+", 1).unwrap(), 1);
    assert_eq!(kept.subscribe("sensors/b/+", 1).unwrap(), 1);
    let mut group = log_in(address, ("reader", "group"), 0).unwrap();
    assert_eq!(group.subscribe("$share/g/sensors/a/+", 1).unwrap(), 1);
    let mut other = log_in(address, ("reader", "other"), 0).unwrap();
    assert_eq!(other.subscribe("sensors/b/+", 1).unwrap(), 1);
    ground.write(&SENSORS.replace("sensors.#", "sensors.b.#"));
    server.signal(Signal::HUP).unwrap();
    until("the users are read again", || server.stderr().contains("configuration: reloaded"));
    for mut client in [live, kept, group] {
        assert!(is_closed(&mut client));
    }
    let mut kept = log_in(address, ("reader", "kept"), 600).unwrap();
    let mut plant = log_in(address, ("plant", "p"), 0).unwrap();
    plant.publish(("sensors/a/1", "no"), 1, 1).unwrap();
    plant.publish(("sensors/b/1", "yes"), 1, 2).unwrap();
    assert_eq!(kept.message().unwrap().payload, "yes");
    assert_eq!(other.message().unwrap().payload, "yes");
}

#[test]
fn patterns_have_the_names_of_user_and_client() {
    let ground = Ground::new(
        "[[users]]\nname = \"ann\"\npassword_hash = \"HASH\"\nroles = [\"home\"]\n\
         [[users]]\nname = \"j.doe\"\npassword_hash = \"HASH\"\nroles = [\"home\"]\n\
         [[roles]]\nname = \"home\"\nconsume = [\"home.%u.#\"]\npublish = [\"home.*.%c\"]\n",
    );
    let (_server, address) = ground.start();
    let mut ann = log_in(address, ("ann", "phone"), 0).unwrap();
    let mut doe = log_in(address, ("j.doe", "*"), 0).unwrap();
    for (name, filter, is_permitted) in [
        ("ann", "home/ann/#", true),
        ("ann", "home/j.doe/#", false),
        ("ann", "home/+/phone", true),
        ("doe", "home/j.doe/+", true),
        ("doe", "home/j/doe/+", false),
        ("doe", "home/ann/#", false),
    ] {
        let client = if name == "ann" { &mut ann } else { &mut doe };
        let expected = if is_permitted { 1 } else { reason::NOT_AUTHORIZED };
        assert_eq!(client.subscribe(filter, 1).unwrap(), expected, "{filter}");
    }
    // What a client is called is no wildcard.
    doe.publish(("home/ann/phone", "no"), 1, 1).unwrap();
    let told = doe.expect(PacketKind::PubAck).unwrap();
    assert_eq!(told.body.get(2), Some(&reason::NOT_AUTHORIZED));
    doe.publish(("home/ann/*", "from *"), 1, 2).unwrap();
    assert_eq!(ann.message().unwrap().payload, "from *");
    ann.publish(("home/j.doe/phone", "from ann"), 1, 1).unwrap();
    let heard = [doe.hear().unwrap().kind, doe.hear().unwrap().kind];
    assert!(heard.contains(&PacketKind::Publish), "{heard:?}");
}

/// Two users who may use only the topics below `public`.
const NEIGHBORS: &str = "\
[[users]]\nname = 'ann'\npassword_hash = 'HASH'\nroles = ['public']
[[users]]\nname = 'bob'\npassword_hash = 'HASH'\nroles = ['public']
[[roles]]\nname = 'public'\npublish = ['public.#']\nconsume = ['public.#']
";

/// Publishes at `QoS` 1, and waits for the acknowledgment.
fn publish_acked(client: &mut Mqtt, topic: &str, payload: &str, is_retained: bool) {
    let first = 0x32 | u8::from(is_retained);
    client.send(&packet(first, &[&text(topic), &[0, 9, 0], payload.as_bytes()])).unwrap();
    client.expect(PacketKind::PubAck).unwrap();
}

#[test]
fn no_client_id_reaches_the_queues_of_the_broker_or_of_another_client() {
    let ground = Ground::new(NEIGHBORS);
    let (server, address) = ground.start();
    for id in ["pump", "plant/7"] {
        assert_eq!(log_in(address, ("ann", id), 600).unwrap().subscribe("public/a", 1).unwrap(), 1);
    }
    publish_acked(&mut log_in(address, ("ann", "p"), 0).unwrap(), "public/a", "kept", true);
    for (id, queue) in [
        ("retained", "mqtt/retained"),
        ("wills", "mqtt/wills"),
        ("pump/state", "mqtt/pump/state"),
        ("plant", "mqtt/plant/7"),
    ] {
        for expiry_s in [0, 600] {
            let mut client = log_in(address, ("bob", id), expiry_s).unwrap();
            let reason = client.subscribe(&format!("$queue/{queue}"), 1).unwrap();
            assert_eq!(reason, reason::NOT_AUTHORIZED, "{id}");
            assert_eq!(client.subscribe("public/b", 1).unwrap(), 1, "{id}");
        }
    }
    publish_acked(&mut log_in(address, ("ann", "p"), 0).unwrap(), "public/b", "for bob", false);
    server.kill().unwrap();

    let (_server, address) = ground.start();
    let mut late = log_in(address, ("ann", "late"), 0).unwrap();
    late.subscribe("public/a", 0).unwrap();
    assert_eq!(late.message().unwrap().payload, "kept");
    assert_eq!(log_in(address, ("ann", "pump"), 600).unwrap().message().unwrap().payload, "kept");
    for id in ["retained", "wills", "pump/state"] {
        let mut resumed = log_in(address, ("bob", id), 600).unwrap();
        assert_eq!(resumed.message().unwrap().payload, "for bob", "{id}");
    }
}

#[test]
fn another_user_cannot_disconnect_a_client_by_using_its_id() {
    let ground = Ground::new(NEIGHBORS);
    let (_server, address) = ground.start();
    for (id, expiry_s) in [("clean", 0), ("persistent", 600)] {
        let mut owner = log_in(address, ("ann", id), expiry_s).unwrap();
        assert_eq!(log_in(address, ("bob", id), 0).err(), Some(reason::NOT_AUTHORIZED), "{id}");
        assert_eq!(owner.subscribe("public/a", 1).unwrap(), 1, "{id}");
    }
}

#[test]
#[ignore = "needs curl"]
fn metrics_show_only_the_namespaces_that_the_user_may_inspect() {
    let ground = Ground::new(
        "[[users]]\nname = 'root'\npassword_hash = 'HASH'\nroles = ['root', 'shop']
        [[users]]\nname = 'shop'\npassword_hash = 'HASH'\nroles = ['shop']
        [[roles]]\nname = 'root'\nnamespace = '/'\nconfigure = ['#']\ninspect = ['#']
        [[roles]]\nname = 'shop'\nnamespace = 'shop'\nconfigure = ['#']\ninspect = ['#']",
    );
    let broker = courant_e2e::broker::Broker::launched(|launch| {
        launch.http().arguments(&["--config", ground.path().to_str().unwrap()])
    });
    for what in ["namespace shop", "queue:payroll", "queue:orders --namespace shop"] {
        broker.done(&format!("declare {what} --user root --password secret"));
    }
    let http = broker.server().http_address().unwrap();
    for (user, sees_payroll) in [("shop", false), ("root", true)] {
        let line = format!("curl -sSf -u {user}:secret 'http://{http}/metrics?namespace=shop'");
        let page = broker.shell(&line).success().unwrap();
        assert_eq!((page.contains("orders"), page.contains("payroll")), (true, sees_payroll));
    }
}

#[test]
fn a_will_can_go_to_a_queue_and_nothing_is_retained_for_a_queue() {
    let broker = courant_e2e::broker::Broker::launched(Launch::mqtt);
    broker.done("declare queue:jobs");
    let will = Some(("$queue/jobs", "lost"));
    let hello = Hello { id: "c", is_clean: true, will, expiry_s: 0 };
    let address = broker.server().mqtt_address().unwrap();
    let mut client = Mqtt::open(address, Version::V5, &hello).unwrap().0;
    publish_acked(&mut client, "$queue/jobs", "first", true);
    broker.refused("show queue:mqtt/retained", "201 ");
    drop(client);
    assert_eq!(broker.done("sub queue:jobs -n 2"), "first\nlost\n");
}

#[test]
fn a_retained_message_that_is_deleted_at_once_stays_deleted() {
    let mut broker = courant_e2e::broker::Broker::launched(Launch::mqtt);
    let hello = Hello { id: "c", is_clean: true, will: None, expiry_s: 0 };
    let address = broker.server().mqtt_address().unwrap();
    let mut client = Mqtt::open(address, Version::V5, &hello).unwrap().0;
    let retain = |topic: u8, payload: &str| {
        packet(0x31, &[&text(&format!("t/{topic}")), &[0], payload.as_bytes()])
    };
    let burst = (0..20).flat_map(|topic| ["a", "b", ""].map(|payload| retain(topic, payload)));
    client.send(&burst.collect::<Vec<_>>().concat()).unwrap();
    publish_acked(&mut client, "t/last", "kept", true);
    broker.kill();

    let address = broker.server().mqtt_address().unwrap();
    let mut client = Mqtt::open(address, Version::V5, &hello).unwrap().0;
    client.subscribe("t/#", 0).unwrap();
    // Retained messages arrive in the order of their topics.
    assert_eq!(client.message().unwrap().topic, "t/last");
}
