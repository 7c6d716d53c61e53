//! The answers of deleted keys, in a fraction of the memory that their rows take.
//!
//! When memory is tight, the leader has such rows replaced by records, which have a hash in place of the key's name:
//!
//! ```text
//! hash u32 | length u16 | answers
//! ```
//!
//! An answer names its client and serial, so one that another key finds under the same hash answers nothing there.
//!
//! Invariant: [`CacheStore::get`] gives an archived answer for at least as long as its row would have.

use std::{collections::BTreeMap, iter, ops::Bound};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    CacheStore, Due, RowRef, WritePolicy,
    command::MAX_FORGOTTEN,
    footprint::{DUE_BYTES, Footprint},
};
use crate::{
    cache::{
        content::Answers,
        id::{CacheKey, NamespaceId},
    },
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, put_count, sections},
    collections::{
        allocation::{average_block, entry},
        cow_map::CowMap,
    },
    types::id::{Millis, ShardTime},
};

const SECTION: u8 = 92;
/// Buckets of a namespace that are due together. More would make lookups faster, and a small archive larger.
const BUCKETS: u64 = 512;
/// Due times are rounded up to this, so a lookup reads at most five buckets.
const ROUNDING_MS: u64 = 16_384;
/// Memory of a bucket beside its records.
const BUCKET_BYTES: u64 = entry::<BucketId, Bucket>() + DUE_BYTES;
/// Rows that take less memory than this, in bytes, are not worth a search.
const MIN_DELETED_BYTES: u64 = 1 << 20;
/// Neither are those that take less than one part in so many of their namespace's.
const MIN_DELETED_PARTS: u64 = 32;
/// Rows that one call searches: about a millisecond under the shard's lock.
const MAX_SEARCHED: usize = 16_384;
/// Bytes of names at which a call has found enough for one log entry.
const MAX_NAME_BYTES: usize = 256 << 10;

/// See the module.
pub(super) type AnswerArchive = CowMap<BucketId, Bucket>;

/// Ordered so that the buckets of a key are neighbours, the oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BucketId {
    namespace: NamespaceId,
    number: u16,
    until: ShardTime,
}

/// Records, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Bucket(Vec<u8>);

/// The first bucket that a key may be in, and the hash of its records.
fn locate(key: &CacheKey) -> (BucketId, u32) {
    let hash = xxh3_64(key.name());
    let first = BucketId {
        namespace: key.namespace(),
        number: (hash % BUCKETS) as u16,
        until: ShardTime(0),
    };
    (first, (hash >> u32::BITS) as u32)
}

impl Bucket {
    fn push(&mut self, hash: u32, answers: &Answers) {
        let mut bytes: Vec<u8> = Vec::new();
        answers.encode_into(&mut bytes);
        // The answers of a key take at most 5 KiB.
        let length = (bytes.len() as u16).to_le_bytes();
        let record = [&hash.to_le_bytes()[..], &length[..], &bytes[..]].concat();
        // Doubling would leave a quarter of the archive unused.
        if self.0.capacity() - self.0.len() < record.len() {
            self.0.reserve_exact(record.len() + self.0.len() / 8);
        }
        self.0.extend(record);
    }

    /// The hash and the encoded answers of each record.
    fn records(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut rest = self.0.as_slice();
        iter::from_fn(move || {
            let (hash, after) = rest.split_first_chunk::<4>()?;
            let (length, after) = after.split_first_chunk::<2>()?;
            let length = usize::from(u16::from_le_bytes(*length));
            let (answers, after) = after.split_at_checked(length)?;
            rest = after;
            Some((u32::from_le_bytes(*hash), answers))
        })
    }

    fn footprint(&self) -> Footprint {
        let rows = match self.0.len() {
            0 => 0,
            len => BUCKET_BYTES + average_block(len as u64),
        };
        Footprint {
            rows,
            ..Footprint::default()
        }
    }
}

impl RowRef<'_> {
    /// True if it has only answers. The mark of a load needs its version.
    fn can_be_archived(&self) -> bool {
        !self.has_value() && !self.is_loading() && !self.answers().is_empty()
    }
}

impl CacheStore {
    /// False where a deleted key needs its row: with a Redis behind it, to keep an older value from being loaded, and
    /// with [`WritePolicy::BackLocal`], to keep an owner that has lost its lease from writing over the deletion.
    fn may_archive(&self, namespace: NamespaceId) -> bool {
        self.namespaces.get(&namespace).is_some_and(|known| {
            let definition = &known.definition;
            definition.redis.is_none()
                && !matches!(definition.write_policy, WritePolicy::BackLocal(_))
        })
    }

