//! The text protocol. Only commands with an ID get an OK.

use courant_wire::limits::Limits;
use courant_wire::text::{self, DecodedReply, decode_reply};
use serde_json::json;

use super::command::{Command, Delivery, Dialect, Exchanged, Reply, field};
use crate::host::now_ms;

/// The items and messages that have come since the last OK.
#[derive(Default)]
pub(super) struct Text(Reply);

fn string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}

impl Dialect for Text {
    fn encode(&mut self, id: Option<u64>, command: Command<'_>, out: &mut Exchanged) {
        let token = id.map_or_default(|id| format!(" req:{id}"));
        let (verb, body) = (command.verb(), command.body());
        let rest = &command.0[verb.len()..];
        let line = match verb {
            "CONNECT" => {
                let options = json!({ "client_id": body, "verbose": false, "idle_ms": 3_600_000 });
                format!("CONNECT{token} {options}\n")
            }
            "ADMIN" => format!("ADMIN{token}{rest}\n"),
            "PUB" => {
                let options = rest[..rest.len() - body.len()].trim_end();
                format!("PUB{options}{token} {}\n{body}\n", body.len())
            }
            _ => format!("{verb}{rest}{token}\n"),
        };
        out.output.extend(line.as_bytes());
    }

    fn decode(&mut self, input: &[u8], out: &mut Exchanged) -> Option<usize> {
        let (reply, consumed) = match decode_reply(input, &Limits::DEFAULT) {
            DecodedReply::Reply { reply, consumed } => (reply, consumed),
            DecodedReply::Incomplete { .. } => return None,
            other => panic!("the server has sent an invalid reply: {other:?}"),
        };
        match reply {
            text::Reply::Ok { fields } | text::Reply::Pong { fields } => {
                let words = string(fields.raw());
                let others: Vec<_> =
                    words.split(' ').filter(|it| !it.starts_with("req:")).collect();
                let reply = Reply { fields: others.join(" "), ..std::mem::take(&mut self.0) };
                out.replies.extend(fields.number("req").map(|id| (id, reply)));
            }
            text::Reply::Err { name, fields, sentence, .. } => {
                if let Some(id) = fields.number("req") {
                    out.replies.insert(id, Reply::error(&string(name)));
                } else {
                    out.notes.push(format!("ERR {} {}", string(name), string(sentence)));
                    out.is_closed |= fields.get("verb").is_none();
                }
            }
            text::Reply::Msg { fields, body, .. } => {
                let fields = string(fields.raw());
                let text = |key| field(&fields, key).unwrap_or_default().to_owned();
                let (subscription, handle, body) = (text("sub_id"), text("msg_id"), string(body));
                let (is_flagged, is_fetched) =
                    (!text("redelivered").is_empty(), !text("req").is_empty());
                let delivery =
                    Delivery { subscription, handle, body, is_flagged, fields, at_ms: now_ms() };
                if is_fetched {
                    self.0.messages.push(delivery);
                } else {
                    out.deliveries.push_back(delivery);
                }
            }
            text::Reply::Item { fields } => self.0.items.push(string(fields.raw())),
            text::Reply::Ping => out.output.extend(b"PONG\n"),
            text::Reply::Return { .. } => {}
            _ => out.notes.push(string(&input[..consumed])),
        }
        Some(consumed)
    }
}
