//! A queue's attributes and tags as its settings.
//!
//! What has a setting of its own is kept there. The rest are labels that begin with `sqs.`, and all other labels are tags.
//!
//! Invariant: an attribute comes back as it was set, unless a native client has changed its setting since. Terraform
//! waits for that.

use lockstep_model::queue::{
    Definition,
    definition::{MAX_MAX_DELIVERIES, MIN_VISIBILITY, UNLIMITED_DELIVERIES},
    labels::DetachedDeadLetter,
};
use lockstep_proto::queue::v1 as pb;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    arn,
    error::{Error, Kind, quoted},
    is_fifo,
    request::Pairs,
};
use crate::service::queues::dead_letter_sources::{RedriveAllowPolicy, name_in_arn};
use crate::service::queues::sqs::{DELAY, MAX_DELAY_SECONDS, SCOPE, seconds};

/// The bounds of SQS.
pub(super) const MAX_VISIBILITY_SECONDS: u32 = 43_200;
pub(super) const MAX_WAIT_SECONDS: u32 = 20;
pub(super) const MAX_MESSAGE_BYTES: u32 = 1 << 20;
const MIN_MESSAGE_BYTES: u32 = 1 << 10;
const MAX_RETENTION_SECONDS: u32 = 1_209_600;
const MIN_KEY_REUSE_SECONDS: u32 = 60;
const MAX_KEY_REUSE_SECONDS: u32 = 86_400;
const MAX_TAGS: usize = 50;
const MAX_TAG_KEY: usize = 128;
const MAX_TAG_VALUE: usize = 256;
/// Its defaults.
const VISIBILITY_MS: u64 = 30_000;
const RETENTION_MS: u64 = 345_600_000;
/// Longest redrive policy, with room for white space.
const MAX_POLICY_BYTES: usize = 512;

const PREFIX: &str = "sqs.";
const WAIT: &str = "sqs.ReceiveMessageWaitTimeSeconds";
/// Only for a timeout of 0, which no lease can have.
const VISIBILITY: &str = "sqs.VisibilityTimeout";
const REDRIVE: &str = "sqs.RedrivePolicy";
const BY_CONTENT: &str = "sqs.ContentBasedDeduplication";
const THROUGHPUT: &str = "sqs.FifoThroughputLimit";
/// It has no effect without a key, but Terraform modules set it anyway, and wait to read it back.
const KEY_REUSE: &str = "sqs.KmsDataKeyReusePeriodSeconds";
const CREATED: &str = "sqs.CreatedTimestamp";
const MODIFIED: &str = "sqs.LastModifiedTimestamp";

/// Attributes that SQS has and some queues lack. Asking for one is no error.
pub(super) const OPTIONAL: [&str; 12] = [
    "Policy",
    "KmsMasterKeyId",
    "KmsDataKeyReusePeriodSeconds",
    "RedriveAllowPolicy",
    "RedrivePolicy",
    "MessageRetentionPeriod",
    "CreatedTimestamp",
    "LastModifiedTimestamp",
    "FifoQueue",
    "ContentBasedDeduplication",
    "DeduplicationScope",
    "FifoThroughputLimit",
];

pub(super) fn wait_seconds(definition: &Definition) -> u32 {
    seconds(definition.labels.get(WAIT), MAX_WAIT_SECONDS)
}

/// True if its visibility timeout is 0.
pub(super) fn hides_nothing(definition: &Definition) -> bool {
    definition.visibility == MIN_VISIBILITY && definition.labels.get(VISIBILITY).is_some()
}

pub(super) fn deduplicates_by_content(definition: &Definition) -> bool {
    definition.labels.get(BY_CONTENT) == Some("true")
}

/// The settings of the queue of a name, read and written in the terms of SQS.
#[derive(Clone, Debug)]
pub(super) struct Settings<'a> {
    name: &'a str,
    native: pb::QueueSettings,
    labels: Pairs,
}

impl<'a> Settings<'a> {
    pub(super) fn of(name: &'a str, mut native: pb::QueueSettings) -> Self {
        let labels = native
            .labels
            .take()
            .unwrap_or_default()
            .pairs
            .into_iter()
            .collect();
        Self {
            name,
            native,
            labels,
        }
    }

