//! Reads what a cluster holds, while it serves.
//!
//! Invariant: a message that was acknowledged before the reading began, and that nobody has consumed by the time its
//! page is read, is in some piece, even if it is dead-lettered meanwhile; of a key, some value that it had meanwhile.

use std::{cmp::Reverse, collections::HashMap, iter, mem};

use lockstep_proto::{
    cache::v1::{
        self as cache, CreateNamespaceRequest, ExecuteRequest, ListNamespacesRequest, Namespace,
        ScanRequest, cache_service_client::CacheServiceClient, condition, lifetime, operation,
    },
    queue::v1::{
        CreateQueueRequest, GetQueueRequest, ListQueuesRequest, Message, PeekRequest,
        PublishRequest, Queue, QueueSettings, UpdateQueueRequest,
        queue_service_client::QueueServiceClient,
    },
};
use prost::Message as _;

use super::{Content, Piece};
use crate::{
    client::Client,
    error::{Reason, RequestError},
};

/// Things that are asked for at a time: the most that a page may have.
const PAGE: u32 = 1_000;
/// Bytes of messages in a piece, unless one alone has more: with what is around them, they fit into a request.
const MESSAGES_BYTES: usize = 768 << 10;

impl Client {
    /// Reads users and roles, all queues with their messages, and all namespaces of the cache with their values, and gives them to `take`,
    /// piece by piece. They come from different moments. Returns the namespaces that are left out: those with a Redis,
    /// which cannot be scanned. From cluster version 3 on, [`Self::backup_with_contents`] gives an exact copy instead.
    ///
    /// # Errors
    /// If the cluster does not answer, or `take` fails.
    pub async fn read_contents<E: From<RequestError>>(
        &self,
        mut take: impl FnMut(Content) -> Result<(), E>,
    ) -> Result<Vec<String>, E> {
        if let Some(saved) = self.accounts().save().await? {
            take(Content(Piece::Accounts(saved)))?;
        }
        let queues = sources_first(self.queues_held().await?);
        for queue in &queues {
            let settings = QueueSettings {
                dead_letter_queue: String::new(),
                max_length: 0,
                max_bytes: 0,
                max_message_bytes: 0,
                ..queue.settings.clone().unwrap_or_default()
            };
            take(Content(Piece::Queue(CreateQueueRequest {
                name: queue.name.clone(),
                settings: Some(settings),
                manager: String::new(),
            })))?;
        }
        for queue in queues {
            let settings = Content(Piece::Settings(UpdateQueueRequest {
                name: queue.name.clone(),
                settings: queue.settings.clone(),
                ..UpdateQueueRequest::default()
            }));
            self.read_messages(queue, &mut take).await?;
            take(settings)?;
        }
        let mut left_out = Vec::new();
        for Namespace { name, settings, .. } in self.namespaces_held().await? {
            if settings.as_ref().is_some_and(|known| known.redis.is_some()) {
                left_out.push(name);
                continue;
            }
            take(Content(Piece::Namespace(CreateNamespaceRequest {
                name: name.clone(),
                settings,
                manager: String::new(),
            })))?;
            self.read_values(&name, &mut take).await?;
        }
        Ok(left_out)
    }

