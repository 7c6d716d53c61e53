//! A message of SQS as a message of a queue: attributes are headers.
//!
//! An attribute of type `String` is the header of its name, so native consumers and producers see it as it is. All else
//! goes into headers that begin with `sqs:`, which no attribute's name can.
//!
//! Invariant: attributes come back as they were sent, with the same MD5.

use std::collections::HashMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use md5::{Digest as _, Md5};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    error::{Error, Kind, quoted},
    request::{Attribute, Attributes},
};
pub(super) use crate::service::queues::sqs::{SENDER, SENT};

/// Its group in a standard queue, where that orders nothing.
pub(super) const GROUP: &str = "sqs:group";
/// Its deduplication id, where that is not the whole of its id.
pub(super) const DEDUPLICATION_ID: &str = "sqs:deduplication-id";
/// Its `AWSTraceHeader`.
pub(super) const TRACE: &str = "sqs:trace";
/// Before an attribute's name: its type, unless that is `String`.
const TYPE: &str = "sqs:type:";

/// Most attributes of a message, as in SQS.
const MAX_ATTRIBUTES: usize = 10;
/// Longest name or type of an attribute, as in SQS.
const MAX_NAME_LENGTH: usize = 256;

/// True if a text has only the characters of XML 1.0, as SQS demands.
pub(super) fn is_allowed(text: &str) -> bool {
    !text.contains(is_forbidden)
}

/// True if XML 1.0 has no way to write a character.
pub(super) const fn is_forbidden(character: char) -> bool {
    matches!(character, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}')
}

fn is_binary(data_type: &str) -> bool {
    data_type.starts_with("Binary")
}

impl Attribute {
    pub(super) fn text(value: String) -> Self {
        Self {
            data_type: "String".to_owned(),
            string_value: Some(value),
            ..Self::default()
        }
    }

    /// Its type, and its value unless that is binary.
    pub(super) fn texts(&self) -> impl Iterator<Item = &String> {
        self.string_value.iter().chain([&self.data_type])
    }

    /// The bytes of its value; none if it has none of its type.
    fn value(&self) -> Option<std::borrow::Cow<'_, [u8]>> {
        if is_binary(&self.data_type) {
            return STANDARD
                .decode(self.binary_value.as_ref()?)
                .ok()
                .map(Into::into);
        }
        Some(self.string_value.as_ref()?.as_bytes().into())
    }

    /// What is wrong with it, if anything is.
    fn flaw(&self) -> Option<&'static str> {
        let base = self.data_type.split('.').next().unwrap_or_default();
        let text = self.string_value.as_deref().unwrap_or_default();
        let lists = [&self.string_list_values, &self.binary_list_values];
        if !["String", "Number", "Binary"].contains(&base) || self.data_type.len() > MAX_NAME_LENGTH
        {
            Some(
                "has an invalid message attribute type, the set of supported type prefixes is Binary, Number, and String",
            )
        } else if lists.into_iter().flatten().any(|list| !list.is_empty()) {
            Some("has a list of values, which SQS does not support")
        } else if self.value().is_none_or(|value| value.is_empty())
            || (self.string_value.is_some() && self.binary_value.is_some())
        {
            Some("must have one value of its type, which is not empty")
        } else if base == "Number" && !text.parse::<f64>().is_ok_and(f64::is_finite) {
            Some("is of type Number, and its value is not a number")
        } else if !is_allowed(text) || !is_allowed(&self.data_type) {
            Some("has characters that SQS does not allow")
        } else {
            None
        }
    }
}

