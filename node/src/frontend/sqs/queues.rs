//! The actions on whole queues: creating, listing, changing and deleting them.
//!
//! Invariant: a change replaces only the revision that it has read, so none is lost to another one at the same time.

use lockstep_proto::queue::v1 as pb;
use serde_json::{Value, json};

use super::{
    ACCOUNT, Call, Reply,
    attributes::{self, OPTIONAL, Settings},
    batch::is_identifier,
    done,
    error::{Error, Kind, bounded},
    is_fifo, reply,
    request::{
        CreateQueue, GetAttributes, GetQueueUrl, ListQueues, ListSources, OfQueue, Pairs,
        SetAttributes, Tag, Untag,
    },
};
use crate::{
    error::{fault::Fault, reason::Reason},
    process::clock,
};

/// Most queues in a list, as in SQS.
const MAX_RESULTS: u32 = 1_000;
/// How often a change is tried that meets another one.
const MAX_TRIES: usize = 8;

fn now() -> u64 {
    clock::now().0 / 1_000
}

fn check_name(name: &str, attributes: &Pairs) -> Result<(), Error> {
    let wants_fifo = attributes
        .get("FifoQueue")
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    // The ending counts towards the length.
    let is_valid = wants_fifo == is_fifo(name) && is_identifier(&name.replace(".fifo", "-fifo"));
    if is_valid && name.matches('.').count() == usize::from(wants_fifo) {
        return Ok(());
    }
    Err(Kind::InvalidParameterValue.because(if wants_fifo {
        "The name of a FIFO queue can only include alphanumeric characters, hyphens, or underscores, must end with .fifo \
         suffix and be 1 to 80 in length."
    } else {
        "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length"
    }))
}

/// Why settings were refused. A queue that is missing here is the dead-letter queue.
fn refused(fault: Fault, name: &str) -> Error {
    let is_other = fault
        .metadata
        .get("queue")
        .is_some_and(|queue| queue != name);
    let invalid_policy = || {
        Kind::InvalidParameterValue
            .because(format!("The RedrivePolicy is invalid: {}.", fault.message))
    };
    if fault.reason == Reason::QueueNotFound && is_other {
        return invalid_policy();
    }
    match fault.field.as_deref() {
        Some("settings.require_encryption") => {
            let reason = format!(
                "set it to false, or have all nodes encrypt ({})",
                fault.message
            );
            attributes::invalid("SqsManagedSseEnabled", &reason)
        }
        Some("settings.dead_letter_queue") => invalid_policy(),
        Some(_) | None => fault.into(),
    }
}

/// A response with one member. SQS leaves out what is empty.
fn reply_unless_empty(member: &str, pairs: &Pairs) -> Reply {
    if pairs.is_empty() {
        return done();
    }
    reply(&json!({member: pairs}))
}