    /// The namespaces in which [`super::CacheCommand::ArchiveAnswers`] would free much memory.
    pub fn worth_archiving(&self) -> impl Iterator<Item = NamespaceId> {
        let all = self.index.footprints.iter();
        all.filter(|(_, it)| it.deleted > MIN_DELETED_BYTES.max(it.rows / MIN_DELETED_PARTS))
            .map(|(namespace, _)| *namespace)
            .filter(move |namespace| self.may_archive(*namespace))
    }

    /// The next keys after one whose answers can be archived, and the key to go on after; none at the namespace's end.
    #[must_use]
    pub fn keys_to_archive(
        &self,
        namespace: NamespaceId,
        after: Option<&CacheKey>,
    ) -> (Vec<CacheKey>, Option<CacheKey>) {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for (seen, row) in (1..).zip(self.rows.after(namespace, after)) {
            if row.can_be_archived() {
                keys.push(row.key(namespace));
                bytes += row.name.len();
            }
            if seen == MAX_SEARCHED || keys.len() == MAX_FORGOTTEN || bytes >= MAX_NAME_BYTES {
                return (keys, Some(row.key(namespace)));
            }
        }
        (keys, None)
    }

    pub(super) fn archive_answers(&mut self, keys: &[CacheKey]) {
        for key in keys {
            self.archive_row(key);
        }
    }

    fn archive_row(&mut self, key: &CacheKey) {
        let namespace = key.namespace();
        let row = self.rows.get(key);
        let Some(row) = row.filter(|it| it.can_be_archived() && self.may_archive(namespace)) else {
            return;
        };
        let (version, answers) = (row.version, row.answers());
        let until = row.remembered().map_or(ShardTime(0), |it| it.until);
        let (mut id, hash) = locate(key);
        id.until = until.plus(Millis(ROUNDING_MS - until.0 % ROUNDING_MS));
        let bucket = self.archive.get_or_default(&id);
        let before = bucket.footprint();
        bucket.push(hash, &answers);
        self.index.resize(namespace, before, bucket.footprint());
        self.index.set_due(id.until, Due::Bucket(id), true);
        self.drop_tombstone(key, version);
    }

    /// The archived answers of a key, followed by those of its row.
    pub(super) fn with_archived(&self, key: &CacheKey, of_row: Answers) -> Answers {
        if self.archive.len() == 0 {
            return of_row;
        }
        let (first, hash) = locate(key);
        let buckets = self.archive.range_from(Bound::Included(&first));
        let buckets = buckets
            .take_while(|(id, _)| (id.namespace, id.number) == (first.namespace, first.number));
        let mut all = Answers::default();
        for (of, bytes) in buckets.flat_map(|(_, bucket)| bucket.records()) {
            if of == hash
                && let Ok(answers) = Answers::decode_from(&mut Reader::new(bytes))
            {
                all.merge(&answers);
            }
        }
        if all.is_empty() {
            return of_row;
        }
        all.merge(&of_row);
        all
    }

    pub(super) fn drop_bucket(&mut self, id: BucketId) {
        let bucket = self.archive.remove(&id).unwrap_or_default();
        self.index
            .resize(id.namespace, bucket.footprint(), Footprint::default());
        self.index.set_due(id.until, Due::Bucket(id), false);
    }

    /// Drops the few thousand buckets that a namespace may have.
    pub(super) fn drop_buckets_of(&mut self, namespace: NamespaceId) {
        let all = self.archive.iter().map(|(id, _)| *id);
        let ids: Vec<_> = all.filter(|id| id.namespace == namespace).collect();
        for id in ids {
            self.drop_bucket(id);
        }
    }

    pub(crate) fn encode_archive(&self, out: &mut dyn Sink) {
        let buckets: BTreeMap<_, _> = self.archive.iter().collect();
        sections::encode(SECTION, &buckets, out);
    }

    pub(crate) fn decode_archive(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let buckets: BTreeMap<BucketId, Bucket> = sections::decode(SECTION, input)?;
        for (id, bucket) in &buckets {
            self.index
                .resize(id.namespace, Footprint::default(), bucket.footprint());
            self.index.set_due(id.until, Due::Bucket(*id), true);
        }
        self.archive = buckets.into();
        Ok(())
    }
}

fields!(BucketId {
    namespace,
    number,
    until
});

impl Encode for Bucket {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_count(out, self.0.len());
        out.extend_from_slice(&self.0);
    }
}

impl Decode for Bucket {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let len = input.count()?;
        let bucket = Self(input.take(len)?.to_vec());
        let mut read = 0;
        for (_, answers) in bucket.records() {
            Answers::decode_from(&mut Reader::new(answers))?;
            read += size_of::<u32>() + size_of::<u16>() + answers.len();
        }
        if len == 0 || read != len {
            let what = "archived answers that are cut short";
            return Err(DecodeError::Inconsistent { what });
        }
        Ok(bucket)
    }
}
