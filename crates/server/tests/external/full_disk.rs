//! Consumers of every protocol drain small messages from a full disk while a publisher keeps
//! trying. These tests mount a volume, so they need root.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use courant_e2e::broker::site::{ADMIN, Addresses, Site};
use courant_e2e::broker::until;
use courant_e2e::client::{Client, Incoming};
use courant_e2e::mqtt::Hello;
use courant_e2e::random::soak_seed;
use courant_e2e::scenario::volume::{self, Kind, Volume};
use courant_wire::amqp::Basic;
use courant_wire::amqp::method::{MethodId, id};
use courant_wire::mqtt::Version;
use courant_wire::mqtt::packet::PacketKind;

/// The size of a run.
#[derive(Clone, Copy)]
struct Size {
    /// More synced acks than the reserve could hold if nothing were reclaimed.
    drained: u64,
    body_bytes: usize,
}

const FULL: Size = Size { drained: 20_000, body_bytes: 100 };
/// For consumers that wait for each ack, which then takes a whole sector. It frees the same space.
const SHORT: Size = Size { drained: 10_000, body_bytes: 260 };

/// Publishes 500 messages, or 10 if these are all rejected. Returns how many were confirmed.
fn publish(client: &mut Client, body_bytes: usize) -> u64 {
    let command = format!("PUB queue:q {body_bytes}\n{}\n", "x".repeat(body_bytes));
    let mut send = |count| {
        client.send(command.repeat(count).as_bytes()).unwrap();
        (0..count).filter(|_| matches!(client.reply().unwrap(), Incoming::Ok(_))).count() as u64
    };
    // Parsing a full batch of errors on every retry would take most of the test's CPU time.
    match send(10) {
        0 => 0,
        confirmed => confirmed + send(490),
    }
}

/// Consumes and acks messages one at a time, each in the most durable way that the protocol has.
fn consume(from: Addresses, protocol: &str, drained: u64) -> Result<()> {
    match protocol {
        "text" => {
            let mut client = from.text(ADMIN)?;
            client.line("SUB queue:q credit:10")?;
            for _ in 0..drained {
                let handle = client.message()?.handle.unwrap();
                client.line(&format!("ACK msg_id:{handle} confirm:synced"))?;
            }
        }
        "binary" => tokio::runtime::Runtime::new()?.block_on(async {
            let login = courant_client::Login::Password {
                user: ADMIN.to_owned(),
                password: courant_e2e::broker::site::PASSWORD.to_owned(),
            };
            let client = courant_client::Client::connect(
                courant_client::Options::new(from.native.to_string()).login(login),
            )
            .await?;
            let queue = courant_client::Destination::queue("q")?;
            for _ in 0..drained {
                let messages = client.claim(&queue, 1).await?;
                ensure!(messages.len() == 1, "the queue seems empty");
                client.ack_all(&messages).await?;
            }
            // The last ack is only queued until the client is closed.
            ensure!(client.close().await, "the connection did not close in order");
            anyhow::Ok(())
        })?,
        "amqp" => {
            let mut client = from.amqp(ADMIN)?;
            client.call(1, MethodId(60, 10), |it| it.u32(0).u16(1).u8(0))?;
            client.call(1, MethodId(60, 20), |it| {
                it.u16(0).short(b"q").short(b"c").u8(0).table(|_| ())
            })?;
            for _ in 0..drained {
                let tag = client.expect(id::DELIVER)?.tag();
                client.say(1, id::ACK, |it| it.u64(tag).u8(0))?;
            }
            client.expect(id::DELIVER)?;
        }
        "mqtt" => {
            let hello =
                Hello { id: "device", is_clean: false, will: Some(("gone", "x")), expiry_s: 600 };
            let mut client = from.mqtt(ADMIN, Version::V311, &hello)?;
            ensure!(client.subscribe("$queue/q", 1)? == 1);
            // Up to 20 more are on their way when the connection ends.
            for _ in 0..drained + 20 {
                let id = client.message()?.id;
                client.answer(PacketKind::PubAck, id)?;
            }
        }
        _ => {
            let mut http = from.http(ADMIN)?;
            for _ in 0..drained {
                let claimed = http.call("POST /v1/queues/q/claim", "")?.json();
                let id = claimed["messages"][0]["id"].as_str().unwrap();
                http.call(&format!("DELETE /v1/queues/q/messages/{id}"), "")?.is(204);
            }
        }
    }
    Ok(())
}