impl Call<'_> {
    async fn get(&self, name: &str) -> Result<pb::GetQueueResponse, Fault> {
        let name = name.to_owned();
        self.queues
            .get_queue(
                self.caller,
                pb::GetQueueRequest {
                    name,
                    ..Default::default()
                },
            )
            .await
    }

    /// A queue's settings, and their revision.
    async fn settings<'n>(&self, name: &'n str) -> Result<(Settings<'n>, u64), Fault> {
        let queue = self.get(name).await?.queue.unwrap_or_default();
        Ok((
            Settings::of(name, queue.settings.unwrap_or_default()),
            queue.revision,
        ))
    }

    /// Creates a queue unless it exists, and returns the settings that it has.
    async fn declare<'n>(
        &self,
        name: &'n str,
        wanted: Settings<'n>,
    ) -> Result<Settings<'n>, Error> {
        // Then the right to read it is enough, and none is needed on its dead-letter queue.
        match self.settings(name).await {
            Err(fault) if fault.reason == Reason::QueueNotFound => {}
            present => {
                let (present, _) = present?;
                self.queues.finish_creation(name).await?;
                return Ok(present);
            }
        }
        let request = pb::DeclareQueueRequest {
            name: name.to_owned(),
            settings: Some(wanted.into_native()),
        };
        let declared = self.queues.declare_queue(self.caller, request).await;
        let queue = declared.map_err(|fault| refused(fault, name))?.queue;
        Ok(Settings::of(
            name,
            queue.and_then(|queue| queue.settings).unwrap_or_default(),
        ))
    }

    /// Creating a queue that exists succeeds if the attributes and tags that are given are its own.
    pub(super) async fn create_queue(&self, request: CreateQueue) -> Reply {
        let name = &*self.resolve(&request.queue_name);
        let (attributes, tags) = (
            request.attributes.unwrap_or_default(),
            request.tags.unwrap_or_default(),
        );
        if let Err(invalid) = check_name(self.without_tenant(name), &attributes) {
            // A native queue may have a name that SQS would not give, such as one with a dot.
            match self.get(name).await {
                Ok(_) => {}
                Err(fault)
                    if matches!(
                        fault.reason,
                        Reason::QueueNotFound | Reason::InvalidArgument
                    ) =>
                {
                    return Err(invalid);
                }
                Err(fault) => return Err(fault.into()),
            }
        }
        let mut wanted = Settings::new(name, &attributes, now())?;
        wanted.tag(&tags)?;
        let present = self.declare(name, wanted).await?;
        let mut wanted = present.clone();
        wanted.set_all(&attributes)?;
        wanted.tag(&tags)?;
        let other_tags = || (present.tags() != wanted.tags()).then(|| "tags".to_owned());
        if let Some(what) = present.difference(&wanted).or_else(other_tags) {
            let words = format!(
                "A queue already exists with the same name and a different value for attribute {what}"
            );
            return Err(Kind::QueueNameExists.because(words));
        }
        reply(&json!({"QueueUrl": self.url(&request.queue_name)}))
    }

    pub(super) async fn delete_queue(&self, request: OfQueue) -> Reply {
        let name = &*self.queue_at(&request.queue_url)?;
        self.queues.detach_and_delete(self.caller, name).await?;
        done()
    }

    pub(super) async fn purge_queue(&self, request: OfQueue) -> Reply {
        let request = pb::PurgeRequest {
            queue: self.queue_at(&request.queue_url)?.into_owned(),
            in_flight: true,
        };
        self.queues.purge(self.caller, request).await?;
        done()
    }

    pub(super) async fn get_queue_url(&self, request: GetQueueUrl) -> Reply {
        if request.queue_name.is_empty() {
            return Err(Error::missing("QueueName"));
        }
        if let Some(owner) = request.owner.filter(|it| !it.is_empty() && it != ACCOUNT) {
            let reason = format!("All queues belong to the account {ACCOUNT}.");
            return Err(Error::invalid("QueueOwnerAWSAccountId", owner, &reason));
        }
        self.get(&self.resolve(&request.queue_name)).await?;
        reply(&json!({"QueueUrl": self.url(&request.queue_name)}))
    }

    pub(super) async fn list_queues(&self, request: ListQueues) -> Reply {
        let prefix = request.queue_name_prefix.unwrap_or_default();
        let page = (request.next_token, request.max_results);
        self.list("QueueUrls", &prefix, page, None).await
    }

    pub(super) async fn list_sources(&self, request: ListSources) -> Reply {
        let name = &*self.queue_at(&request.queue_url)?;
        self.get(name).await?;
        let page = (request.next_token, request.max_results);
        self.list("queueUrls", "", page, Some(name)).await
    }

    /// Lists the queues that the caller may read: all, or those with this dead-letter queue.
    async fn list(
        &self,
        member: &str,
        prefix: &str,
        (after, asked): (Option<String>, Option<i64>),
        target: Option<&str>,
    ) -> Reply {
        let most = bounded(
            "MaxResults",
            asked.unwrap_or(MAX_RESULTS.into()),
            1,
            MAX_RESULTS,
        )? as usize;
        let resolved = self.resolve_prefix(prefix);
        let (mut after, mut names) = (after.unwrap_or_default(), Vec::<String>::new());
        loop {
            let limit = if target.is_some() {
                MAX_RESULTS as usize
            } else {
                most + 1
            };
            let page = self
                .queues
                .list_readable(self.caller, &resolved, &after, limit)
                .await?;
            let wanted = page.queues.into_iter().filter(|queue| {
                let own = queue
                    .settings
                    .as_ref()
                    .map(|settings| settings.dead_letter_queue.as_str());
                // The last segment of its URL would name another queue.
                !queue.name.contains('/') && (target.is_none() || target == own)
            });
            names.extend(wanted.map(|queue| queue.name));
            after = page.next_page_token;
            if after.is_empty() || names.len() > most {
                break;
            }
        }
        let mut response = serde_json::Map::new();
        // As in SQS, only those who ask for pages get a token.
        if let Some(last) = names
            .get(most - 1)
            .filter(|_| asked.is_some() && names.len() > most)
        {
            response.insert("NextToken".to_owned(), last.as_str().into());
        }
        if !names.is_empty() || target.is_some() {
            let urls = names
                .iter()
                .take(most)
                .map(|name| self.listed_url(name, prefix, &resolved));
            response.insert(member.to_owned(), urls.collect::<Value>());
        }
        reply(&response)
    }

    pub(super) async fn get_attributes(&self, request: GetAttributes) -> Reply {
        let name = &*self.queue_at(&request.queue_url)?;
        let pb::GetQueueResponse {
            queue, partitions, ..
        } = self.get(name).await?;
        let settings = queue.and_then(|queue| queue.settings).unwrap_or_default();
        let mut all = Settings::of(name, settings).attributes(self.region);
        let sum = |count: fn(&pb::PartitionInfo) -> u64| {
            partitions.iter().map(count).sum::<u64>().to_string()
        };
        let counts = [
            ("ApproximateNumberOfMessages", sum(|part| part.ready)),
            (
                "ApproximateNumberOfMessagesNotVisible",
                sum(|part| part.in_flight),
            ),
            (
                "ApproximateNumberOfMessagesDelayed",
                sum(|part| part.delayed),
            ),
        ];
        all.extend(counts.map(|(name, count)| (name.to_owned(), count)));
        let names = request.attribute_names.unwrap_or_default();
        let is_known =
            |name: &str| name == "All" || all.contains_key(name) || OPTIONAL.contains(&name);
        if let Some(name) = names.iter().find(|name| !is_known(name)) {
            return Err(attributes::unknown(name));
        }
        all.retain(|name, _| names.iter().any(|asked| asked == name || asked == "All"));
        reply_unless_empty("Attributes", &all)
    }

    pub(super) async fn set_attributes(&self, request: SetAttributes) -> Reply {
        if request.attributes.is_empty() {
            return Err(Error::missing("Attributes"));
        }
        let change = |settings: &mut Settings<'_>| {
            settings.touch(now());
            settings.set_all(&request.attributes)
        };
        self.change(&request.queue_url, change).await
    }

    pub(super) async fn list_tags(&self, request: OfQueue) -> Reply {
        let name = self.queue_at(&request.queue_url)?;
        let (settings, _) = self.settings(&name).await?;
        reply_unless_empty("Tags", &settings.tags())
    }

    pub(super) async fn tag(&self, request: Tag) -> Reply {
        if request.tags.is_empty() {
            return Err(Error::missing("Tags"));
        }
        self.change(&request.queue_url, |settings| settings.tag(&request.tags))
            .await
    }

    pub(super) async fn untag(&self, request: Untag) -> Reply {
        self.change(&request.queue_url, |settings| {
            settings.untag(&request.tag_keys)
        })
        .await
    }

    async fn change(
        &self,
        url: &str,
        change: impl Fn(&mut Settings<'_>) -> Result<(), Error> + Send,
    ) -> Reply {
        let name = &*self.queue_at(url)?;
        for _ in 0..MAX_TRIES {
            let (mut settings, expected_revision) = self.settings(name).await?;
            change(&mut settings)?;
            let request = pb::UpdateQueueRequest {
                name: name.to_owned(),
                settings: Some(settings.into_native()),
                expected_revision,
                manager: String::new(),
            };
            match self.queues.update_queue(self.caller, request).await {
                Ok(_) => return done(),
                Err(fault) if fault.reason == Reason::OtherRevision => {}
                Err(fault) => return Err(refused(fault, name)),
            }
        }
        Err(Kind::ServiceUnavailable.because("Others keep changing the queue: try again."))
    }
}