    /// The name of a queue or namespace that requires encryption, if there is one.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub async fn requiring_encryption(&self) -> Result<Option<String>, RequestError> {
        let mut queues = self.queues_held().await?.into_iter();
        let queue = queues.find(|it| it.settings.as_ref().is_some_and(|it| it.require_encryption));
        let mut namespaces = self.namespaces_held().await?.into_iter();
        let namespace =
            namespaces.find(|it| it.settings.as_ref().is_some_and(|it| it.require_encryption));
        Ok(queue.map(|it| it.name).or(namespace.map(|it| it.name)))
    }

    async fn queues_held(&self) -> Result<Vec<Queue>, RequestError> {
        let mut queues = Vec::new();
        let mut request = ListQueuesRequest {
            page_size: PAGE,
            ..ListQueuesRequest::default()
        };
        loop {
            let listed = self.query(QueueServiceClient::list_queues, request.clone());
            let listed = listed.await?;
            queues.extend(listed.queues);
            if listed.next_page_token.is_empty() {
                return Ok(queues);
            }
            request.page_token = listed.next_page_token;
        }
    }

    /// Reads as many messages as each partition holds at first. Later ones have higher sequences, so none of the first is
    /// missed, and busy producers cannot keep the reading from ending.
    async fn read_messages<E: From<RequestError>>(
        &self,
        queue: Queue,
        take: &mut impl FnMut(Content) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_gone = |error: &RequestError| is(error, &[Reason::QueueNotFound, Reason::QueueGone]);
        let name = queue.name.clone();
        let found = self.query(
            QueueServiceClient::get_queue,
            GetQueueRequest {
                name,
                ..Default::default()
            },
        );
        let partitions = match found.await {
            Ok(found) => found.partitions,
            Err(error) if is_gone(&error) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let mut gathered = Gathered::new(queue.name.clone());
        for held in partitions {
            let mut left = held.ready + held.delayed + held.in_flight + held.dead + held.moving;
            let mut request = PeekRequest {
                queue: queue.name.clone(),
                partition: held.partition,
                ..PeekRequest::default()
            };
            while left > 0 {
                request.limit = u32::try_from(left).map_or(PAGE, |left| left.min(PAGE));
                let seen = self.query(QueueServiceClient::peek, request.clone());
                let seen = match seen.await {
                    Ok(seen) => seen.messages,
                    Err(error) if is_gone(&error) => return Ok(()),
                    Err(error) => return Err(error.into()),
                };
                let Some(last) = seen.last() else { break };
                request.after_sequence = last.sequence;
                left = left.saturating_sub(seen.len() as u64);
                for message in seen.into_iter().filter_map(|seen| seen.message) {
                    if let Some(full) = gathered.add(message) {
                        take(full)?;
                    }
                }
            }
        }
        gathered.rest().map_or(Ok(()), take)
    }

    async fn namespaces_held(&self) -> Result<Vec<Namespace>, RequestError> {
        let mut namespaces = Vec::new();
        let mut request = ListNamespacesRequest {
            page_size: PAGE,
            page_token: String::new(),
            ..Default::default()
        };
        loop {
            let listed = self.query(CacheServiceClient::list_namespaces, request.clone());
            let listed = listed.await?;
            namespaces.extend(listed.namespaces);
            if listed.next_page_token.is_empty() {
                return Ok(namespaces);
            }
            request.page_token = listed.next_page_token;
        }
    }

    async fn read_values<E: From<RequestError>>(
        &self,
        namespace: &str,
        take: &mut impl FnMut(Content) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut request = ScanRequest {
            namespace: namespace.to_owned(),
            page_size: PAGE,
            ..ScanRequest::default()
        };
        loop {
            let found = self.query(CacheServiceClient::scan, request.clone());
            let found = match found.await {
                Ok(found) => found,
                Err(error) if is(&error, &[Reason::NamespaceNotFound, Reason::NamespaceGone]) => {
                    return Ok(());
                }
                Err(error) => return Err(error.into()),
            };
            if !found.entries.is_empty() {
                take(Content(Piece::Values(ExecuteRequest {
                    namespace: namespace.to_owned(),
                    operations: found.entries.into_iter().map(put).collect(),
                })))?;
            }
            if found.next_page_token.is_empty() {
                return Ok(());
            }
            request.page_token = found.next_page_token;
        }
    }
}

/// Puts each dead-letter queue after the queues that feed it. In the other order, a message that moves between the two
/// readings is in neither.
fn sources_first(mut queues: Vec<Queue>) -> Vec<Queue> {
    let targets: HashMap<String, String> = queues
        .iter()
        .filter_map(|queue| {
            let target = &queue.settings.as_ref()?.dead_letter_queue;
            (!target.is_empty()).then(|| (queue.name.clone(), target.clone()))
        })
        .collect();
    queues.sort_by_cached_key(|queue| {
        let chain = iter::successors(Some(&queue.name), |name| targets.get(*name));
        // The cluster refuses cycles, but pages of different moments may show one.
        Reverse(chain.take(targets.len() + 1).count())
    });
    queues
}

