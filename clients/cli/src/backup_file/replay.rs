//! The contents of a backup of format 2: requests of the public interface, which a restore replays.
//!
//! Invariants: a request may be replayed twice: a message that comes again within an hour is stored once. What is there
//! already stays as it is: settings of queues and namespaces, values of keys, and the rules of users and roles. A queue
//! only gains the dead-letter queue and the limits that it lacks.

use std::{
    collections::HashSet,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    panic,
    time::Duration,
};

use lockstep_client::{
    BackupError, CacheError, Client, QueueSettings, Reason, RequestError, ServerError,
};
use lockstep_proto::{
    auth::v1::{
        AddTokenRequest, PutRoleRequest, PutUserRequest, auth_service_client::AuthServiceClient,
    },
    cache::v1::{
        CreateNamespaceRequest, ExecuteRequest, cache_service_client::CacheServiceClient, lifetime,
        operation,
    },
    queue::v1::{
        CreateQueueRequest, PublishRequest, PublishResponse, UpdateQueueRequest,
        publish_result::Result as Told, queue_service_client::QueueServiceClient,
    },
};
use prost::Message as _;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// How long messages are tried: enough for several elections.
const PUBLISH_LIMIT: Duration = Duration::from_secs(60);
/// Between two tries: a fraction of an election.
const PUBLISH_PAUSE: Duration = Duration::from_millis(100);

/// A piece of what a cluster held beside its locks.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Content {
    /// A queue, without its dead-letter queue, which may not be there yet, and without limits, which its messages may
    /// exceed.
    Queue(CreateQueueRequest),
    /// What a queue was created without; follows its messages.
    Settings(UpdateQueueRequest),
    Messages(PublishRequest),
    Namespace(CreateNamespaceRequest),
    Values(ExecuteRequest),
    Accounts(Accounts),
}

/// Roles, users and the hashes of tokens.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Accounts {
    #[prost(message, repeated, tag = "1")]
    roles: Vec<PutRoleRequest>,
    #[prost(message, repeated, tag = "2")]
    users: Vec<PutUserRequest>,
    #[prost(message, repeated, tag = "3")]
    tokens: Vec<AddTokenRequest>,
}

impl Content {
    /// Reads a byte that says its kind, and then protobuf.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        let unreadable = |words: &str| BackupError::Unreadable(words.to_owned());
        let content = match bytes {
            [1, rest @ ..] => CreateQueueRequest::decode(rest).map(Self::Queue),
            [2, rest @ ..] => UpdateQueueRequest::decode(rest).map(Self::Settings),
            [3, rest @ ..] => PublishRequest::decode(rest).map(Self::Messages),
            [4, rest @ ..] => CreateNamespaceRequest::decode(rest).map(Self::Namespace),
            [5, rest @ ..] => ExecuteRequest::decode(rest).map(Self::Values),
            [6, rest @ ..] => Accounts::decode(rest).map(Self::Accounts),
            _ => return Err(unreadable("it is of an unknown kind")),
        };
        content.map_err(|error| unreadable(&error.to_string()))
    }
}

/// Why a piece was not brought back.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    /// The cluster refuses it, or does not answer.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The same of a key.
    #[error(transparent)]
    Cache(#[from] CacheError),
}

/// Brings the pieces of one backup back.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// Hashes of the ids of the present queue's messages so far.
    ids: HashSet<u64>,
}

impl Replay {
    /// Takes the next piece, in the order of the file.
    pub(crate) async fn take(
        &mut self,
        client: &Client,
        mut content: Content,
    ) -> Result<(), ReplayError> {
        self.clear_repeated_ids(&mut content);
        match content {
            Content::Queue(request) => {
                let created = client.unary(QueueServiceClient::create_queue, request);
                unless(created.await, &[Reason::QueueExists, Reason::QueueManaged])?;
            }
            Content::Settings(request) => add_settings(client, request).await?,
            Content::Messages(request) => publish_all(client, request).await?,
            Content::Namespace(mut request) => {
                let settings = request.settings.get_or_insert_default();
                settings.spread = !settings.one_shard;
                let created = client.unary(CacheServiceClient::create_namespace, request);
                let there = [Reason::NamespaceExists, Reason::NamespaceManaged];
                unless(created.await, &there)?;
            }
            Content::Values(request) => put_all(client, request).await?,
            Content::Accounts(saved) => add_accounts(client, saved).await?,
        }
        Ok(())
    }

    /// Takes its id from a message if an earlier one of its queue has the same. Both were stored because the id window
    /// had ended between them, but published together, the later one would be dropped as a duplicate.
    fn clear_repeated_ids(&mut self, content: &mut Content) {
        let Content::Messages(request) = content else {
            // The messages of a queue come together.
            self.ids = HashSet::new();
            return;
        };
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        for message in &mut request.messages {
            if !message.id.is_empty() && !self.ids.insert(hasher.hash_one(&message.id)) {
                message.id.clear();
            }
        }
    }
}