    /// Those of a new queue; `now` is in seconds of Unix time.
    pub(super) fn new(name: &'a str, attributes: &Pairs, now: u64) -> Result<Self, Error> {
        let native = pb::QueueSettings {
            visibility_ms: VISIBILITY_MS,
            max_deliveries: UNLIMITED_DELIVERIES,
            retention_ms: Some(RETENTION_MS),
            count_timeouts: Some(true),
            ..pb::QueueSettings::default()
        };
        let mut settings = Self::of(name, native);
        settings.set_all(attributes)?;
        settings.labels.insert(CREATED.to_owned(), now.to_string());
        settings.touch(now);
        Ok(settings)
    }

    pub(super) fn into_native(self) -> pb::QueueSettings {
        let pairs = self.labels.into_iter().collect();
        pb::QueueSettings {
            labels: Some(pb::Labels { pairs }),
            ..self.native
        }
    }

    pub(super) fn touch(&mut self, now: u64) {
        self.labels.insert(MODIFIED.to_owned(), now.to_string());
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).map(String::as_str)
    }

    /// All attributes but the counts of messages.
    pub(super) fn attributes(&self, region: &str) -> Pairs {
        let native = &self.native;
        let owned = |key| self.label(key).map(str::to_owned);
        let number = |key, max| Some(seconds(self.label(key), max).to_string());
        let of_fifo = |key, default: &str| {
            is_fifo(self.name).then(|| self.label(key).unwrap_or(default).to_owned())
        };
        let is_zero = native.visibility_ms == MIN_VISIBILITY.0 && self.label(VISIBILITY).is_some();
        let visibility = if is_zero {
            0
        } else {
            native.visibility_ms.div_ceil(1_000)
        };
        let scope = if native.partitions > 1 {
            "messageGroup"
        } else {
            "queue"
        };
        let all = [
            ("QueueArn", Some(arn(region, self.name))),
            ("VisibilityTimeout", Some(visibility.to_string())),
            (
                "MaximumMessageSize",
                Some(native.max_message_bytes.to_string()),
            ),
            (
                "MessageRetentionPeriod",
                native.retention_ms.map(|ms| ms.div_ceil(1_000).to_string()),
            ),
            ("DelaySeconds", number(DELAY, MAX_DELAY_SECONDS)),
            (
                "ReceiveMessageWaitTimeSeconds",
                number(WAIT, MAX_WAIT_SECONDS),
            ),
            ("RedrivePolicy", self.redrive_policy(region)),
            (
                "SqsManagedSseEnabled",
                Some(native.require_encryption.to_string()),
            ),
            ("RedriveAllowPolicy", owned(RedriveAllowPolicy::LABEL)),
            ("KmsDataKeyReusePeriodSeconds", owned(KEY_REUSE)),
            ("CreatedTimestamp", owned(CREATED)),
            ("LastModifiedTimestamp", owned(MODIFIED)),
            ("FifoQueue", is_fifo(self.name).then(|| "true".to_owned())),
            ("ContentBasedDeduplication", of_fifo(BY_CONTENT, "false")),
            ("DeduplicationScope", of_fifo(SCOPE, scope)),
            ("FifoThroughputLimit", of_fifo(THROUGHPUT, "perQueue")),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }

    /// The first attribute in which other settings differ. Two texts of one policy do not.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let [own, others] = [self, other].map(|settings| {
            let mut settings = settings.clone();
            settings.labels.remove(REDRIVE);
            if let Some(text) = settings.labels.get_mut(RedriveAllowPolicy::LABEL) {
                *text = format!("{:?}", RedriveAllowPolicy::parse(text));
            }
            settings.attributes("")
        });
        let mut names = own.keys().chain(others.keys());
        names
            .find(|name| own.get(*name) != others.get(*name))
            .cloned()
    }

    fn redrive_policy(&self, region: &str) -> Option<String> {
        let (target, count) = match self
            .label(DetachedDeadLetter::LABEL)
            .and_then(DetachedDeadLetter::parse)
        {
            Some(detached) => (detached.queue, detached.max_deliveries),
            None => (
                self.native.dead_letter_queue.as_str(),
                self.native.max_deliveries,
            ),
        };
        let still_holds = |text: &&str| {
            Redrive::parse(text)
                .is_some_and(|policy| policy.target() == target && policy.count() == Some(count))
        };
        let as_set = self.label(REDRIVE).filter(still_holds).map(str::to_owned);
        (!target.is_empty())
            .then(|| as_set.unwrap_or_else(|| policy_text(&arn(region, target), count)))
    }

    pub(super) fn set_all(&mut self, attributes: &Pairs) -> Result<(), Error> {
        for (name, value) in attributes {
            self.set(name, value)?;
        }
        if self.label(THROUGHPUT) == Some("perMessageGroupId")
            && self.label(SCOPE) != Some("messageGroup")
        {
            return Err(invalid(
                "FifoThroughputLimit",
                "perMessageGroupId needs the DeduplicationScope messageGroup",
            ));
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let number = |min: u32, max: u32| {
            let number = value
                .parse::<u32>()
                .ok()
                .filter(|number| (min..=max).contains(number));
            number.ok_or_else(|| invalid(name, &format!("it must be a number from {min} to {max}")))
        };
        let flag = || {
            value
                .to_ascii_lowercase()
                .parse::<bool>()
                .map_err(|_| invalid(name, "it must be true or false"))
        };
        let one_of = |first: &str, second: &str| {
            let known = (value == first || value == second).then(|| value.to_owned());
            known.ok_or_else(|| invalid(name, &format!("it must be {first} or {second}")))
        };
        let fifo = is_fifo(self.name);
        let mut label = None;
        match name {
            "VisibilityTimeout" => {
                let seconds = number(0, MAX_VISIBILITY_SECONDS)?;
                self.native.visibility_ms = MIN_VISIBILITY.0.max(u64::from(seconds) * 1_000);
                self.labels.remove(VISIBILITY);
                label = (seconds == 0).then(|| "0".to_owned());
            }
            "MaximumMessageSize" => {
                self.native.max_message_bytes = number(MIN_MESSAGE_BYTES, MAX_MESSAGE_BYTES)?;
            }
            "MessageRetentionPeriod" => {
                self.native.retention_ms =
                    Some(u64::from(number(1, MAX_RETENTION_SECONDS)?) * 1_000);
            }
            "DelaySeconds" => label = Some(number(0, MAX_DELAY_SECONDS)?.to_string()),
            "ReceiveMessageWaitTimeSeconds" => {
                label = Some(number(0, MAX_WAIT_SECONDS)?.to_string());
            }
            "RedrivePolicy" => label = self.set_redrive_policy(value)?,
            "RedriveAllowPolicy" => label = self.set_allow_policy(value)?,
            "KmsDataKeyReusePeriodSeconds" if value.is_empty() => _ = self.labels.remove(KEY_REUSE),
            "KmsDataKeyReusePeriodSeconds" => {
                label = Some(number(MIN_KEY_REUSE_SECONDS, MAX_KEY_REUSE_SECONDS)?.to_string());
            }
            "SqsManagedSseEnabled" => self.native.require_encryption = flag()?,
            "FifoQueue" if flag()? == fifo => {}
            "FifoQueue" => return Err(invalid(name, "the type of a queue cannot be changed")),
            "ContentBasedDeduplication" if fifo => label = Some(flag()?.to_string()),
            "ContentBasedDeduplication" if !flag()? => {}
            "DeduplicationScope" if fifo && value == "queue" && self.native.partitions > 1 => {
                return Err(invalid(
                    name,
                    "a queue of several partitions deduplicates by messageGroup: create another one",
                ));
            }
            "DeduplicationScope" if fifo => label = Some(one_of("queue", "messageGroup")?),
            "FifoThroughputLimit" if fifo => label = Some(one_of("perQueue", "perMessageGroupId")?),
            _ => refuse(name, value)?,
        }
        self.labels
            .extend(label.map(|label| (format!("{PREFIX}{name}"), label)));
        Ok(())
    }

    /// Returns the text to keep.
    fn set_allow_policy(&mut self, text: &str) -> Result<Option<String>, Error> {
        self.labels.remove(RedriveAllowPolicy::LABEL);
        if matches!(text.trim(), "" | "{}") {
            return Ok(None);
        }
        if RedriveAllowPolicy::parse(text).is_none() {
            return Err(invalid(
                "RedriveAllowPolicy",
                "it must be JSON whose redrivePermission is allowAll, denyAll, or byQueue with 1 to 10 sourceQueueArns",
            ));
        }
        Ok(Some(text.to_owned()))
    }

    /// Returns the text to keep.
    fn set_redrive_policy(&mut self, text: &str) -> Result<Option<String>, Error> {
        self.labels.remove(REDRIVE);
        self.labels.remove(DetachedDeadLetter::LABEL);
        if matches!(text.trim(), "" | "{}") {
            self.native.dead_letter_queue.clear();
            self.native.max_deliveries = UNLIMITED_DELIVERIES;
            return Ok(None);
        }
        let wrong = |reason: &str| Error::invalid("RedrivePolicy", text, reason);
        let policy = Redrive::parse(text).ok_or_else(|| {
            wrong("It must be JSON with deadLetterTargetArn and maxReceiveCount.")
        })?;
        let count = policy.count().ok_or_else(|| {
            wrong(&format!(
                "maxReceiveCount must be 1 to {MAX_MAX_DELIVERIES}."
            ))
        })?;
        if policy.target().is_empty() || is_fifo(policy.target()) != is_fifo(self.name) {
            return Err(wrong(
                "The dead-letter queue must be a queue of the same type, standard or FIFO.",
            ));
        }
        policy
            .target()
            .clone_into(&mut self.native.dead_letter_queue);
        self.native.max_deliveries = count;
        // SQS gives the count back as a number.
        Ok(Some(if policy.max_receive_count.is_string() {
            policy_text(&policy.dead_letter_target_arn, count)
        } else {
            text.to_owned()
        }))
    }

    pub(super) fn tags(&self) -> Pairs {
        let mut tags = self.labels.clone();
        tags.retain(|key, _| !key.starts_with(PREFIX));
        tags
    }

    pub(super) fn tag(&mut self, tags: &Pairs) -> Result<(), Error> {
        for (key, value) in tags {
            check_tag_key(key)?;
            if value.chars().count() > MAX_TAG_VALUE {
                let words =
                    format!("Tag values must be at most {MAX_TAG_VALUE} characters in length.");
                return Err(Kind::InvalidParameterValue.because(words));
            }
            self.labels.insert(key.clone(), value.clone());
        }
        if self.tags().len() > MAX_TAGS {
            let words = format!("Too many tags added for queue {}.", quoted(self.name));
            return Err(Kind::InvalidParameterValue.because(words));
        }
        Ok(())
    }

    pub(super) fn untag(&mut self, keys: &[String]) -> Result<(), Error> {
        if keys.is_empty() {
            return check_tag_key("");
        }
        for key in keys {
            check_tag_key(key)?;
            self.labels.remove(key);
        }
        Ok(())
    }
}

