//! A disk whose sync does not come back, under the real binary: only confirms of durable messages
//! wait for it. Live traffic, transient queues, pings, other connections, and messages that are
//! on disk already go on as if nothing were.
//!
//! Progress is counted while the sync is held, so nothing here depends on how fast a machine is.

use std::net::SocketAddr;
use std::time::Duration;

use courant_e2e::client::{Client, ClientError, Incoming};
use courant_e2e::server::{Launch, Server};
use courant_e2e::watch::wait_until;
use courant_faultfs::Mount;
use courant_faultfs::mount::{Syncs, why_not};

const SEGMENT_BYTES: u64 = 1 << 20;
/// Things done while the sync is held.
const ROUNDS: usize = 200;

pub(super) struct Slow {
    pub(super) mount: Mount,
    pub(super) server: Option<Server>,
    folder: tempfile::TempDir,
}

impl Slow {
    fn start() -> Self {
        Self::launched(|it| it)
    }

    pub(super) fn launched(configure: fn(Launch) -> Launch) -> Self {
        assert_eq!(why_not(), None, "this test has to mount a FUSE file system");
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mount = Mount::new(&folder.path().join("data"), None).expect("a mount");
        let launch = Launch::new(mount.path()).expect("the binary").segments(SEGMENT_BYTES);
        let server = Some(configure(launch).start().expect("the broker starts"));
        Self { mount, server, folder }
    }

    fn address(&self) -> SocketAddr {
        self.server.as_ref().and_then(|server| server.address().ok()).expect("ready")
    }

    pub(super) fn client(&self) -> Client {
        Client::connect(self.address()).expect("a connection")
    }

    /// From now on a durable message waits: one is sent by `publisher`, and its sync is held.
    pub(super) fn hold(&self, publisher: &mut Client, queue: &str) {
        self.mount.set_syncs(Syncs::Held);
        publisher.send(format!("PUB queue:{queue} req:waits 4\nheld\n").as_bytes()).expect("sent");
        let held = wait_until(Duration::from_secs(30), || self.mount.held() > 0);
        assert!(held.is_some(), "no sync came");
    }

    pub(super) fn let_go(&self, publisher: &mut Client) {
        let early = publisher.incoming(Duration::from_millis(50));
        assert!(
            matches!(early, Err(ClientError::Late(..))),
            "confirmed before the sync: {early:?}"
        );
        self.mount.set_syncs(Syncs::Kept);
        assert!(matches!(publisher.reply(), Ok(Incoming::Ok(_))), "confirmed after it");
    }
}

impl Drop for Slow {
    fn drop(&mut self) {
        // A process whose sync is held can't end.
        self.mount.set_syncs(Syncs::Kept);
        self.server = None;
        let _ = self.folder.path();
    }
}

#[test]
fn all_that_needs_no_sync_goes_on_while_one_is_held() {
    let slow = Slow::start();
    let (mut publisher, mut other) = (slow.client(), slow.client());
    publisher.line("DECLARE queue:durable").unwrap();
    for round in 0..ROUNDS {
        publisher.publish("queue:durable", format!("{round}").as_bytes()).unwrap();
    }
    other.lines("DECLARE topic:news\nDECLARE queue:transient durable:no").unwrap();
    let (mut live, mut consumer, mut drain) = (slow.client(), slow.client(), slow.client());
    live.line("SUB topic:news mode:live").unwrap();
    consumer.line("SUB queue:transient credit:10").unwrap();
    slow.hold(&mut publisher, "durable");
    drain.line("SUB queue:durable credit:10").unwrap();
    for round in 0..ROUNDS {
        let body = format!("{round}");
        let command = format!("PUB topic:news durable:no {}\n{body}\n", body.len());
        other.call(command.as_bytes()).unwrap();
        assert_eq!(live.message().unwrap().body, body.as_bytes());
        other.publish("queue:transient", body.as_bytes()).unwrap();
        // What is on disk is delivered and acked, too.
        for client in [&mut consumer, &mut drain] {
            let message = client.message().unwrap();
            assert_eq!(message.body, body.as_bytes());
            client.line(&format!("ACK msg_id:{}", message.handle.unwrap())).unwrap();
        }
        for client in [&mut other, &mut publisher] {
            client.send(b"PING\n").unwrap();
            assert!(matches!(client.reply(), Ok(Incoming::Pong)));
        }
    }
    let nothing = slow.client().line("GET queue:durable");
    assert!(format!("{nothing:?}").contains("402"), "{nothing:?}");
    slow.let_go(&mut publisher);
}