fn drain_a_full_disk(protocol: &str) {
    let is_short = soak_seed().is_none() && matches!(protocol, "text" | "http");
    let Size { drained, body_bytes } = if is_short { SHORT } else { FULL };
    let directory = tempfile::tempdir().unwrap();
    // Publishing resumes when a segment fits again, which is a sixteenth of the volume. The drained
    // messages have to free more than that.
    let volume = Volume::new(Kind::Tmpfs, 24 << 20, directory.path()).unwrap();
    let mut site =
        Site::launched("", |_| courant_e2e::server::Launch::new(&volume.data()).unwrap());
    site.declare("DECLARE queue:q");
    let mut publisher = site.text(ADMIN);
    let before: u64 = std::iter::repeat_with(|| publish(&mut publisher, body_bytes))
        .take_while(|count| *count > 0)
        .sum();
    assert!(before > 2 * drained, "{before}");
    let (resumed, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let consumed = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                resumed.fetch_add(publish(&mut publisher, body_bytes), Ordering::SeqCst);
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        let addresses = site.addresses();
        let consumed = scope.spawn(move || consume(addresses, protocol, drained)).join();
        let resumes = || resumed.load(Ordering::SeqCst) > drained / 4;
        let has_resumed =
            courant_e2e::watch::wait_until(Duration::from_secs(30), &mut { resumes }).is_some();
        is_done.store(true, Ordering::SeqCst);
        (
            consumed.is_ok_and(|it| it.inspect_err(|error| println!("{error:#}")).is_ok()),
            has_resumed,
        )
    });
    assert_eq!(consumed, (true, true), "{protocol}: consumed, resumed\n{}", site.server().stderr());
    site.restart();
    let (left, published) = (site.count("courant_queue_ready"), before + resumed.into_inner());
    assert!(left + drained <= published, "a restart has undone acks: {left} of {published}");
    site.declare("PURGE queue:q");
    until("publishing works after a purge", || publish(&mut site.text(ADMIN), body_bytes) == 500);
    site.declare("DELETE queue:q");
}

/// The acks that free the disk wait for the results of their jobs.
fn work_off_a_full_disk(site: &Site) {
    let mut admin = site.text(ADMIN);
    admin.lines("DECLARE queue:q\nDECLARE queue:results").unwrap();
    let mut jobs = 0;
    // Compaction frees a little at first, and the last round leaves no space for a result.
    for body_bytes in [4000, 4000, 4000, 100] {
        let fill = std::iter::repeat_with(|| publish(&mut admin, body_bytes));
        jobs += fill.take_while(|count| *count > 0).sum::<u64>();
        std::thread::sleep(Duration::from_secs(1));
    }
    let mut worker = site.amqp(ADMIN);
    worker.call(1, MethodId(60, 10), |it| it.u32(0).u16(100).u8(0)).unwrap();
    worker.call(1, MethodId(60, 20), |it| it.u16(0).short(b"q").short(b"c").u8(0).u32(0)).unwrap();
    let mut done = 0;
    while done < jobs {
        let said = worker.hear().unwrap_or_else(|error| panic!("{done} of {jobs}: {error:#}"));
        if said.id == id::DELIVER {
            worker.publish(("", "results"), Basic::default(), &[0; 1000]).unwrap();
            worker.say(1, id::ACK, |it| it.u64(said.tag()).u8(0)).unwrap();
            done += 1;
        }
    }
    until("every job has its result", || site.count("courant_queue_ready") == jobs);
}

#[test]
fn workers_that_publish_results_drain_a_full_disk_with_the_default_settings() {
    if let Some(reason) = volume::why_not(Kind::Tmpfs) {
        return println!("skipped: {reason}");
    }
    let directory = tempfile::tempdir().unwrap();
    let volume = Volume::new(Kind::Tmpfs, 24 << 20, directory.path()).unwrap();
    let launch = |_| courant_e2e::server::Launch::new(&volume.data()).unwrap();
    work_off_a_full_disk(&Site::launched("", launch));
}

fn repeat(protocol: &str) {
    if let Some(reason) = volume::why_not(Kind::Tmpfs) {
        return println!("skipped: {reason}");
    }
    // A round spends most of its time waiting for compaction, so several run at once.
    let (threads, rounds) = if soak_seed().is_some() { (10, 2) } else { (1, 1) };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| (0..rounds).for_each(|_| drain_a_full_disk(protocol)));
        }
    });
}

#[test]
fn over_text() {
    repeat("text");
}

#[test]
fn over_binary() {
    repeat("binary");
}

#[test]
fn over_amqp() {
    repeat("amqp");
}

#[test]
fn over_mqtt() {
    repeat("mqtt");
}

#[test]
fn over_http() {
    repeat("http");
}