/// Checks the attributes of a message that is sent.
pub(super) fn check(attributes: &Attributes) -> Result<(), Error> {
    let invalid = |words: String| Err(Kind::InvalidParameterValue.because(words));
    if attributes.len() > MAX_ATTRIBUTES {
        return invalid(format!(
            "A message may have {MAX_ATTRIBUTES} attributes, not {}.",
            attributes.len()
        ));
    }
    for (name, attribute) in attributes {
        // SQS takes letters beyond ASCII, although its error names only these.
        if !name
            .chars()
            .all(|c| c.is_alphanumeric() || "_-.".contains(c))
        {
            return invalid(format!(
                "The message attribute name '{}' is invalid. Attribute name can contain A-Z, a-z, 0-9, underscore (_), \
                 hyphen (-), and period (.) characters.",
                quoted(name)
            ));
        }
        let first = name
            .split_once('.')
            .map(|(first, _)| first.to_ascii_lowercase());
        let is_reserved = matches!(first.as_deref(), Some("aws" | "amazon"));
        if name.chars().count() > MAX_NAME_LENGTH
            || name.split('.').any(str::is_empty)
            || is_reserved
        {
            return invalid(format!(
                "The message attribute name '{}' is invalid. It must have 1 to {MAX_NAME_LENGTH} characters, with \
                 periods only between others, and not begin with AWS. or Amazon.",
                quoted(name)
            ));
        }
        if let Some(flaw) = attribute.flaw() {
            return invalid(format!("The message attribute '{name}' {flaw}."));
        }
    }
    Ok(())
}

/// What attributes add to the size of their message.
pub(super) fn size(attributes: &Attributes) -> usize {
    let sizes = attributes.iter().map(|(name, attribute)| {
        name.len() + attribute.data_type.len() + attribute.value().map_or(0, |value| value.len())
    });
    sizes.sum()
}

pub(super) fn into_headers(attributes: Attributes) -> HashMap<String, String> {
    let mut headers = HashMap::new();
    for (name, attribute) in attributes {
        if attribute.data_type != "String" {
            headers.insert(format!("{TYPE}{name}"), attribute.data_type);
        }
        let value = attribute.string_value.or(attribute.binary_value);
        headers.insert(name, value.unwrap_or_default());
    }
    headers
}

/// The attributes among a message's headers that are wanted.
pub(super) fn of_headers(
    headers: &HashMap<String, String>,
    is_wanted: impl Fn(&str) -> bool,
) -> Attributes {
    let own = headers
        .iter()
        .filter(|(name, _)| !name.starts_with("sqs:") && is_wanted(name));
    let attributes = own.map(|(name, value)| {
        let mut attribute = Attribute::text(value.clone());
        // A native producer may have written any type beside any value.
        match headers.get(&format!("{TYPE}{name}")) {
            Some(kind) if !is_binary(kind) => attribute.data_type.clone_from(kind),
            Some(kind) if STANDARD.decode(value).is_ok() => {
                attribute.data_type.clone_from(kind);
                attribute.binary_value = attribute.string_value.take();
            }
            Some(_) | None => {}
        }
        (name.clone(), attribute)
    });
    attributes.collect()
}

pub(super) fn md5(bytes: &[u8]) -> String {
    hex::encode(Md5::digest(bytes))
}

/// The digest by which SDKs check attributes; none if there are none. By name, it covers name, type, a byte for the kind
/// of value, and the value, all but that byte behind their lengths.
pub(super) fn md5_of_attributes(attributes: &Attributes) -> Option<String> {
    fn put(digest: &mut Md5, bytes: &[u8]) {
        digest.update(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
        digest.update(bytes);
    }
    if attributes.is_empty() {
        return None;
    }
    let mut digest = Md5::new();
    for (name, attribute) in attributes {
        put(&mut digest, name.as_bytes());
        put(&mut digest, attribute.data_type.as_bytes());
        digest.update([1 + u8::from(is_binary(&attribute.data_type))]);
        put(&mut digest, &attribute.value().unwrap_or_default());
    }
    Some(hex::encode(digest.finalize()))
}

/// A message's id, from where it was stored. `salt` tells it from a message that had the same place in an earlier queue
/// of this name.
pub(super) fn id(queue: &str, partition: u32, sequence: u64, salt: &str) -> String {
    uuid(xxh3_128(
        format!("{queue}\0{partition}\0{sequence}\0{salt}").as_bytes(),
    ))
}

/// Ascending within a group, and unique in the queue.
pub(super) fn sequence_number(partition: u32, sequence: u64) -> String {
    format!("{sequence:016}{partition:04}")
}

/// These bits as a UUID of version 4.
pub(super) fn uuid(bits: u128) -> String {
    let part = |shift: u32, digits: u32| (bits >> shift) & ((1_u128 << (4 * digits)) - 1);
    format!(
        "{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
        part(96, 8),
        part(80, 4),
        part(64, 3),
        (part(48, 4) & 0x3fff) | 0x8000,
        part(0, 12)
    )
}