/// True if the cluster refused for one of these reasons.
pub(super) fn is(error: &RequestError, reasons: &[Reason]) -> bool {
    matches!(error, RequestError::Refused(refusal) if reasons.contains(&refusal.reason))
}

/// What gives a key its value again, unless it has one.
fn put(entry: cache::KeyValue) -> cache::Operation {
    let lifetime = match entry.ttl_ms {
        0 => lifetime::Lifetime::Forever(true),
        ttl_ms => lifetime::Lifetime::TtlMs(ttl_ms),
    };
    let put = cache::Put {
        value: entry.value,
        lifetime: Some(cache::Lifetime {
            lifetime: Some(lifetime),
        }),
        condition: Some(cache::Condition {
            condition: Some(condition::Condition::Absent(true)),
        }),
    };
    cache::Operation {
        key: entry.key,
        identity: None,
        operation: Some(operation::Operation::Put(put)),
    }
}

/// Messages of one queue, numbered as those of one producer: so each is stored once, however often it is sent.
struct Gathered {
    request: PublishRequest,
    bytes: usize,
    next: u64,
}

impl Gathered {
    fn new(queue: String) -> Self {
        Self {
            request: PublishRequest {
                queue,
                producer_id: rand::random::<u64>().max(1),
                answered_below: 1,
                ..PublishRequest::default()
            },
            bytes: 0,
            next: 1,
        }
    }

    /// Adds a message; gives those before it if there is no room beside them.
    fn add(&mut self, mut message: Message) -> Option<Content> {
        let bytes = message.encoded_len();
        let is_full =
            self.bytes + bytes > MESSAGES_BYTES || self.request.messages.len() >= PAGE as usize;
        let full = if is_full { self.rest() } else { None };
        message.number = self.next;
        self.next += 1;
        self.bytes += bytes;
        self.request.messages.push(message);
        full
    }

    /// Those that were added and not given yet.
    fn rest(&mut self) -> Option<Content> {
        if self.request.messages.is_empty() {
            return None;
        }
        let messages = mem::take(&mut self.request.messages);
        let full = PublishRequest {
            messages,
            ..self.request.clone()
        };
        self.request.answered_below = self.next;
        self.bytes = 0;
        Some(Content(Piece::Messages(full)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_queue_is_read_after_its_sources() {
        let queue = |(name, target): (&str, &str)| Queue {
            name: name.to_owned(),
            settings: Some(QueueSettings {
                dead_letter_queue: target.to_owned(),
                ..QueueSettings::default()
            }),
            ..Queue::default()
        };
        let listed = [("failed", "parked"), ("orders", "failed"), ("parked", "")];
        let read = sources_first(listed.map(queue).into());
        let names: Vec<_> = read.iter().map(|queue| &queue.name).collect();
        assert_eq!(names, ["orders", "failed", "parked"]);
        assert_eq!(
            sources_first([("a", "b"), ("b", "a")].map(queue).into()).len(),
            2
        );
    }

    #[test]
    fn messages_go_together_as_far_as_they_fit_and_each_has_a_number() {
        let message = |bytes: usize| Message {
            data: vec![7; bytes].into(),
            ..Message::default()
        };
        let mut gathered = Gathered::new("orders".to_owned());
        let mut pieces = Vec::new();
        for bytes in [10, MESSAGES_BYTES / 2, MESSAGES_BYTES / 2, 1 << 20, 10] {
            pieces.extend(gathered.add(message(bytes)));
        }
        pieces.extend(gathered.rest());
        assert_eq!(gathered.rest(), None);
        let numbers = pieces.iter().map(|piece| {
            let Piece::Messages(request) = &piece.0 else {
                panic!("{piece:?}");
            };
            let numbers = request.messages.iter().map(|message| message.number);
            (request.answered_below, numbers.collect::<Vec<_>>())
        });
        let expected = [(1, vec![1, 2]), (3, vec![3]), (4, vec![4]), (5, vec![5])];
        assert_eq!(numbers.collect::<Vec<_>>(), expected);
    }
}
