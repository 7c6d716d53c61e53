//! Responses of the query protocol, translated from those of the JSON protocol.
//!
//! Invariant: the result is well-formed XML 1.0. Users' text appears only escaped, and never in an element's name.

use serde_json::{Value, json};

use super::{
    Reply,
    error::{Error, Kind},
    message,
    request::Action,
};

const NAMESPACE: &str = "http://queue.amazonaws.com/doc/2012-11-05/";

pub(super) fn response(action: Action, json: &[u8], request_id: &str) -> Reply {
    let result: Value = serde_json::from_slice(json)
        .map_err(|error| Kind::InternalError.because(error.to_string()))?;
    let has_result = !matches!(
        action,
        Action::DeleteMessage
            | Action::ChangeMessageVisibility
            | Action::DeleteQueue
            | Action::PurgeQueue
            | Action::SetQueueAttributes
            | Action::TagQueue
            | Action::UntagQueue
    );
    let action = action.name();
    Ok(document(action, |writer| {
        if has_result {
            writer.element(&format!("{action}Result"), &result);
        }
        writer.element("ResponseMetadata", &json!({"RequestId": request_id}));
    }))
}

pub(super) fn error(error: &Error, request_id: &str) -> Vec<u8> {
    document("Error", |writer| {
        writer.enclose("Error", |writer| {
            writer.text_element("Type", error.kind.side());
            writer.text_element("Code", error.kind.code());
            writer.text_element("Message", &error.message);
            writer.text_element("Detail", "");
        });
        writer.text_element("RequestId", request_id);
    })
}

fn document(action: &'static str, content: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let out = format!("<?xml version=\"1.0\"?><{action}Response xmlns=\"{NAMESPACE}\">");
    let mut writer = Writer { action, out };
    content(&mut writer);
    writer.out.extend(["</", action, "Response>"]);
    writer.out.into_bytes()
}

struct Writer {
    action: &'static str,
    out: String,
}

impl Writer {
    fn enclose(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.out.extend(["<", name, ">"]);
        content(self);
        self.out.extend(["</", name, ">"]);
    }

    fn text_element(&mut self, name: &str, text: &str) {
        self.enclose(name, |writer| {
            for character in text.chars() {
                match character {
                    '&' => writer.out.push_str("&amp;"),
                    '<' => writer.out.push_str("&lt;"),
                    '>' => writer.out.push_str("&gt;"),
                    // Parsers would turn it into a line feed, and the body would fail its MD5.
                    '\r' => writer.out.push_str("&#xD;"),
                    _ if message::is_forbidden(character) => {
                        writer.out.push(char::REPLACEMENT_CHARACTER);
                    }
                    _ => writer.out.push(character),
                }
            }
        });
    }

    fn element(&mut self, name: &str, value: &Value) {
        match value {
            Value::Null => {}
            Value::String(text) => self.text_element(name, text),
            Value::Bool(_) | Value::Number(_) => self.text_element(name, &value.to_string()),
            Value::Array(items) => items.iter().for_each(|item| self.element(name, item)),
            Value::Object(members) => self.enclose(name, |writer| {
                for (name, value) in members {
                    writer.member(name, value);
                }
            }),
        }
    }

    /// Lists and maps are flattened: each item is an element, with another name than the JSON member's.
    fn member(&mut self, name: &str, value: &Value) {
        match name {
            "Attributes" => self.map("Attribute", "Name", value),
            "MessageAttributes" => self.map("MessageAttribute", "Name", value),
            "Tags" => self.map("Tag", "Key", value),
            "Messages" => self.element("Message", value),
            "QueueUrls" | "queueUrls" => self.element("QueueUrl", value),
            "Failed" => self.element("BatchResultErrorEntry", value),
            "Successful" | "Results" => self.element(&format!("{}ResultEntry", self.action), value),
            _ => self.element(name, value),
        }
    }

    fn map(&mut self, name: &str, key_name: &str, map: &Value) {
        for (key, value) in map.as_object().into_iter().flatten() {
            self.enclose(name, |writer| {
                writer.text_element(key_name, key);
                writer.element("Value", value);
            });
        }
    }
}
