//! The parts of a backup, in the order in which they are written and read.
//!
//! Invariant: callers get a head, every shard in full, the contents if the head announces them, and the end.
//! Anything missing, damaged or out of order is an error, never a shorter backup. No wait for a part is unbounded.

mod selection;
mod verify;

use std::{error::Error as _, time::Duration};

use lockstep_proto::cluster::v1::{self as pb, backup_part::Part};
use prost::Message as _;
use tokio::time::timeout;
use tonic::{Status, Streaming};

pub(crate) use self::selection::PieceFilter;
pub use self::{
    selection::{RestoreSelection, RestoredSelection},
    verify::{BackupEntry, BackupSummary, BackupVerifier},
};
use crate::error::{BackupError, RequestError, ServerError};

/// How long the cluster may take to send the next part: enough for an election, and for encoding a
/// shard of some gigabytes.
const PART_LIMIT: Duration = Duration::from_secs(60);

/// A piece of a backup.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupPart(pub(crate) pb::BackupPart);

/// What a piece is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupPartKind {
    /// The first.
    Head {
        /// The cluster: 32 hexadecimal digits.
        cluster_id: String,
        /// Its data shards.
        shards: u32,
    },
    /// Begins a shard.
    Shard {
        /// Which, from 1.
        shard: u32,
        /// The backup contains at least everything up to this index of its log; 0 if it does not say.
        index: u64,
        /// Bytes of its state.
        bytes: u64,
    },
    /// Some bytes of a shard's state, or of the contents.
    Chunk {
        /// The number of bytes.
        bytes: u64,
    },
    /// The last.
    End,
}

/// What a restore has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The number of restored shards.
    pub shards: u32,
    /// Every new token is greater than this.
    pub tokens_above: u64,
}

/// How a restore stands once the cluster has all parts; see [`crate::Client::restore_parts`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreProgress {
    /// What it has done.
    pub restored: Restored,
    /// False for a backup of format 1 or 2, whose contents are still to be replayed.
    pub is_complete: bool,
    /// True if the cluster had this backup already, and nothing has changed.
    pub is_repeated: bool,
    /// What ended since the backup. None for a backup without contents.
    pub expired: Option<RestoreExpired>,
    pub(crate) backup_id: Option<u64>,
}

/// What ended between a backup and its restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreExpired {
    /// Messages that were dropped, because their TTL or retention is over.
    pub messages: u64,
    /// Cached values that were dropped, because their TTL is over.
    pub keys: u64,
    /// Delayed messages that are ready now.
    pub delays: u64,
}

impl RestoreExpired {
    pub(crate) const fn from_wire(wire: pb::RestoreExpired) -> Self {
        Self {
            messages: wire.messages,
            keys: wire.keys,
            delays: wire.delays,
        }
    }
}

/// What the parts of a backup hold beside tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupContents {
    /// The number of queues.
    pub queues: u64,
    /// Their messages; 0 until the end has come.
    pub messages: u64,
    /// The number of namespaces.
    pub namespaces: u64,
    /// Their values; 0 until the end has come.
    pub keys: u64,
    /// The number of namespaces whose Redis password or client key is in the backup.
    pub redis_credentials: u64,
    /// True if they are a consistent cut of all shards. Only a stored backup can say false.
    pub is_consistent: bool,
}

impl BackupPart {
    /// The part as bytes, for a file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.0.encode_to_vec()
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are no part.
    pub fn decode(bytes: &[u8]) -> Result<Self, BackupError> {
        let unreadable = |words: String| BackupError::Unreadable(words);
        let part = pb::BackupPart::decode(bytes).map_err(|error| unreadable(error.to_string()))?;
        match part.part {
            Some(_) => Ok(Self(part)),
            None => Err(unreadable("it is of an unknown kind".to_owned())),
        }
    }

