//! Translates between the JSON of message properties and their AMQP form.

use courant::Message;
use courant_wire::amqp::{Basic, ContentHeader, Field, frame};
use serde_json::{Value, json};

use super::fields::Fields;
use super::translate::{Encoded, short};
use crate::amqp::delivery::{Recipient, write_header};
use crate::amqp::message::json;
use crate::http::problem::Problem;

/// Encodes properties as a header frame.
pub(super) fn encode(fields: &Fields) -> Result<Vec<u8>, Problem> {
    let text =
        |key| fields.text(key)?.map(|it| short(format_args!("the property {key}"), it)).transpose();
    let headers = Encoded::new(&fields.object("headers")?)?;
    let basic = Basic {
        content_type: text("content_type")?,
        content_encoding: text("content_encoding")?,
        headers: fields.0.contains_key("headers").then_some(headers.table()?),
        delivery_mode: fields.integer("delivery_mode")?,
        priority: fields.integer("priority")?,
        correlation_id: text("correlation_id")?.map(str::as_bytes),
        reply_to: text("reply_to")?,
        expiration: text("expiration")?,
        message_id: text("message_id")?,
        timestamp: fields.integer("timestamp")?,
        kind: text("type")?,
        user_id: text("user_id")?,
        app_id: text("app_id")?,
        cluster_id: text("cluster_id")?,
    };
    let mut frame = Vec::new();
    ContentHeader { body_size: 0, basic }.write(&mut frame, 0);
    Ok(frame)
}

/// Returns the properties in a header frame, and the frame's payload.
pub(super) fn decode(frame: &[u8]) -> Option<(Basic<'_>, &[u8])> {
    let frame::Read::Frame(frame) = frame::read(frame, usize::MAX) else { return None };
    Some((ContentHeader::read(frame.payload).ok()?.basic, frame.payload))
}

/// Renders the properties that an AMQP consumer would receive.
pub(super) fn render(message: &Message<'_>) -> Value {
    let mut frame = Vec::new();
    let to = Recipient { channel: 0, frame_max: usize::MAX, is_quorum: false };
    write_header(&mut frame, to, message, &mut Vec::new());
    let basic = decode(&frame).unwrap_or_default().0;
    let mut object = json!({
        "content_type": basic.content_type,
        "content_encoding": basic.content_encoding,
        "headers": basic.headers.map(|table| json(Field::Table(table))),
        "delivery_mode": basic.delivery_mode,
        "priority": basic.priority,
        "correlation_id": basic.correlation_id.map(String::from_utf8_lossy),
        "reply_to": basic.reply_to,
        "expiration": basic.expiration,
        "message_id": basic.message_id,
        "timestamp": basic.timestamp,
        "type": basic.kind,
        "user_id": basic.user_id,
        "app_id": basic.app_id,
        "cluster_id": basic.cluster_id,
    });
    if let Value::Object(object) = &mut object {
        object.retain(|_, value| !value.is_null());
    }
    object
}