fn check_tag_key(key: &str) -> Result<(), Error> {
    let words = if !(1..=MAX_TAG_KEY).contains(&key.chars().count()) {
        format!("Tag keys must be between 1 and {MAX_TAG_KEY} characters in length.")
    } else if key.starts_with(PREFIX) {
        format!("Tag keys that begin with {PREFIX} are reserved for attributes.")
    } else {
        return Ok(());
    };
    Err(Kind::InvalidParameterValue.because(words))
}

/// Refuses an attribute that is not served. Leaving one of them unset is fine.
fn refuse(name: &str, value: &str) -> Result<(), Error> {
    let instead = match name {
        "Policy" => "grant rights with `lockstepctl role`",
        "KmsMasterKeyId" => "set SqsManagedSseEnabled, and have the nodes encrypt their disks",
        _ => return Err(unknown(name)),
    };
    if value.is_empty() {
        return Ok(());
    }
    Err(invalid(
        name,
        &format!("Lockstep does not serve it; {instead}"),
    ))
}

pub(super) fn invalid(name: &str, reason: &str) -> Error {
    Kind::InvalidAttributeValue
        .because(format!("Invalid value for the parameter {name}: {reason}."))
}

pub(super) fn unknown(name: &str) -> Error {
    Kind::InvalidAttributeName.because(format!("Unknown Attribute {}.", quoted(name)))
}

fn policy_text(arn: &str, count: u32) -> String {
    json!({"deadLetterTargetArn": arn, "maxReceiveCount": count}).to_string()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Redrive {
    dead_letter_target_arn: String,
    /// A number, or one in a string.
    max_receive_count: Value,
}

impl Redrive {
    fn parse(text: &str) -> Option<Self> {
        if text.len() > MAX_POLICY_BYTES {
            return None;
        }
        serde_json::from_str(text).ok()
    }

    /// The name in the ARN.
    fn target(&self) -> &str {
        name_in_arn(&self.dead_letter_target_arn).unwrap_or_default()
    }

    fn count(&self) -> Option<u32> {
        let count = &self.max_receive_count;
        let count = count.as_u64().or_else(|| count.as_str()?.parse().ok())?;
        u32::try_from(count)
            .ok()
            .filter(|count| (1..=MAX_MAX_DELIVERIES).contains(count))
    }
}
