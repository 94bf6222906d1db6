//! The MQTT state and the limits of namespaces other than `/`.

use courant_e2e::broker::site::Site;
use courant_e2e::broker::until;
use courant_e2e::mqtt::Hello;
use courant_wire::mqtt::Version;

use super::{add_user, call, configuration, done, site};

#[test]
fn wills_and_retained_messages_stay_in_their_namespace_and_end_with_it() {
    for site in [site(""), Site::at_follower(&configuration(""))] {
        let at = site.addresses();
        let connect = |user, id, will| {
            at.mqtt(user, Version::V5, &Hello { id, is_clean: true, will, expiry_s: 0 })
        };
        let subscribe = |user| {
            let mut client = connect(user, "reader", None).unwrap();
            assert_eq!(client.subscribe("news/#", 0).unwrap(), 0);
            client
        };
        done(&site, "courant declare namespace shop");
        assert!(connect("none:root", "device", None).is_err());
        let mut device = connect("shop:root", "device", Some(("news/will", "gone"))).unwrap();
        assert!(device.publish_acked(("news/state", "on"), true, &[]).unwrap() < 0x80);
        let (mut outside, mut inside) = (subscribe("root"), subscribe("shop:root"));
        assert_eq!(inside.message().unwrap().payload, "on");
        drop(device);
        assert_eq!(inside.message().unwrap().payload, "gone");
        assert!(outside.is_quiet().unwrap());

        call(at, "DELETE /api/vhosts/shop").is(204);
        call(at, "PUT /api/vhosts/shop {}").is(201);
        assert!(subscribe("shop:root").is_quiet().unwrap());
    }
}

#[test]
fn a_will_is_published_when_its_credential_ends_but_not_when_its_user_does() {
    let site = site("");
    let at = site.addresses();
    let mut reader = site.mqtt("root", "reader", 0);
    assert_eq!(reader.subscribe("news", 0).unwrap(), 0);
    let mut devices = ["ann", "bob"].map(|id| {
        add_user(at, id, "member");
        let hello = Hello { id, is_clean: true, will: Some(("news", id)), expiry_s: 0 };
        at.mqtt(id, Version::V5, &hello).unwrap()
    });
    done(&site, "courant user set ann --disable; courant user set bob --no-password");
    assert_eq!(reader.message().unwrap().payload, "bob");
    assert!(reader.is_quiet().unwrap());
    for device in &mut devices {
        until("the device is disconnected", || !device.is_quiet().unwrap_or(false));
    }
}

#[test]
fn the_limits_of_a_virtual_host_apply_and_survive_its_next_declaration() {
    let site = site("");
    let at = site.addresses();
    call(at, "PUT /api/vhosts/shop {}").is(201);
    for limit in ["max-queues", "max-connections"] {
        call(at, &format!(r#"PUT /api/vhost-limits/shop/{limit} {{"value":1}}"#)).is(204);
    }
    call(at, r#"PUT /api/vhosts/shop {"description":"The shop"}"#).is(204);
    let limits = call(at, "GET /api/vhost-limits/shop").is(200);
    assert_eq!(limits[0]["value"], serde_json::json!({"max-queues": 1, "max-connections": 1}));
    call(at, "PUT /v1/queues/a?namespace=shop {}").is(204);
    call(at, "PUT /v1/queues/b?namespace=shop {}").is(409);
    call(at, "PUT /v1/queues/b {}").is(204);
    let connect = |id| {
        at.mqtt("shop:root", Version::V5, &Hello { id, is_clean: true, will: None, expiry_s: 0 })
    };
    call(at, "DELETE /api/vhost-limits/shop/max-queues").is(204);
    let _first = connect("first").unwrap();
    assert!(connect("second").is_err());
    call(at, r#"PUT /api/vhost-limits/shop/max-connections {"value":-1}"#).is(204);
    connect("second").unwrap();
}

#[test]
fn definitions_bring_the_limits_of_their_virtual_hosts() {
    let site = site("");
    let at = site.addresses();
    let closed = serde_json::json!({"max-connections": 0});
    let of_rabbitmq = serde_json::json!({
        "vhosts": [{"name": "shop"}],
        "parameters": [{"component": "vhost-limits", "vhost": "shop", "value": closed}],
    });
    call(at, &format!("POST /api/definitions {of_rabbitmq}")).is(204);
    let exported = call(at, "GET /api/definitions").is(200);
    call(at, "DELETE /api/vhosts/shop").is(204);
    call(at, &format!("POST /api/definitions {exported}")).is(204);
    assert_eq!(call(at, "GET /api/vhost-limits/shop").is(200)[0]["value"], closed);
    // A tenant can import its own export, but not the limits in it.
    let own = r#"{"vhosts":[{"name":"/","metadata":{"limits":{"max-queues":1}}}]}"#;
    add_user(at, "ann", "member").call(at, &format!("POST /api/definitions {own}")).is(204);
    assert_eq!(call(at, "GET /api/vhost-limits/%2F").is(200), serde_json::json!([]));
}
