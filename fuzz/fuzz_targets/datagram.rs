//! UDP datagrams. A datagram is accepted or rejected as a whole, and an accepted one never changes
//! how its neighbors in a batch are decoded.
//!
//! Input: datagrams, separated by the byte 0xfe.

#![no_main]

use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, append_datagram, decode};
use libfuzzer_sys::fuzz_target;

/// Small limits, so that a short input can reach each.
const LIMITS: Limits = Limits {
    line_bytes_max: 120,
    body_bytes_max: 20,
    headers_max: 4,
    headers_bytes_max: 64,
    ..Limits::DEFAULT
};

/// Describes each command. All of the input must be valid.
fn describe(mut input: &[u8]) -> Vec<String> {
    let mut commands = Vec::new();
    while !input.is_empty() {
        match decode(input, &LIMITS) {
            Decoded::Command { command: Command::Publish(publish), consumed } => {
                commands.push(format!("{publish:?}"));
                input = &input[consumed..];
            }
            Decoded::Blank { consumed } => input = &input[consumed..],
            other => panic!("accepted {other:?}"),
        }
    }
    commands
}

fuzz_target!(|input: &[u8]| {
    let (mut batch, mut expected) = (Vec::new(), Vec::new());
    for datagram in input.split(|byte| *byte == 0xfe) {
        let start = batch.len();
        match append_datagram(&mut batch, datagram, &LIMITS) {
            Ok(count) => {
                let alone = describe(&batch[start..]);
                assert!(count > 0 && count == alone.len());
                expected.extend(alone);
            }
            Err(error) => assert!(batch.len() == start && !error.to_string().is_empty()),
        }
    }
    assert_eq!(describe(&batch), expected);
});
