//! MQTT 5. `mqtt::rules` checks the texts of these denials.

use courant_e2e::broker::site::{ADMIN, PASSWORD};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::{Version, reason};

use super::{Needs, Reaches, Rule, assert_complete, check, sites, variants};

/// A row has the packet, its topic or filter, and the `QoS` or the retain flag.
const ROWS: &[(Rule, (&str, &str, u8))] = &[
    (Needs("publish"), ("Publish", "secret-t", 0)),
    (Needs("publish"), ("Publish", "secret-t", 1)),
    (Needs("publish"), ("Publish", "$queue/secret", 0)),
    (Needs("publish"), ("Publish", "$queue/secret", 1)),
    (Needs("publish"), ("Connect", "secret-t", 0)),
    (Needs("publish"), ("Connect", "$queue/secret", 0)),
    (Needs("consume"), ("Subscribe", "secret-t", 0)),
    (Needs("consume"), ("Subscribe", "secret-t", 1)),
    (Needs("consume"), ("Subscribe", "secret-t/#", 2)),
    (Needs("consume"), ("Subscribe", "$queue/secret", 1)),
    (Needs("consume"), ("Subscribe", "$SYS/#", 0)),
    (Needs("consume"), ("Subscribe", "$share/s/secret-t", 1)),
    (Reaches("configure"), ("Subscribe", "$share/new/secret-t", 1)),
];

#[test]
fn packets() {
    let own = "ConnAck, PubAck, PubRec, PubRel, PubComp, SubAck, Unsubscribe, UnsubAck, \
     PingReq, PingResp, Disconnect, Auth";
    assert_complete(
        &variants("wire/src/mqtt/packet.rs", "PacketKind"),
        ROWS.iter().map(|(_, it)| it.0.to_owned()),
        own,
    );
    for site in sites() {
        check(&site, ROWS, |user, &(packet, topic, flag)| {
            let will = (packet == "Connect").then_some((topic, "x"));
            let hello = Hello { id: "", is_clean: true, will, expiry_s: 0 };
            let mut client = Mqtt::raw(site.addresses().mqtt, Version::V5).unwrap();
            let (connected, _) = client.log_in(&hello, user, PASSWORD).unwrap();
            let reason = match packet {
                "Publish" => client.publish_acked((topic, "x"), flag == 1, &[]).unwrap(),
                "Subscribe" => client.subscribe(topic, flag).unwrap(),
                _ => connected,
            };
            if user != ADMIN {
                let mut reader = site.mqtt(ADMIN, "", 0);
                reader.subscribe("#", 0).unwrap();
                // A retained message would come before this reply.
                reader.subscribe("other", 0).unwrap();
            }
            if reason == reason::NOT_AUTHORIZED { Err(String::new()) } else { Ok(String::new()) }
        });
    }
}
