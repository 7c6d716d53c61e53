//! The actions that are served, and their requests as JSON.
//!
//! Invariants: a parameter that is not known is refused by name. A body is measured before it is parsed, so that what
//! it decodes to is hardly larger than itself.

use std::collections::BTreeMap;

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, DeserializeOwned, IgnoredAny},
};

use super::error::{Error, Kind, quoted};

/// Largest request: 1 MiB of messages, of which JSON may write each byte as six.
pub(super) const MAX_REQUEST_BYTES: usize = 7 << 20;
/// Deepest nesting. The attributes of a batch's messages need six levels.
pub(super) const MAX_DEPTH: usize = 8;
/// Most members and elements. A batch of ten messages with ten attributes each has some 700.
pub(super) const MAX_VALUES: usize = 2_048;

pub(super) type Pairs = BTreeMap<String, String>;

macro_rules! actions {
    ($($name:ident($request:ty),)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Action {
            $($name,)*
        }

        #[derive(Debug)]
        pub(super) enum Request {
            $($name($request),)*
        }

        impl Action {
            pub(super) const ALL: &[Self] = &[$(Self::$name,)*];

            pub(super) const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }

        impl Request {
            pub(super) fn decode(action: Action, body: &[u8]) -> Result<Self, Error> {
                measure(body)?;
                match action {
                    $(Action::$name => parse(body).map(Self::$name),)*
                }?.checked()
            }

            pub(super) fn from_value(action: Action, value: serde_json::Value) -> Result<Self, Error> {
                match action {
                    $(Action::$name => serde_json::from_value(value).map(Self::$name).map_err(unreadable),)*
                }?.checked()
            }

            pub(super) const fn action(&self) -> Action {
                match self {
                    $(Self::$name(_) => Action::$name,)*
                }
            }
        }
    };
}

actions! {
    SendMessage(Outgoing),
    SendMessageBatch(Batch<Outgoing>),
    ReceiveMessage(Receive),
    DeleteMessage(Delete),
    DeleteMessageBatch(Batch<Delete>),
    ChangeMessageVisibility(ChangeVisibility),
    ChangeMessageVisibilityBatch(Batch<ChangeVisibility>),
    CreateQueue(CreateQueue),
    DeleteQueue(OfQueue),
    PurgeQueue(OfQueue),
    GetQueueUrl(GetQueueUrl),
    ListQueues(ListQueues),
    ListDeadLetterSourceQueues(ListSources),
    GetQueueAttributes(GetAttributes),
    SetQueueAttributes(SetAttributes),
    ListQueueTags(OfQueue),
    TagQueue(Tag),
    UntagQueue(Untag),
    StartMessageMoveTask(StartMoveTask),
    ListMessageMoveTasks(ListMoveTasks),
    CancelMessageMoveTask(CancelMoveTask),
}

impl Action {
    pub(super) fn named(name: &str) -> Result<Self, Error> {
        let found = Self::ALL.iter().find(|action| action.name() == name);
        found.copied().ok_or_else(|| match name {
            "AddPermission" | "RemovePermission" => Kind::UnsupportedOperation.because(format!(
                "Lockstep does not serve {name}: grant rights with `lockstepctl role`."
            )),
            _ => Kind::InvalidAction.because(format!("{} is not an action of SQS.", quoted(name))),
        })
    }
}

impl Request {
    /// Single requests and entries of batches share their types, but not `QueueUrl` and `Id`.
    fn checked(self) -> Result<Self, Error> {
        let stray = match &self {
            Self::SendMessage(Outgoing { id, .. })
            | Self::DeleteMessage(Delete { id, .. })
            | Self::ChangeMessageVisibility(ChangeVisibility { id, .. }) => {
                (!id.is_empty()).then_some("Id")
            }
            Self::SendMessageBatch(batch) => batch.stray_url(|it| &it.queue_url),
            Self::DeleteMessageBatch(batch) => batch.stray_url(|it| &it.queue_url),
            Self::ChangeMessageVisibilityBatch(batch) => batch.stray_url(|it| &it.queue_url),
            Self::ReceiveMessage(_)
            | Self::CreateQueue(_)
            | Self::DeleteQueue(_)
            | Self::PurgeQueue(_)
            | Self::GetQueueUrl(_)
            | Self::ListQueues(_)
            | Self::ListDeadLetterSourceQueues(_)
            | Self::GetQueueAttributes(_)
            | Self::SetQueueAttributes(_)
            | Self::ListQueueTags(_)
            | Self::TagQueue(_)
            | Self::UntagQueue(_)
            | Self::StartMessageMoveTask(_)
            | Self::ListMessageMoveTasks(_)
            | Self::CancelMessageMoveTask(_) => None,
        };
        stray.map_or(Ok(self), |name| Err(unknown(name)))
    }
}

/// The members of a request beside its parameters. Reading them fails unless they ask for nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OtherMembers;

impl<'de> Deserialize<'de> for OtherMembers {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let members = BTreeMap::<String, Option<IgnoredAny>>::deserialize(input)?;
        let mut given = members.iter().filter(|(_, value)| value.is_some());
        match given.find(|(name, _)| !is_tolerated(name)) {
            Some((name, _)) => Err(de::Error::unknown_field(name, &[])),
            None => Ok(Self),
        }
    }
}

