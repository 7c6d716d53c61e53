//! Enlarges the recorded state: appends acquisitions to a directory's journal, in the format of its release.

use std::fs;

use anyhow::{Context as _, ensure};
use lockstep_harness::cluster::Cluster;
use lockstep_model::{
    LockName, Mode, Owner, Serial, SessionId, ShardId, Timestamp, Value, codec::Encode as _,
    locks::command::LockSpec, request::Wait, ring::Ring,
};
use lockstep_proto::lock::v1::ListLocksRequest;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::recorded::{SHARDS, session_in};

/// Of the added locks, which are listed after the recorded ones.
pub(super) const PREFIX: &str = "zz/";
/// Its log has the same end on the two nodes that do not lag.
pub(super) const SHARD: u32 = 1;
/// The term, the leader and the index of that end.
const END: (u64, u64, u64) = (1, 2, 115);
const VALUE_BYTES: usize = 4_096;
const LOCKS_PER_ENTRY: usize = 128;

/// The journal's only segment. Its number is in each of its frames.
const SEGMENT: (&str, u64) = ("journal/0000000000000001.log", 1);
const FRAME_HEAD_BYTES: usize = 32;

/// Locks of one shard by name, with values that cannot be compressed.
pub(super) struct LargeState(Vec<(LockName, Value)>);

impl LargeState {
    /// With values of so many MiB in all.
    pub(super) fn new(mib: usize) -> anyhow::Result<Self> {
        let (ring, mut noise) = (Ring::new(SHARDS), StdRng::seed_from_u64(0));
        let mut locks = Vec::new();
        for nth in 0.. {
            if locks.len() * VALUE_BYTES >= mib << 20 {
                break;
            }
            let name = LockName::new(&format!("{PREFIX}{nth:08}"))?;
            if ring.shard_of_lock(&name) == ShardId(SHARD) {
                let mut value = vec![0; VALUE_BYTES];
                noise.fill_bytes(&mut value);
                locks.push((name, Value::new(&value)?));
            }
        }
        Ok(Self(locks))
    }

    /// Adds the entries that take them to the log of a stopped node.
    pub(super) fn append_to(&self, cluster: &Cluster, at: usize) -> anyhow::Result<()> {
        let path = cluster.data_dir(at)?.join(SEGMENT.0);
        let mut journal = fs::read(&path)?;
        let (end, last_group) = end_of(&journal)?;
        journal.truncate(end);
        let session = SessionId(session_in(SHARD)?);
        for (nth, locks) in (1..).zip(self.0.chunks(LOCKS_PER_ENTRY)) {
            // Above the serials that the session has used.
            let batch = batch(session, nth * 1_000, locks);
            journal.extend(frame(last_group + nth, END.2 + nth, &batch)?);
        }
        Ok(fs::write(path, journal)?)
    }

    /// Checks that the cluster has these locks and their values.
    pub(super) async fn check(&self, cluster: &Cluster, at: usize) -> anyhow::Result<()> {
        let mut request = ListLocksRequest {
            prefix: PREFIX.to_owned(),
            page_size: 200,
            ..Default::default()
        };
        let (mut service, mut expected) = (cluster.locks(at)?, self.0.iter());
        loop {
            let page = service.list_locks(request.clone()).await?.into_inner();
            for lock in page.locks {
                let (name, value) = expected.next().context("too many locks")?;
                ensure!(lock.name == name.as_str(), "{name} is lost");
                ensure!(lock.holders[0].value == value.as_bytes(), "{name}");
            }
            if page.next_page_token.is_empty() {
                ensure!(expected.len() == 0, "{} locks are lost", expected.len());
                return Ok(());
            }
            request.page_token = page.next_page_token;
        }
    }
}

/// Where the frames of a segment end, and the number of the last.
fn end_of(journal: &[u8]) -> anyhow::Result<(usize, u64)> {
    let (mut end, mut group) = (0, 0);
    while journal[end + 8..end + 16] == SEGMENT.1.to_be_bytes() {
        group = u64::from_be_bytes(journal[end + 16..end + 24].try_into()?);
        end +=
            FRAME_HEAD_BYTES + u32::from_be_bytes(journal[end + 4..end + 8].try_into()?) as usize;
    }
    Ok((end, group))
}

/// A batch of model format 1 that takes these locks, and leaves the shard's time as it is.
fn batch(session: SessionId, first_serial: u64, locks: &[(LockName, Value)]) -> Vec<u8> {
    const FORMAT: u8 = 1;
    const ACQUIRE: u8 = 9;
    let mut out = vec![FORMAT];
    (Timestamp(0), locks.len()).encode_into(&mut out);
    for (serial, (name, value)) in (first_serial..).map(Serial).zip(locks) {
        let (name, mode, acked_below) = (name.clone(), Mode::Exclusive, serial);
        (ACQUIRE, (session, (serial, acked_below))).encode_into(&mut out);
        (Owner::default(), vec![LockSpec { name, mode }]).encode_into(&mut out);
        (Wait::Try, value).encode_into(&mut out);
    }
    out
}

/// A frame of the journal that puts one entry into the log.
fn frame(group: u64, index: u64, batch: &[u8]) -> anyhow::Result<Vec<u8>> {
    const PUT_INTO_LOG: [u8; 2] = [1, 1];
    /// The version and the kind of the record.
    const ENTRY_WITH_BATCH: [u8; 2] = [1, 2];
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).map(u32::to_be_bytes);
    let checksum = |bytes: &[u8]| crc32fast::hash(bytes).to_be_bytes();
    let key = [&SHARD.to_be_bytes()[..], &index.to_be_bytes()].concat();
    let leader = [END.0, END.1].map(u64::to_be_bytes).concat();
    let mut record = [&ENTRY_WITH_BATCH[..], &leader, batch].concat();
    record.extend(checksum(&[&key[..], &record].concat()));
    let lengths = [length(&key)?, length(&record)?].concat();
    let change = [&PUT_INTO_LOG[..], &lengths, &key, &record].concat();
    let head = [SEGMENT.1, group, group - 1].map(u64::to_be_bytes).concat();
    let checked = [&length(&change)?[..], &head, &change].concat();
    Ok([&checksum(&checked)[..], &checked].concat())
}
