//! The hot paths that `counts` runs under callgrind. They run one at a time on one thread, so the
//! same number of messages always takes the same number of instructions.
//!
//! Paths that need the WAL thread are excluded, because its batching depends on the machine. WAL
//! batches alone are excluded too. With several codegen units in the release profile, unrelated
//! code affects whether `OpenBatch::push_with` is inlined here, which changes a count by up to 45%.

use std::hint::black_box;

use anyhow::{Result, bail, ensure};
use courant_engine::ExchangeKind;
use courant_wire::text::{Decoded, DestinationKind, decode, reply, request};
use courant_wire::{Handle, Limits, MessageId};

use crate::amqp_codec;
use crate::binary;
use crate::engine::{BATCH, EngineLoad};
use crate::mqtt_codec;
use crate::route;
#[cfg(feature = "broker")]
use crate::session::{live, transient, within_runtime};

/// One path: its name, and what runs it for a number of messages.
pub type HotPath = (&'static str, fn(u64) -> Result<()>);

/// All of them.
pub const PATHS: &[HotPath] = &[
    ("decode-pub", |messages| {
        decode_all(messages, |out, _| {
            request::publish(out, DestinationKind::Topic, b"events", &[b'x'; 16]);
        })
    }),
    ("decode-ack", |messages| {
        decode_all(messages, |out, number| request::ack(out, handle(number)))
    }),
    ("encode-msg", |messages| {
        encode_messages(messages);
        Ok(())
    }),
    ("encode-live", |messages| {
        encode_live(messages);
        Ok(())
    }),
    ("decode-publish-binary", binary::decode_publish),
    ("decode-settle-binary", binary::decode_settle),
    ("encode-deliver-binary", |messages| {
        binary::encode_deliver(messages);
        Ok(())
    }),
    ("encode-live-binary", |messages| {
        binary::encode_live(messages);
        Ok(())
    }),
    ("decode-publish-amqp", amqp_codec::decode_publish),
    ("decode-ack-amqp", amqp_codec::decode_ack),
    ("encode-deliver-amqp", |messages| {
        amqp_codec::encode_deliver(messages);
        Ok(())
    }),
    ("decode-publish-mqtt", mqtt_codec::decode_publish),
    ("encode-publish-mqtt", |messages| {
        mqtt_codec::encode_publish(messages);
        Ok(())
    }),
    ("engine-transient", |messages| engine(messages, false)),
    ("engine-durable", |messages| engine(messages, true)),
    ("route-topic", |messages| route::find(messages, ExchangeKind::Topic)),
    ("route-headers", |messages| route::find(messages, ExchangeKind::Headers)),
    #[cfg(feature = "broker")]
    ("live", |messages| within_runtime(live(messages))),
    #[cfg(feature = "broker")]
    ("transient", |messages| within_runtime(transient(messages))),
];

/// Runs a path by its name.
pub fn run(name: &str, messages: u64) -> Result<()> {
    match PATHS.iter().find(|(known, _)| *known == name) {
        Some((_, run)) => run(messages),
        None => bail!("there is no path {name:?}: see --list"),
    }
}

pub(crate) fn handle(number: u64) -> Handle {
    let seq = 3 << 32 | number;
    Handle { id: MessageId { shard: 0, seq }, lease: Some(seq) }
}

pub(crate) fn batches(messages: u64) -> u64 {
    messages / u64::from(BATCH)
}

/// Decodes batches of the same commands.
fn decode_all(messages: u64, write: impl Fn(&mut Vec<u8>, u64)) -> Result<()> {
    let mut input = Vec::new();
    for number in 0..u64::from(BATCH) {
        write(&mut input, number);
    }
    for _ in 0..batches(messages) {
        let mut rest = black_box(&input[..]);
        let mut decoded = 0;
        while let Decoded::Command { command, consumed } = decode(rest, &Limits::DEFAULT) {
            black_box(&command);
            rest = &rest[consumed..];
            decoded += 1;
        }
        ensure!(decoded == BATCH, "{decoded} commands of a batch were decoded");
    }
    Ok(())
}

fn encode_messages(messages: u64) {
    let (mut prefix, mut out) = (Vec::new(), Vec::new());
    reply::msg_prefix(&mut prefix, b"queue:orders", Some(b"s1"), None);
    for _ in 0..batches(messages) {
        out.clear();
        for number in 0..u64::from(BATCH) {
            reply::msg(&mut out, black_box(&prefix), handle(number), black_box(&[b'x'; 16]));
        }
        black_box(&out);
    }
}

fn encode_live(messages: u64) {
    let (mut prefix, mut out) = (Vec::new(), Vec::new());
    reply::live_prefix(&mut prefix, b"topic:events", None);
    for _ in 0..batches(messages) {
        out.clear();
        for _ in 0..BATCH {
            reply::live_msg(&mut out, black_box(&prefix), black_box(&[b'x'; 16]));
        }
        black_box(&out);
    }
}

fn engine(messages: u64, is_durable: bool) -> Result<()> {
    let mut load = EngineLoad::new(is_durable, 256)?;
    for _ in 0..batches(messages) {
        load.batch()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_runs() {
        for (name, run) in PATHS {
            run(10 * u64::from(BATCH)).unwrap_or_else(|error| panic!("{name}: {error}"));
        }
        assert!(run("nowhere", 1).is_err());
    }
}
