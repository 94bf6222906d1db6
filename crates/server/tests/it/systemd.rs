//! What systemd hears of a broker that it started with `Type=notify`.

use courant_e2e::broker::Broker;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

#[test]
fn systemd_is_told_when_the_broker_is_ready_and_when_it_stops() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(Duration::from_secs(30))).expect("a time");
    let hear = || {
        let mut said = [0; 100];
        let length = systemd.recv(&mut said).expect("it is told");
        String::from_utf8_lossy(&said[..length]).trim().to_owned()
    };
    let mut broker = Broker::launched(|launch| launch.with("NOTIFY_SOCKET", &path.display()));
    assert_eq!(hear(), "READY=1");
    broker.client();
    broker.terminate(Duration::from_secs(30));
    assert_eq!(hear(), "STOPPING=1");
    assert_eq!(hear(), "EXTEND_TIMEOUT_USEC=15000000");
}