async fn add_settings(client: &Client, request: UpdateQueueRequest) -> Result<(), RequestError> {
    let saved = QueueSettings::from(request.settings.unwrap_or_default());
    let queues = client.queues();
    let changed = queues.change(&request.name, |present| {
        if present.dead_letter_queue.is_none() {
            present
                .dead_letter_queue
                .clone_from(&saved.dead_letter_queue);
        }
        present.max_length = present.max_length.or(saved.max_length);
        present.max_bytes = present.max_bytes.or(saved.max_bytes);
        present.max_message_bytes = present.max_message_bytes.min(saved.max_message_bytes);
    });
    unless(changed.await, &[Reason::QueueManaged])
}

/// Sends messages until all of them are stored.
async fn publish_all(client: &Client, mut request: PublishRequest) -> Result<(), RequestError> {
    // Nodes refuse a message that expires before it is due. Nobody could ever get it.
    let messages = &mut request.messages;
    messages.retain(|message| message.ttl_ms == 0 || message.delay_ms < message.ttl_ms);
    if messages.is_empty() {
        return Ok(());
    }
    let begin = Instant::now();
    loop {
        let told = client.unary(QueueServiceClient::publish, request.clone());
        let refusal = match told.await {
            Ok(told) => first_refusal(told),
            failed @ Err(_) => return unless(failed, &[Reason::DedupForgotten]),
        };
        let Some(error) = refusal else {
            return Ok(());
        };
        if !error.may_pass() || begin.elapsed() > PUBLISH_LIMIT {
            return Err(error.into());
        }
        sleep(PUBLISH_PAUSE).await;
    }
}

/// Why a message was not stored, if one was not. What is forgotten was stored by an earlier try: only then were later
/// ones sent.
fn first_refusal(answer: PublishResponse) -> Option<ServerError> {
    let results = answer.results.into_iter();
    let mut refusals = results.filter_map(|one| match one.result {
        Some(Told::Failure(failure)) => Some(ServerError::from_failure(failure)),
        Some(Told::Stored(_) | Told::Duplicate(_)) | None => None,
    });
    refusals.find(|error| error.reason != Reason::DedupForgotten)
}

async fn put_all(client: &Client, request: ExecuteRequest) -> Result<(), CacheError> {
    let cache = client.cache(request.namespace);
    let mut puts = JoinSet::new();
    for operation in request.operations {
        let Some(operation::Operation::Put(put)) = operation.operation else {
            continue;
        };
        let ttl = match put.lifetime.and_then(|lifetime| lifetime.lifetime) {
            Some(lifetime::Lifetime::TtlMs(ttl)) => Some(Duration::from_millis(ttl)),
            Some(_) | None => None,
        };
        let put = cache.put(&operation.key, put.value).ttl(ttl).if_absent();
        puts.spawn(put.into_future());
    }
    while let Some(written) = puts.join_next().await {
        match written {
            Ok(written) => {
                let _written_or_there = written?;
            }
            Err(failed) => panic::resume_unwind(failed.into_panic()),
        }
    }
    Ok(())
}

async fn add_accounts(client: &Client, saved: Accounts) -> Result<(), RequestError> {
    let accounts = client.accounts();
    let (roles, users) = (accounts.roles().await?, accounts.users().await?);
    for role in saved.roles {
        if roles.iter().all(|(name, _)| *name != role.name) {
            client.unary(AuthServiceClient::put_role, role).await?;
        }
    }
    for user in saved.users {
        if users.iter().all(|present| present.name != user.name) {
            client.unary(AuthServiceClient::put_user, user).await?;
        }
    }
    for token in saved.tokens {
        let added = client.unary(AuthServiceClient::add_token, token).await;
        unless(added, &[Reason::Managed, Reason::NoSuchUser])?;
    }
    Ok(())
}

/// No error if the cluster refused for one of these reasons.
fn unless<T>(done: Result<T, RequestError>, reasons: &[Reason]) -> Result<(), RequestError> {
    match done {
        Err(RequestError::Refused(refusal)) if reasons.contains(&refusal.reason) => Ok(()),
        done => done.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use lockstep_proto::queue::v1::Message;

    use super::*;

    fn messages(ids: &[&str]) -> Content {
        let message = |id: &&str| Message {
            id: (*id).to_owned(),
            ..Message::default()
        };
        Content::Messages(PublishRequest {
            messages: ids.iter().map(message).collect(),
            ..PublishRequest::default()
        })
    }

    #[test]
    fn an_id_is_replayed_once_in_each_queue() {
        let queue = || Content::Queue(CreateQueueRequest::default());
        let mut pieces = [
            messages(&["a", "a"]),
            messages(&["b", "a"]),
            queue(),
            messages(&["a"]),
        ];
        let mut replay = Replay::default();
        for piece in &mut pieces {
            replay.clear_repeated_ids(piece);
        }
        let expected = [
            messages(&["a", ""]),
            messages(&["b", ""]),
            queue(),
            messages(&["a"]),
        ];
        assert_eq!(pieces, expected);
    }

    #[test]
    fn a_piece_of_no_known_kind_or_with_bad_bytes_is_refused() {
        for bytes in [&[][..], &[0], &[7], &[3, 0xff]] {
            assert!(Content::decode(bytes).is_err(), "{bytes:?}");
        }
    }
}
