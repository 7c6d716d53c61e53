//! Reads one body of a log entry from the journal, without the rest of the entry.
//!
//! Invariant: the body's own checksum is right, and with encryption every byte that was read is authenticated. Nothing
//! is reported from here: whoever gets no body reads the whole entry, which finds and names the damage.

use std::{ops::Range, os::unix::fs::FileExt as _};

use lockstep_model::{ShardId, body::BodyRef};

use crate::{
    raft::batch_bytes::BatchBytes,
    storage::{
        database::{
            cipher::{MIN_PAGED_BYTES, PAGED_HEAD_BYTES, PAGED_MARK_BYTES},
            family::Family,
            records::Records,
        },
        log::{
            log_entry::{self, CONTENT_AT},
            place_record,
        },
    },
};

/// An entry of up to this size is read at once: a page costs no more than a part of it, and finding a body takes several.
const WHOLE_BYTES: u32 = 4 << 10;

/// None if the entry is in a table, is sealed whole, or anything is wrong. The entry must be applied. Blocks.
pub(super) fn read(records: &Records, shard: ShardId, body: &BodyRef) -> Option<Vec<u8>> {
    let key = log_entry::key(shard, body.index.0);
    let pinned = records.segments.pin();
    let place = records.engine.get(Family::Place, &key).ok()??;
    let place = place_record::decode(&key, &place).ok()?;
    let is_sealed = records.cipher.key_id().is_some();
    if is_sealed && (place.length as usize) < MIN_PAGED_BYTES {
        return None;
    }
    if place.length <= WHOLE_BYTES {
        let record = pinned.read(place).ok()?;
        let content = record.get(CONTENT_AT..)?;
        return BatchBytes::read_body(|range| content.get(range).map(<[u8]>::to_vec), body);
    }
    let file = pinned.open(place).ok()?;
    let stored = |range: Range<usize>| {
        if range.end > place.length as usize {
            return None;
        }
        let mut bytes = vec![0; range.len()];
        let read = file.read_exact_at(&mut bytes, place.offset + range.start as u64);
        read.ok().map(|()| bytes)
    };
    let shifted = |range: Range<usize>, by: usize| range.start + by..range.end + by;
    if !is_sealed {
        return BatchBytes::read_body(|range| stored(shifted(range, CONTENT_AT)), body);
    }
    let pages = records.cipher.pages(&key, &stored(0..PAGED_HEAD_BYTES)?)?;
    let opened = |range| {
        let plain = shifted(range, CONTENT_AT);
        let sealed = stored(shifted(pages.sealed_range(&plain), PAGED_MARK_BYTES))?;
        pages.open(plain, sealed).ok()
    };
    BatchBytes::read_body(opened, body)
}