/// True for what clients send with any action, and SQS takes without an effect on it.
fn is_tolerated(name: &str) -> bool {
    /// Of the query protocol and its signatures. A form's path stands for `QueueUrl`, and it may end with `&`.
    const ENVELOPE: [&str; 12] = [
        "",
        "Action",
        "AWSAccessKeyId",
        "ContentType",
        "Expires",
        "QueueUrl",
        "SecurityToken",
        "Signature",
        "SignatureMethod",
        "SignatureVersion",
        "Timestamp",
        "Version",
    ];
    ENVELOPE.contains(&name)
        || name.to_ascii_lowercase().starts_with("x-amz-")
        // kombu 5.3 and 5.4 spell this as in a form, also in JSON.
        || name.starts_with("AttributeName.")
}

fn unknown(parameter: &str) -> Error {
    let words = format!(
        "The parameter {} is not known here: correct it, or leave it out.",
        quoted(parameter)
    );
    Kind::InvalidParameterValue.because(words)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(unreadable)
}

fn unreadable(error: serde_json::Error) -> Error {
    let text = error.to_string();
    if let Some(rest) = text.strip_prefix("unknown field `") {
        return unknown(rest.split('`').next().unwrap_or_default());
    }
    let words = format!("The request cannot be read: {}", quoted(&text));
    Kind::SerializationException.because(words)
}

/// Refuses a body that nests too deeply or has too many values. Whether it is JSON is for the parser to say.
fn measure(body: &[u8]) -> Result<(), Error> {
    let (mut depth, mut values, mut rest) = (0_usize, 0, body);
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'"' => rest = after_string(rest),
            b'{' | b'[' => (depth, values) = (depth + 1, values + 1),
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => values += 1,
            _ => {}
        }
        if depth > MAX_DEPTH || values > MAX_VALUES {
            return Err(Kind::SerializationException.because(format!(
                "A request may nest {MAX_DEPTH} levels deep, and have {MAX_VALUES} values."
            )));
        }
    }
    Ok(())
}

fn after_string(mut rest: &[u8]) -> &[u8] {
    while let Some(at) = memchr::memchr2(b'"', b'\\', rest) {
        let is_end = rest.get(at) == Some(&b'"');
        rest = rest
            .get(at + if is_end { 1 } else { 2 }..)
            .unwrap_or_default();
        if is_end {
            return rest;
        }
    }
    &[]
}

/// Declares requests. Every parameter may be left out: the action says which are missing.
macro_rules! requests {
    ($($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $field:ident: $kind:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub(super) struct $name {
            $($(#[$attribute])* pub(super) $field: $kind,)*
            #[serde(flatten)]
            pub(super) _others: OtherMembers,
        }
    )*};
}

requests! {
    /// A message to send: alone, with `queue_url`, or as an entry of a batch, with `id`. So are the next two.
    Outgoing {
        queue_url: String,
        id: String,
        message_body: String,
        delay_seconds: Option<i64>,
        message_attributes: Option<Attributes>,
        message_system_attributes: Option<Attributes>,
        message_deduplication_id: Option<String>,
        message_group_id: Option<String>,
    }
    Delete {
        queue_url: String,
        id: String,
        receipt_handle: String,
    }
    ChangeVisibility {
        queue_url: String,
        id: String,
        receipt_handle: String,
        visibility_timeout: Option<i64>,
    }
    Receive {
        queue_url: String,
        attribute_names: Option<Vec<String>>,
        message_system_attribute_names: Option<Vec<String>>,
        message_attribute_names: Option<Vec<String>>,
        max_number_of_messages: Option<i64>,
        visibility_timeout: Option<i64>,
        wait_time_seconds: Option<i64>,
        receive_request_attempt_id: Option<String>,
    }
    CreateQueue {
        queue_name: String,
        attributes: Option<Pairs>,
        #[serde(rename = "tags", alias = "Tags")]
        tags: Option<Pairs>,
    }
    OfQueue {
        queue_url: String,
    }
    GetQueueUrl {
        queue_name: String,
        #[serde(rename = "QueueOwnerAWSAccountId")]
        owner: Option<String>,
    }
    ListQueues {
        queue_name_prefix: Option<String>,
        next_token: Option<String>,
        max_results: Option<i64>,
    }
    ListSources {
        queue_url: String,
        next_token: Option<String>,
        max_results: Option<i64>,
    }
    GetAttributes {
        queue_url: String,
        attribute_names: Option<Vec<String>>,
    }
    SetAttributes {
        queue_url: String,
        attributes: Pairs,
    }
    Tag {
        queue_url: String,
        tags: Pairs,
    }
    Untag {
        queue_url: String,
        tag_keys: Vec<String>,
    }
    StartMoveTask {
        source_arn: String,
        destination_arn: Option<String>,
        max_number_of_messages_per_second: Option<i64>,
    }
    ListMoveTasks {
        source_arn: String,
        max_results: Option<i64>,
    }
    CancelMoveTask {
        task_handle: String,
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Batch<T: Default> {
    pub(super) queue_url: String,
    pub(super) entries: Vec<T>,
    #[serde(flatten)]
    _others: OtherMembers,
}

impl<T: Default> Batch<T> {
    fn stray_url(&self, url: fn(&T) -> &String) -> Option<&'static str> {
        let is_stray = |it: &T| !url(it).is_empty() && *url(it) != self.queue_url;
        self.entries
            .iter()
            .any(is_stray)
            .then_some("Entries.QueueUrl")
    }
}

/// The attributes of a message, by name.
pub(super) type Attributes = BTreeMap<String, Attribute>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub(super) struct Attribute {
    pub(super) data_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) string_value: Option<String>,
    /// In base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) binary_value: Option<String>,
    /// SQS reserves both lists, and takes them only empty.
    #[serde(skip_serializing)]
    pub(super) string_list_values: Option<Vec<String>>,
    #[serde(skip_serializing)]
    pub(super) binary_list_values: Option<Vec<String>>,
}
