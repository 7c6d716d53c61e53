//! Which queues and namespaces of a backup are restored, and the parts that the cluster needs for them.
//!
//! Invariant: of other queues and namespaces only the definitions leave the client, and no user or role does.

use std::{collections::BTreeSet, mem};

use lockstep_model::{
    backup::{MAX_PIECE_BYTES, Piece, Resource},
    codec::encode_versioned,
};
use lockstep_proto::cluster::v1::{self as pb, backup_part::Part};

use super::{BackupPart, RestoreExpired};

/// The queues and namespaces that [`Client::restore_selected`](crate::Client::restore_selected) restores: at most 100 of
/// each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct RestoreSelection {
    queues: Vec<(String, String)>,
    namespaces: Vec<(String, String)>,
}

/// What [`Client::restore_selected`](crate::Client::restore_selected) has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredSelection {
    /// The messages that were loaded, expired ones among them.
    pub messages: u64,
    /// The same of cached values.
    pub keys: u64,
    /// What ended since the backup.
    pub expired: RestoreExpired,
    /// True if all of it was restored from this backup before, and nothing has changed.
    pub is_repeated: bool,
    /// The restored queues that keep their dead letters, because their dead-letter queue was not chosen and does not exist.
    pub without_dead_letter_queue: Vec<String>,
    /// The follow-ups that were left out, because their source got a new name and their queue was not chosen.
    pub follow_ups_left_out: u64,
}

impl RestoreSelection {
    /// Adds the queue that has `name` in the backup. It gets `new_name`, which may be the same.
    pub fn queue(mut self, name: impl Into<String>, new_name: impl Into<String>) -> Self {
        self.queues.push((name.into(), new_name.into()));
        self
    }

    /// Adds a namespace, as [`Self::queue`] does a queue.
    pub fn namespace(mut self, name: impl Into<String>, new_name: impl Into<String>) -> Self {
        self.namespaces.push((name.into(), new_name.into()));
        self
    }

    pub(crate) fn to_wire(&self) -> pb::RestoreSelection {
        let names = |all: &[(String, String)]| {
            let pairs = all.iter().cloned();
            pairs
                .map(|(name, new_name)| pb::RestoreName { name, new_name })
                .collect()
        };
        pb::RestoreSelection {
            queues: names(&self.queues),
            namespaces: names(&self.namespaces),
        }
    }
}

/// Takes out of a backup the pieces that a selection does not need.
pub(crate) struct PieceFilter {
    selection: RestoreSelection,
    chosen: BTreeSet<Resource>,
    /// Of the piece that is not complete yet.
    chunks: Vec<pb::BackupPieceChunk>,
    /// The bytes of contents that were passed on.
    offset: u64,
}

impl PieceFilter {
    pub(crate) const fn new(selection: RestoreSelection) -> Self {
        Self {
            selection,
            chosen: BTreeSet::new(),
            chunks: Vec::new(),
            offset: 0,
        }
    }

    /// Takes the next part, and returns those that are to be sent now.
    pub(crate) fn take(&mut self, BackupPart(part): BackupPart) -> Vec<pb::BackupPart> {
        let wrap = |part| pb::BackupPart { part: Some(part) };
        match part.part {
            Some(Part::PieceChunk(chunk)) => {
                let chunks = self.take_chunk(chunk).into_iter();
                chunks.map(|chunk| wrap(Part::PieceChunk(chunk))).collect()
            }
            Some(Part::End(end)) => {
                // The cluster refuses an end that counts bytes which it has not got.
                let held: usize = self.chunks.iter().map(|it| it.data.len()).sum();
                let piece_bytes = self.offset + held as u64;
                vec![wrap(Part::End(pb::BackupEnd { piece_bytes, ..end }))]
            }
            part @ (Some(Part::Head(_) | Part::Shard(_) | Part::Chunk(_)) | None) => {
                vec![pb::BackupPart { part }]
            }
        }
    }

    fn take_chunk(&mut self, chunk: pb::BackupPieceChunk) -> Vec<pb::BackupPieceChunk> {
        let ends_piece = chunk.ends_piece;
        self.chunks.push(chunk);
        let held: usize = self.chunks.iter().map(|it| it.data.len()).sum();
        if !ends_piece && held <= MAX_PIECE_BYTES {
            return Vec::new();
        }
        let mut chunks = mem::take(&mut self.chunks);
        let slices: Vec<&[u8]> = chunks.iter().map(|it| it.data.as_slice()).collect();
        let bytes = slices.concat();
        // The cluster says what is wrong with one that cannot be read.
        if Piece::decode_with_bodies(&bytes).is_ok_and(|(piece, _)| !self.is_needed(&piece)) {
            // An empty one shows progress.
            let data = encode_versioned(&Piece::LockRecords(Vec::new()));
            chunks = vec![pb::BackupPieceChunk {
                offset: 0,
                crc: crc32fast::hash(&data),
                data,
                ends_piece: true,
            }];
        }
        for chunk in &mut chunks {
            chunk.offset = self.offset;
            self.offset += chunk.data.len() as u64;
        }
        chunks
    }

    fn is_needed(&mut self, piece: &Piece) -> bool {
        let has = |all: &[(String, String)], name: &str| all.iter().any(|(it, _)| it == name);
        let RestoreSelection { queues, namespaces } = &self.selection;
        if let Piece::Queues(records) = piece {
            let own = records.iter().filter(|it| has(queues, it.name.as_str()));
            self.chosen.extend(own.map(|it| Resource::Queue(it.queue)));
        } else if let Piece::Namespaces(records) = piece {
            let own = records
                .iter()
                .filter(|it| has(namespaces, it.name.as_str()));
            self.chosen
                .extend(own.map(|it| Resource::Namespace(it.namespace)));
        } else {
            return piece.resource().is_some_and(|it| self.chosen.contains(&it));
        }
        true
    }
}