    /// What it is. A part without a kind counts as an end, which is always out of order there.
    #[must_use]
    pub fn kind(&self) -> BackupPartKind {
        match &self.0.part {
            Some(Part::Head(head)) => BackupPartKind::Head {
                cluster_id: head.cluster_id.clone(),
                shards: head.shards,
            },
            Some(Part::Shard(shard)) => BackupPartKind::Shard {
                shard: shard.shard,
                index: shard.index,
                bytes: shard.total_bytes,
            },
            Some(Part::Chunk(chunk)) => BackupPartKind::Chunk {
                bytes: chunk.data.len() as u64,
            },
            Some(Part::PieceChunk(chunk)) => BackupPartKind::Chunk {
                bytes: chunk.data.len() as u64,
            },
            Some(Part::End(_)) | None => BackupPartKind::End,
        }
    }
}

/// Checks parts in their order.
#[derive(Debug, Default)]
pub struct BackupOrder {
    /// Known from the head.
    shards: Option<u32>,
    shard: u32,
    /// Bytes of the current shard that have arrived, and its total.
    got: u64,
    total: u64,
    contents: Option<BackupContents>,
    /// Bytes of the contents that have arrived.
    piece_bytes: u64,
    ended: bool,
}

impl BackupOrder {
    /// Takes the next part.
    ///
    /// # Errors
    /// If it is damaged or out of order.
    pub fn take(&mut self, part: &BackupPart) -> Result<(), BackupError> {
        let expected = self.expected();
        let out_of_order = || BackupError::OutOfOrder {
            expected: expected.clone(),
        };
        let between = self.got == self.total && !self.ended;
        match (&part.0.part, self.shards) {
            (Some(Part::Head(head)), None) if head.shards > 0 => {
                self.shards = Some(head.shards);
                self.contents = head.contents.map(|contents| BackupContents {
                    queues: contents.queues,
                    namespaces: contents.namespaces,
                    redis_credentials: contents.redis_credentials,
                    is_consistent: contents.consistent,
                    ..BackupContents::default()
                });
            }
            (Some(Part::Shard(next)), Some(shards))
                if between && self.shard < shards && next.shard == self.shard + 1 =>
            {
                (self.shard, self.got, self.total) = (next.shard, 0, next.total_bytes);
            }
            (Some(Part::Chunk(chunk)), Some(_)) if !between && chunk.offset == self.got => {
                let after = self.got.saturating_add(chunk.data.len() as u64);
                let whole = crc32fast::hash(&chunk.data) == chunk.crc;
                if !whole || chunk.data.is_empty() || after > self.total {
                    return Err(BackupError::Damaged {
                        shard: self.shard,
                        offset: chunk.offset,
                    });
                }
                self.got = after;
            }
            (Some(Part::PieceChunk(chunk)), Some(shards))
                if between
                    && self.shard == shards
                    && self.contents.is_some()
                    && chunk.offset == self.piece_bytes =>
            {
                if crc32fast::hash(&chunk.data) != chunk.crc || chunk.data.is_empty() {
                    let words = format!("the contents are damaged from byte {}", chunk.offset);
                    return Err(BackupError::Unreadable(words));
                }
                self.piece_bytes += chunk.data.len() as u64;
            }
            (Some(Part::End(end)), Some(shards))
                if between
                    && (self.shard, end.shards) == (shards, shards)
                    && end.piece_bytes == self.piece_bytes =>
            {
                if let Some(contents) = &mut self.contents {
                    (contents.messages, contents.keys) = (end.messages, end.keys);
                }
                self.ended = true;
            }
            _ => return Err(out_of_order()),
        }
        Ok(())
    }

    /// What the parts hold beside tokens; none before the head, and if they hold nothing else.
    #[must_use]
    pub const fn contents(&self) -> Option<BackupContents> {
        self.contents
    }

    /// Checks that no part is missing.
    ///
    /// # Errors
    /// If the end is missing.
    pub fn finish(&self) -> Result<(), BackupError> {
        if self.ended {
            return Ok(());
        }
        Err(BackupError::OutOfOrder {
            expected: self.expected(),
        })
    }

    fn expected(&self) -> String {
        match self.shards {
            None => "its head".to_owned(),
            Some(_) if self.got < self.total => {
                format!("byte {} of shard {}", self.got, self.shard)
            }
            Some(shards) if self.shard < shards => format!("shard {}", self.shard + 1),
            Some(_) if self.ended => "nothing".to_owned(),
            Some(_) if self.contents.is_some() => {
                format!("byte {} of its contents, or its end", self.piece_bytes)
            }
            Some(_) => "its end".to_owned(),
        }
    }
}

