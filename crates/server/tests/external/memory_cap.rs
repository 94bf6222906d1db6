//! With 1 GiB of memory, the broker rejects input past each limit. This needs root, and gzip.

use std::io::Write as _;
use std::time::{Duration, Instant};

use courant_e2e::broker::site::{ADMIN, Site};
use courant_e2e::mqtt::{packet, text};
use courant_e2e::random::soak_seed;
use courant_e2e::scenario::memory_group::{self, MemoryGroup};
use courant_wire::amqp::method::id;
use courant_wire::amqp::properties::Basic;
use courant_wire::mqtt::packet::PacketKind;

fn gzip(text: &str) -> Vec<u8> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    std::process::Command::new("gzip").arg("-c").arg(file.path()).output().unwrap().stdout
}

/// Returns JSON requests that are small when compressed, and exceed a limit by far.
fn bombs() -> Vec<(&'static str, Vec<u8>)> {
    let list = |item: &str, count| format!("[{}{item}]", format!("{item},").repeat(count));
    let (messages, zeros) = (list(r#"{"to":""}"#, 3_000_000), list("0", 15_000_000));
    let ids = list(r#""00000000000000000000000001""#, 1_000_000);
    let headers =
        (0..2_000_000).map(|number| format!("\"{number}\":0")).collect::<Vec<_>>().join(",");
    let bodies = [
        ("POST /v1/publish", format!(r#"{{"messages":{messages}}}"#)),
        ("POST /v1/queues/q/commit", format!(r#"{{"messages":{messages}}}"#)),
        (
            "POST /v1/publish",
            format!(
                r#"{{"messages":[{{"to":"queue:q","properties":{{"headers":{{{headers}}}}}}}]}}"#
            ),
        ),
        ("POST /v1/queues/q/settle", format!(r#"{{"ack":{ids}}}"#)),
        ("POST /v1/queues/q/settle", format!(r#"{{"lease":{zeros}}}"#)),
        ("PATCH /v1/queues/q", format!(r#"{{"max_length":{zeros}}}"#)),
        ("POST /topics/t/messages/batch", list(r#"{"message":""}"#, 2_000_000)),
        ("POST /topics/t/subscribers", list(r#"{"name":""}"#, 2_000_000)),
        ("POST /v1/publish", " ".repeat(200 << 20)),
    ];
    bodies.into_iter().map(|(request, body)| (request, gzip(&body))).collect()
}

#[test]
fn input_past_each_limit_is_rejected() {
    if let Some(reason) = memory_group::why_not() {
        return println!("skipped: {reason}");
    }
    let (site, bombs, large) = (Site::start(""), bombs(), vec![b'x'; 17 << 20]);
    let _cap = MemoryGroup::new(1 << 30, site.server().pid()).unwrap();
    site.declare("DECLARE queue:q\nDECLARE topic:t");
    let rejects = |what: &str, is_rejected: &dyn Fn() -> bool| {
        let start = Instant::now();
        assert!(is_rejected(), "{what}");
        println!("{what}: {:?}", start.elapsed());
        assert!(soak_seed().is_none() || start.elapsed() < Duration::from_secs(1), "{what}");
    };
    let addresses = site.addresses();
    let is_http_error = |request: &str, body: &[u8]| {
        let mut client = addresses.http(ADMIN).unwrap();
        // The last of 40 requests waits for all others, each of which can take over a second.
        client.set_timeout(Duration::from_mins(3)).unwrap();
        client.call(request, body).is_ok_and(|it| (400..500).contains(&it.status))
    };
    for (request, body) in &bombs {
        rejects(request, &|| is_http_error(&format!("{request}\nContent-Encoding: gzip"), body));
    }
    rejects("HTTP body", &|| is_http_error("POST /v1/queues/q/messages", &large));
    rejects("HTTP head", &|| {
        is_http_error(&format!("GET /v1/me\nX-Long: {}", "x".repeat(1 << 20)), b"")
    });
    rejects("text body", &|| site.text(ADMIN).put("queue:q", &large).is_err());
    rejects("text line", &|| site.text(ADMIN).refused(&"x".repeat(1 << 20)).is_ok());
    rejects("text name", &|| {
        site.text(ADMIN).refused(&format!("DECLARE queue:{}", "x".repeat(300))).is_ok()
    });
    rejects("AMQP body", &|| {
        let mut client = site.amqp(ADMIN);
        client.publish(("", "q"), Basic::default(), &large).unwrap();
        client.hear().unwrap().id == id::CHANNEL_CLOSE
    });
    rejects("MQTT packet", &|| {
        let mut client = site.mqtt(ADMIN, "", 0);
        client.send(&packet(0x30, &[&text("t"), &[0], &large])).unwrap();
        client.expect(PacketKind::Disconnect).is_ok()
    });
    // Many at once wait for their turn instead of adding up.
    std::thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| {
                assert!(is_http_error("POST /v1/publish\nContent-Encoding: gzip", &bombs[8].1));
            });
        }
    });
    site.text(ADMIN).put("queue:q", b"still here").unwrap();
}
