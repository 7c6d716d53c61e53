//! What a cluster holds beside its locks, as requests of the public interface: the backups of clusters before version
//! 3, whose nodes cannot copy their state.
//!
//! Invariant: a piece is what brings it back, and may be brought back twice: a message that comes again within an
//! hour is stored once, and a key that has a value keeps it.

mod accounts;
mod read;
mod restore;

use std::{
    collections::HashSet,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use lockstep_proto::{
    cache::v1::{CreateNamespaceRequest, ExecuteRequest},
    queue::v1::{CreateQueueRequest, PublishRequest, UpdateQueueRequest},
};
use prost::Message as _;

use crate::{
    cache::CacheError,
    error::{BackupError, RequestError},
};

/// A piece of what a cluster holds; see [`crate::Client::read_contents`].
#[derive(Clone, Debug, PartialEq)]
pub struct Content(Piece);

#[derive(Clone, Debug, PartialEq)]
enum Piece {
    /// A queue, without its dead-letter queue, which may not be there yet, and without limits, which its messages may
    /// exceed.
    Queue(CreateQueueRequest),
    /// What a queue was created without; follows its messages.
    Settings(UpdateQueueRequest),
    Messages(PublishRequest),
    Namespace(CreateNamespaceRequest),
    Values(ExecuteRequest),
    Accounts(accounts::Saved),
}

/// What a piece is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentKind {
    /// A queue, empty.
    Queue,
    /// A setting of a queue, or the users and roles.
    Setting,
    /// So many messages of a queue.
    Messages(u64),
    /// A namespace of the cache, empty.
    Namespace,
    /// So many keys of a namespace, with their values.
    Values(u64),
}

/// The ids of the messages that a restore has passed in the present queue: 8 bytes each.
#[derive(Debug, Default)]
pub struct SeenIds(HashSet<u64>);

impl SeenIds {
    /// Takes its id from a message if an earlier one of its queue has the same. Both were stored because the id window
    /// had ended between them, but published together, the later one would be dropped as a duplicate.
    pub fn clear_repeated(&mut self, content: &mut Content) {
        let Piece::Messages(request) = &mut content.0 else {
            // The messages of a queue come together.
            self.0 = HashSet::new();
            return;
        };
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        for message in &mut request.messages {
            if !message.id.is_empty() && !self.0.insert(hasher.hash_one(&message.id)) {
                message.id.clear();
            }
        }
    }
}

/// Why a piece was not brought back.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ContentError {
    /// The cluster refuses it, or does not answer.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The same of a key.
    #[error(transparent)]
    Cache(#[from] CacheError),
}

/// How the bytes of each kind begin. None changes its meaning.
mod tag {
    pub(super) const QUEUE: u8 = 1;
    pub(super) const SETTINGS: u8 = 2;
    pub(super) const MESSAGES: u8 = 3;
    pub(super) const NAMESPACE: u8 = 4;
    pub(super) const VALUES: u8 = 5;
    pub(super) const ACCOUNTS: u8 = 6;
}

impl Content {
    /// What it is.
    #[must_use]
    pub const fn kind(&self) -> ContentKind {
        match &self.0 {
            Piece::Queue(_) => ContentKind::Queue,
            Piece::Settings(_) | Piece::Accounts(_) => ContentKind::Setting,
            Piece::Messages(request) => ContentKind::Messages(request.messages.len() as u64),
            Piece::Namespace(_) => ContentKind::Namespace,
            Piece::Values(request) => ContentKind::Values(request.operations.len() as u64),
        }
    }

    /// The name of the queue or namespace that it creates, if that requires encryption.
    #[must_use]
    pub fn requiring_encryption(&self) -> Option<&str> {
        match &self.0 {
            Piece::Queue(queue) => queue
                .settings
                .as_ref()?
                .require_encryption
                .then_some(&queue.name),
            Piece::Namespace(namespace) => namespace
                .settings
                .as_ref()?
                .require_encryption
                .then_some(&namespace.name),
            Piece::Settings(_) | Piece::Messages(_) | Piece::Values(_) | Piece::Accounts(_) => None,
        }
    }

    /// The piece as bytes, for a file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (tag, bytes) = match &self.0 {
            Piece::Queue(request) => (tag::QUEUE, request.encode_to_vec()),
            Piece::Settings(request) => (tag::SETTINGS, request.encode_to_vec()),
            Piece::Messages(request) => (tag::MESSAGES, request.encode_to_vec()),
            Piece::Namespace(request) => (tag::NAMESPACE, request.encode_to_vec()),
            Piece::Values(request) => (tag::VALUES, request.encode_to_vec()),
            Piece::Accounts(saved) => (tag::ACCOUNTS, saved.encode_to_vec()),
        };
        let mut out = vec![tag];
        out.extend_from_slice(&bytes);
        out
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are no piece.
    pub fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        let unreadable = |words: &str| BackupError::Unreadable(words.to_owned());
        let (tag, bytes) = bytes
            .split_first()
            .ok_or_else(|| unreadable("it is empty"))?;
        let piece = match *tag {
            tag::QUEUE => CreateQueueRequest::decode(bytes).map(Piece::Queue),
            tag::SETTINGS => UpdateQueueRequest::decode(bytes).map(Piece::Settings),
            tag::MESSAGES => PublishRequest::decode(bytes).map(Piece::Messages),
            tag::NAMESPACE => CreateNamespaceRequest::decode(bytes).map(Piece::Namespace),
            tag::VALUES => ExecuteRequest::decode(bytes).map(Piece::Values),
            tag::ACCOUNTS => accounts::Saved::decode(bytes).map(Piece::Accounts),
            _ => return Err(unreadable("it is of an unknown kind")),
        };
        let piece = piece.map_err(|error| unreadable(&error.to_string()))?;
        Ok(Self(piece))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_read_as_they_were_written() {
        let name = "orders".to_owned();
        let pieces = [
            Piece::Queue(CreateQueueRequest {
                name: name.clone(),
                ..CreateQueueRequest::default()
            }),
            Piece::Settings(UpdateQueueRequest {
                name: name.clone(),
                ..UpdateQueueRequest::default()
            }),
            Piece::Messages(PublishRequest {
                queue: name.clone(),
                producer_id: 7,
                ..PublishRequest::default()
            }),
            Piece::Namespace(CreateNamespaceRequest {
                name: name.clone(),
                ..CreateNamespaceRequest::default()
            }),
            Piece::Values(ExecuteRequest {
                namespace: name,
                ..ExecuteRequest::default()
            }),
        ];
        for piece in pieces.map(Content) {
            assert_eq!(Content::decode(&piece.encode()), Ok(piece));
        }
        for bytes in [&[][..], &[0], &[tag::MESSAGES, 0xff]] {
            assert!(Content::decode(bytes).is_err(), "{bytes:?}");
        }
    }
}
