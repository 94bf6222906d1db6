//! What an upgrade needs: a stop that waits for consumers, and a folder that is safe from an older
//! version.

use courant_e2e::broker::{Broker, bodies, until};
use courant_e2e::cli::Ended;
use courant_e2e::client::Client;
use rustix::process::Signal;
use std::fmt::Write as _;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

/// A broker, a consumer that holds `one` while `two` waits, and the line that acknowledges it.
fn busy(drain: &str) -> (Broker, Client, String) {
    let broker = Broker::launched(|launch| launch.http().arguments(&["--drain", drain]));
    let mut client = broker.client();
    client.lines("DECLARE queue:q\nSUB queue:q credit:1").unwrap();
    client.publish("queue:q", b"one").unwrap();
    client.publish("queue:q", b"two").unwrap();
    let ack = format!("ACK msg_id:{}\n", client.message().unwrap().handle.unwrap());
    (broker, client, ack)
}

fn health(broker: &Broker, flags: &str) -> Ended {
    let port = broker.server().http_address().unwrap().port();
    broker.shell(&format!("COURANT_HTTP_ADDRESS=0.0.0.0:{port} courant health {flags}"))
}

fn begin_stop(broker: &Broker) {
    broker.server().signal(Signal::TERM).unwrap();
    until("it drains", || health(broker, "").stderr.contains("shutting down"));
}

#[test]
fn a_stop_waits_for_what_consumers_hold_and_hands_out_nothing_new() {
    let (mut broker, mut client, ack) = busy("1h");
    let mut many = String::from("DECLARE topic:results");
    for number in 0..100 {
        let queue = format!("queue:r{number}");
        write!(many, "\nDECLARE {queue}\nBIND exchange:results {queue}\nSUB {queue}").unwrap();
    }
    client.lines(&many).unwrap();
    assert_eq!(health(&broker, "").success().unwrap(), "ok\n");
    begin_stop(&broker);
    health(&broker, "--live").success().unwrap();
    // The consumer still publishes what it made, however many queues that wakes.
    client.publish("topic:results", b"a").unwrap();
    client.publish("topic:results", b"b").unwrap();
    client.refused("GET queue:q").unwrap();
    client.send(ack.as_bytes()).unwrap();
    broker.wait_end();
    broker.start_again();
    let left = broker.client().drain("q").unwrap();
    assert_eq!((bodies(&left), left[0].attempt), (vec!["two".to_owned()], 1));
    assert_eq!(bodies(&broker.client().drain("r99").unwrap()), ["a", "b"]);
}

#[test]
fn a_job_still_gets_its_replies_during_a_stop_but_a_new_consumer_gets_nothing() {
    let (mut broker, mut client, ack) = busy("1h");
    client.line("DECLARE queue:replies exclusive:yes durable:no").unwrap();
    client.line("SUB queue:replies credit:1").unwrap();
    begin_stop(&broker);
    let mut late = broker.client();
    late.line("SUB queue:q ack:auto").unwrap();
    late.publish("queue:replies", b"reply").unwrap();
    let mut reply = client.message();
    assert!(reply.is_ok());
    client.line(ack.trim_end()).unwrap();
    // A consumer that always has another reply must not delay the stop.
    until("the replies end", || {
        let Ok(Some(handle)) = reply.as_ref().map(|it| &it.handle) else { return true };
        late.publish("queue:replies", b"reply").unwrap();
        reply = client.line(&format!("ACK msg_id:{handle}")).and_then(|_| client.message());
        false
    });
    broker.wait_end();
    broker.start_again();
    assert_eq!(bodies(&broker.client().drain("q").unwrap()), ["two"]);
}

#[test]
fn the_wait_ends_with_its_time_or_a_second_signal() {
    for (drain, is_signalled_twice) in [("100ms", false), ("1h", true)] {
        let (mut broker, _client, _) = busy(drain);
        if is_signalled_twice {
            begin_stop(&broker);
        }
        let exit = broker.terminate(WITHIN);
        assert!(exit.status.success(), "{exit:?}");
        assert_eq!(exit.stderr.contains("still unacked when `drain` expired"), !is_signalled_twice);
        broker.start_again();
        assert_eq!(bodies(&broker.client().drain("q").unwrap()), ["one", "two"]);
    }
}

#[test]
fn a_newer_folder_is_refused_untouched_and_the_backup_is_the_way_back() {
    let (mut broker, ..) = busy("0ms");
    broker.shell("courant backup before.tar --data data").success().unwrap();
    broker.terminate(WITHIN);
    for copy in ["manifest", "manifest.2"] {
        let mut manifest = std::fs::read(broker.data().join(copy)).unwrap();
        manifest[8] = 99;
        std::fs::write(broker.data().join(copy), manifest).unwrap();
    }
    let sums = || broker.shell("cksum data/*").success().unwrap();
    let before = sums();
    let ended = broker.shell("courant serve --data data --log-format json");
    assert_eq!((ended.code(), sums()), (Some(1), before));
    let line: serde_json::Value = ended.stderr.lines().last().unwrap().parse().unwrap();
    let error = line["error"].as_str().unwrap();
    assert!(error.contains("format 99") && error.contains("restore"), "{error}");
    broker.shell("mv data newer && courant restore before.tar --data data").success().unwrap();
    broker.start_again();
    assert_eq!(bodies(&broker.client().drain("q").unwrap()), ["one", "two"]);
}
