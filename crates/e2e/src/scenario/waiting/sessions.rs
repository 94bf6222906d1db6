//! Broadcasts that wait in the queues of offline MQTT sessions.

use super::states::SESSIONS;
use crate::mqtt::{Hello, Mqtt};
use anyhow::{Result, ensure};
use courant_wire::mqtt::{PacketKind, Version};
use indicatif::ProgressBar;
use std::net::SocketAddr;
use std::ops::Range;

const TOPIC: &str = "fleet/all";
/// The number of sessions that connect at a time, so that they share syncs.
const THREADS: u64 = 20;

fn connect(address: SocketAddr, id: &str) -> Result<(Mqtt, bool)> {
    Mqtt::open(address, Version::V5, &Hello { id, is_clean: false, will: None, expiry_s: 86_400 })
}

fn each_session(address: SocketAddr, act: impl Fn(Mqtt, bool) -> Result<()> + Sync) -> Result<()> {
    let part = |first: u64| {
        (first..SESSIONS).step_by(usize::try_from(THREADS)?).try_for_each(|number| {
            let (client, is_resumed) = connect(address, &format!("device-{number}"))?;
            act(client, is_resumed)
        })
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|first| scope.spawn(move || part(first))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no thread panics"))
    })
}

pub(super) fn subscribe(address: SocketAddr) -> Result<()> {
    each_session(address, |mut client, _| {
        client.subscribe(TOPIC, 1)?;
        client.disconnect()
    })
}

/// Publishes the broadcasts that make up a range of messages.
pub(super) fn broadcast(address: SocketAddr, messages: Range<u64>) -> Result<()> {
    let (mut client, _) = connect(address, "sender")?;
    for number in messages.start / SESSIONS..messages.end / SESSIONS {
        let reason = client.publish_acked((TOPIC, &number.to_string()), false, &[])?;
        ensure!(reason == 0, "broadcast {number} was rejected with reason {reason}");
    }
    client.disconnect()
}

/// Verifies that each session receives all broadcasts in order.
pub(super) fn drain(address: SocketAddr, messages: u64, progress: &ProgressBar) -> Result<()> {
    each_session(address, |mut client, is_resumed| {
        ensure!(is_resumed, "a session is gone");
        for number in 0..messages / SESSIONS {
            let message = client.message()?;
            ensure!(message.payload == number.to_string(), "{message:?} came instead of {number}");
            client.answer(PacketKind::PubAck, message.id)?;
        }
        progress.inc(messages / SESSIONS);
        client.disconnect()
    })
}