/// A backup on its way from the cluster.
#[derive(Debug)]
pub struct Backup {
    parts: Streaming<pb::BackupResponse>,
    order: BackupOrder,
}

impl Backup {
    pub(crate) fn new(parts: Streaming<pb::BackupResponse>) -> Self {
        Self {
            parts,
            order: BackupOrder::default(),
        }
    }

    /// See [`BackupOrder::contents`].
    #[must_use]
    pub const fn contents(&self) -> Option<BackupContents> {
        self.order.contents()
    }

    /// The next part, verified; `None` after the end.
    ///
    /// # Errors
    /// If the cluster makes no progress for a minute, or what it sends is incomplete.
    pub async fn next(&mut self) -> Result<Option<BackupPart>, RequestError> {
        let next = timeout(PART_LIMIT, self.parts.message()).await;
        let next = next.map_err(|_| RequestError::Unreachable {
            after: PART_LIMIT,
            last: format!("{} did not come", self.order.expected()),
        })?;
        let next = next.map_err(|status| stream_error(&status))?;
        let Some(response) = next else {
            self.order.finish()?;
            return Ok(None);
        };
        let part = BackupPart(response.part.unwrap_or_default());
        self.order.take(&part)?;
        if self.order.contents().is_none() {
            let words = "it lacks the queues and the cache, because the cluster runs an earlier release: take the backup \
                         with the lockstepctl of that release";
            return Err(BackupError::Unreadable(words.to_owned()).into());
        }
        Ok(Some(part))
    }
}

/// The error that ended a backup. A node explains its own errors, but the transport's name neither cause nor remedy.
fn stream_error(status: &Status) -> ServerError {
    let mut error = ServerError::from_status(status);
    if status.source().is_some() {
        error.message = format!(
            "the connection broke during the backup, so take it again; the node may have stopped, or this program was paused: {}",
            error.message
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts() -> Vec<Part> {
        let chunk = |offset, data: &[u8]| {
            Part::Chunk(pb::BackupChunk {
                offset,
                data: data.to_vec(),
                crc: crc32fast::hash(data),
            })
        };
        let piece = |offset, data: &[u8]| {
            Part::PieceChunk(pb::BackupPieceChunk {
                offset,
                data: data.to_vec(),
                crc: crc32fast::hash(data),
                ends_piece: true,
            })
        };
        let shard = |shard, total_bytes| {
            Part::Shard(pb::BackupShard {
                shard,
                total_bytes,
                ..pb::BackupShard::default()
            })
        };
        let head = pb::BackupHead {
            shards: 2,
            contents: Some(pb::BackupContents::default()),
            ..pb::BackupHead::default()
        };
        vec![
            Part::Head(head),
            shard(1, 5),
            chunk(0, b"abc"),
            chunk(3, b"de"),
            shard(2, 0),
            piece(0, b"fg"),
            piece(2, b"h"),
            Part::End(pb::BackupEnd {
                shards: 2,
                piece_bytes: 3,
                ..pb::BackupEnd::default()
            }),
        ]
    }

    fn check(parts: &[Part]) -> Result<(), BackupError> {
        let mut order = BackupOrder::default();
        for part in parts {
            let part = Some(part.clone());
            order.take(&BackupPart(pb::BackupPart { part }))?;
        }
        order.finish()
    }

    #[test]
    fn only_whole_backups_in_order_are_taken() {
        assert_eq!(check(&parts()), Ok(()));
        for at in 0..parts().len() {
            let mut missing = parts();
            missing.remove(at);
            assert!(check(&missing).is_err(), "without part {at}");
            let mut twice = parts();
            twice.insert(at, parts()[at].clone());
            assert!(check(&twice).is_err(), "part {at} twice");
            assert!(check(&parts()[..at]).is_err(), "cut at {at}");
        }
        let mut damaged = parts();
        if let Part::Chunk(chunk) = &mut damaged[3] {
            chunk.data[0] ^= 1;
        }
        let damage = BackupError::Damaged {
            shard: 1,
            offset: 3,
        };
        assert_eq!(check(&damaged), Err(damage));
    }
}
