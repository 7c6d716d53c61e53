//! What the audit log shows of a request.
//!
//! Invariant: no field of bytes is shown, nor any that may hold a password, a message or a session's id. Nor more
//! of a text than a name can have.

use lockstep_model::rule::MAX_PATTERN_BYTES;
use prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _};
use serde_json::Value;

/// A URL is among them because a password may stand in it by mistake.
const HIDDEN: [&str; 4] = ["password", "url", "messages", "session_id"];
/// Longer texts are cut: every valid name and pattern is shown whole.
const MAX_TEXT_BYTES: usize = MAX_PATTERN_BYTES;
/// Longer lists are cut: the rules of a role are shown whole.
const MAX_ITEMS: usize = 256;
/// Larger requests are not decoded: more than the largest change of a role.
pub(super) const MAX_SHOWN_BYTES: usize = 256 << 10;

/// The request in protobuf's JSON, without what is hidden; null if it is too large or cannot be decoded.
pub(super) fn redacted(kind: &MessageDescriptor, request: &[u8]) -> Value {
    let mut message = DynamicMessage::new(kind.clone());
    if request.len() > MAX_SHOWN_BYTES || message.merge(request).is_err() {
        return Value::Null;
    }
    redact(&mut message);
    serde_json::to_value(message).unwrap_or_default()
}

/// Cuts long texts and lists.
pub(super) fn shorten(value: &mut Value) {
    match value {
        Value::String(text) if text.len() > MAX_TEXT_BYTES => {
            let start = text
                .char_indices()
                .take_while(|(at, _)| *at < MAX_TEXT_BYTES);
            let start: String = start.map(|(_, c)| c).collect();
            *text = format!("{start}... ({} bytes)", text.len());
        }
        Value::Array(items) => {
            let count = items.len();
            items.truncate(MAX_ITEMS);
            items.iter_mut().for_each(shorten);
            if count > MAX_ITEMS {
                items.push(format!("... ({count} items)").into());
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(shorten),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn redact(message: &mut DynamicMessage) {
    for field in message.descriptor().fields() {
        if field.kind() == Kind::Bytes || field.is_map() || HIDDEN.contains(&field.name()) {
            message.clear_field(&field);
        }
    }
    for (_, value) in message.fields_mut() {
        value.as_message_mut().into_iter().for_each(redact);
        let items = value.as_list_mut().into_iter().flatten();
        items
            .filter_map(prost_reflect::Value::as_message_mut)
            .for_each(redact);
    }
}
