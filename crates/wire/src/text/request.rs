//! Encodes a client's common commands.
//!
//! For any other command, begin a [`Line`] with the verb, add the destination and options, and end
//! it. A PUB ends with its body.

use super::destination::DestinationKind;
use super::line::Line;
use super::login::Login;
use crate::id::Handle;

/// `CONNECT {…}`
pub fn connect(out: &mut Vec<u8>, login: &Login) {
    // Strings and one bool: there is nothing that JSON could not hold.
    let json = serde_json::to_vec(login).unwrap_or_else(|_| b"{}".to_vec());
    out.extend_from_slice(b"CONNECT ");
    Line::new(out, &json).end();
}

/// `PUB destination`, open for options; ends with the body.
pub fn publish_line<'o>(out: &'o mut Vec<u8>, kind: DestinationKind, name: &[u8]) -> Line<'o> {
    Line::new(out, b"PUB").destination(kind, name)
}

/// `PUB destination size`, and the body; without options.
pub fn publish(out: &mut Vec<u8>, kind: DestinationKind, name: &[u8], body: &[u8]) {
    publish_line(out, kind, name).end_with_body(body);
}

/// `DECLARE destination`, open for options.
pub fn declare_line<'o>(out: &'o mut Vec<u8>, kind: DestinationKind, name: &[u8]) -> Line<'o> {
    Line::new(out, b"DECLARE").destination(kind, name)
}

/// `DELETE destination`, open for options.
pub fn delete_line<'o>(out: &'o mut Vec<u8>, kind: DestinationKind, name: &[u8]) -> Line<'o> {
    Line::new(out, b"DELETE").destination(kind, name)
}

/// `ACK msg_id:H`
#[inline]
pub fn ack(out: &mut Vec<u8>, handle: Handle) {
    Line::new(out, b"ACK").handle("msg_id", handle).end();
}

/// `PONG`, the answer to the server's PING.
pub fn pong(out: &mut Vec<u8>) {
    out.extend_from_slice(b"PONG\n");
}
