//! Requests of the query protocol, translated into those of the JSON protocol.
//!
//! A form flattens lists and maps into numbered parameters, such as `Attribute.1.Name=DelaySeconds`.
//!
//! Invariants: the number and depth of parameters are bounded before they are decoded, and an index only orders items,
//! so it allocates nothing. Text that is not UTF-8 is refused, never replaced.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use axum::http::Uri;
use percent_encoding::percent_decode;
use serde_json::{Map, Value};

use super::{
    error::{Error, Kind},
    request::{Action, MAX_DEPTH, MAX_VALUES, Request},
};

/// Longest name of a parameter: more than twice the longest that SQS has.
const MAX_NAME_BYTES: usize = 256;

/// The parameters whose names begin with the same dotted prefix.
#[derive(Default)]
struct Parameters {
    value: Option<String>,
    children: BTreeMap<String, Self>,
}

/// Decodes the parameters in the URL and the body. The path names the queue, unless `QueueUrl` does.
pub(super) fn decode(uri: &Uri, body: &[u8]) -> Result<Request, Error> {
    let mut root = Parameters::default();
    root.add_form(uri.query().unwrap_or_default().as_bytes())?;
    root.add_form(body)?;
    let action = root.take("Action").and_then(|action| action.value);
    let action = action.ok_or_else(|| {
        Kind::MissingAction.because(
            "This port serves SQS: a request needs the parameter Action, or the header X-Amz-Target.",
        )
    })?;
    let action = Action::named(&action)?;
    let mut members = root.into_members()?;
    if !members.contains_key("QueueUrl") {
        members.insert("QueueUrl".to_owned(), text(uri.path().as_bytes())?.into());
    }
    Request::from_value(action, members.into())
}

/// One parameter in a URL, unless it is empty.
pub(super) fn url_parameter(uri: &Uri, name: &str) -> Option<String> {
    let (_, value) = pairs(uri.query()?.as_bytes()).find(|pair| pair.0 == name.as_bytes())?;
    form_text(value).ok().filter(|value| !value.is_empty())
}

pub(super) fn pairs(form: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    form.split(|byte| *byte == b'&').filter_map(|pair| {
        let mut halves = pair.splitn(2, |byte| *byte == b'=');
        Some((halves.next()?, halves.next().unwrap_or_default()))
    })
}

pub(super) fn form_text(encoded: &[u8]) -> Result<String, Error> {
    let unplus = |byte: &u8| if *byte == b'+' { b' ' } else { *byte };
    text(&encoded.iter().map(unplus).collect::<Vec<_>>())
}

fn text(encoded: &[u8]) -> Result<String, Error> {
    String::from_utf8(percent_decode(encoded).collect()).map_err(|_| {
        Kind::MalformedQueryString.because("Parameters must be percent-encoded UTF-8.")
    })
}

fn too_complex() -> Error {
    Kind::MalformedQueryString.because(format!(
        "A request may have {MAX_VALUES} parameters, and their names {MAX_DEPTH} parts and {MAX_NAME_BYTES} bytes."
    ))
}

impl Parameters {
    fn add_form(&mut self, form: &[u8]) -> Result<(), Error> {
        if memchr::memchr_iter(b'&', form).count() >= MAX_VALUES {
            return Err(too_complex());
        }
        for (name, value) in pairs(form) {
            if name.len() > MAX_NAME_BYTES {
                return Err(too_complex());
            }
            let name = form_text(name)?;
            // Clients that do not flatten put these before an index.
            let parts = name
                .split('.')
                .filter(|part| !matches!(*part, "member" | "entry"));
            if parts.clone().count() > MAX_DEPTH {
                return Err(too_complex());
            }
            let leaf = parts.fold(&mut *self, |parent, part| {
                parent.children.entry(part.to_owned()).or_default()
            });
            leaf.value = Some(form_text(value)?);
        }
        Ok(())
    }

    fn take(&mut self, name: &str) -> Option<Self> {
        self.children.remove(name)
    }

    fn into_value(self) -> Result<Value, Error> {
        if self.children.is_empty() {
            return Ok(self.value.into());
        }
        self.into_members().map(Value::Object)
    }

    fn into_members(self) -> Result<Map<String, Value>, Error> {
        let members = self.children.into_iter();
        members
            .map(|(name, child)| child.into_member(name))
            .collect()
    }

    /// Its name and value in JSON. A name has the same type in all actions.
    fn into_member(self, name: String) -> Result<(String, Value), Error> {
        // SDKs differ in whether they name a list by its items, or as JSON does.
        let singular = name.strip_suffix('s').unwrap_or(&name);
        Ok(match (name.as_str(), singular) {
            (
                "DelaySeconds"
                | "VisibilityTimeout"
                | "WaitTimeSeconds"
                | "MaxResults"
                | "MaxNumberOfMessages"
                | "MaxNumberOfMessagesPerSecond",
                _,
            ) => {
                let text = self.value.unwrap_or_default();
                let number = text.parse::<i64>();
                let number =
                    number.map_err(|_| Error::invalid(&name, &text, "It must be an integer."))?;
                (name, number.into())
            }
            (
                "Entries"
                | "SendMessageBatchRequestEntry"
                | "DeleteMessageBatchRequestEntry"
                | "ChangeMessageVisibilityBatchRequestEntry",
                _,
            ) => ("Entries".to_owned(), self.into_list()?),
            (
                _,
                "AttributeName"
                | "MessageAttributeName"
                | "MessageSystemAttributeName"
                | "TagKey"
                | "StringListValue"
                | "BinaryListValue",
            ) => (format!("{singular}s"), self.into_list()?),
            (_, "Attribute" | "MessageAttribute" | "MessageSystemAttribute") => {
                (format!("{singular}s"), self.into_map(singular, "Name")?)
            }
            (_, "Tag" | "tag") => ("Tags".to_owned(), self.into_map("Tag", "Key")?),
            _ => (name, self.into_value()?),
        })
    }

    /// The items of a list or map, by index. A single one needs no index, and an empty value stands for none.
    fn into_items(mut self) -> Vec<Self> {
        let mut items = Vec::new();
        for (name, child) in std::mem::take(&mut self.children) {
            if let Ok(index) = name.parse::<u64>() {
                items.push((index, child));
            } else {
                self.children.insert(name, child);
            }
        }
        if !self.children.is_empty() || self.value.as_ref().is_some_and(|value| !value.is_empty()) {
            items.push((0, self));
        }
        items.sort_by_key(|(index, _)| *index);
        items.into_iter().map(|(_, item)| item).collect()
    }

    fn into_list(self) -> Result<Value, Error> {
        self.into_items()
            .into_iter()
            .map(Self::into_value)
            .collect()
    }

    fn into_map(self, name: &str, key_name: &str) -> Result<Value, Error> {
        let mut map = Map::new();
        for mut item in self.into_items() {
            let key = item.take(key_name).and_then(|key| key.value);
            let key = key.ok_or_else(|| Error::missing(&format!("{name}.N.{key_name}")))?;
            let value = match item.take("Value") {
                Some(value) => value.into_value()?,
                None if name == "Tag" => "".into(),
                None => return Err(Error::missing(&format!("{name}.N.Value"))),
            };
            map.insert(key, value);
        }
        Ok(map.into())
    }
}
