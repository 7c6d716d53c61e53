//! `XCLAIM` and `XAUTOCLAIM`: a consumer takes over entries that another has not acknowledged.
//!
//! Invariant: a pending entry that was deleted or trimmed is dropped instead of claimed.

use bytes::Bytes;
use lockstep_model::cache::collection::stream::{Pending, StreamEdit, StreamEntry, StreamId};

use super::{
    Yield, edit, entry_reply, find_group, groups::idle, id_reply, load, now, parse_id, parse_start,
    see_consumer,
};
use crate::service::redis::{
    commands::{elements::ReplyBuilder, split, word},
    number,
    reply::{Error, Outcome, Reply, quote},
    store::Store,
};

/// How many entries `XAUTOCLAIM` claims without `COUNT`.
const DEFAULT_COUNT: usize = 100;
/// It looks at so many pending entries for each that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;
/// The greatest `COUNT` that Redis takes.
const MAX_COUNT: i64 = i64::MAX / 16;

/// The state of one command.
struct Claimant<'a> {
    key: &'a [u8],
    group: &'a [u8],
    consumer: &'a [u8],
    min_idle: u64,
    /// The time of delivery that claimed entries get.
    time: u64,
    /// Their number of deliveries, if the client sets it.
    deliveries: Option<u64>,
    only_ids: bool,
    claimed: ReplyBuilder,
}

impl<'a> Claimant<'a> {
    fn new(store: &Store<'_>, args: &'a [Bytes; 4], command: &str) -> Result<Self, Error> {
        let [key, group, consumer, min_idle] = args;
        let invalid = || Error::new(format_args!("Invalid min-idle-time argument for {command}"));
        let min_idle = number::integer(min_idle).ok_or_else(invalid)?;
        Ok(Self {
            key,
            group,
            consumer,
            min_idle: u64::try_from(min_idle).unwrap_or(0),
            time: now(store),
            deliveries: None,
            only_ids: false,
            claimed: ReplyBuilder::default(),
        })
    }

    /// Reads the options of `XCLAIM`. Returns whether it has `FORCE`, and its `LASTID`.
    fn parse_options(&mut self, mut args: &[Bytes], now: i64) -> Result<(bool, StreamId), Error> {
        let (mut is_forced, mut last_id, mut time) = (false, StreamId::MIN, now);
        while let Some(option) = args.split_off_first() {
            let name = word(option);
            let integer = |text: &Bytes| {
                number::integer(text).ok_or_else(|| {
                    let name = name.to_uppercase();
                    Error::new(format_args!("Invalid {name} option argument for XCLAIM"))
                })
            };
            let takes_value = !matches!(name.as_str(), "force" | "justid");
            let value = takes_value.then(|| args.split_off_first()).flatten();
            match (name.as_str(), value) {
                ("force", _) => is_forced = true,
                ("justid", _) => self.only_ids = true,
                ("idle", Some(value)) => time = now.saturating_sub(integer(value)?),
                ("time", Some(value)) => time = integer(value)?,
                ("retrycount", Some(value)) => self.deliveries = integer(value)?.try_into().ok(),
                ("lastid", Some(value)) => last_id = parse_id(value, 0)?,
                _ => {
                    let option = quote(option);
                    return Err(Error::new(format_args!(
                        "Unrecognized XCLAIM option '{option}'"
                    )));
                }
            }
        }
        // The client's clock may be ahead.
        if (0..=now).contains(&time) {
            self.time = time.unsigned_abs();
        }
        Ok((is_forced, last_id))
    }

    /// True unless the entry has been idle too briefly. One that is not pending counts as delivered once.
    fn claim(
        &mut self,
        store: &mut Store<'_>,
        entry: StreamEntry<'_>,
        pending: Option<Pending>,
    ) -> Result<bool, Error> {
        if pending.is_some_and(|it| idle(it, now(store)) < self.min_idle) {
            return Ok(false);
        }
        if self.claimed.items.is_empty() {
            see_consumer(store, self.key, self.group, self.consumer, Yield::Pending)?;
        }
        let (reply, added) = match self.only_ids {
            true => (id_reply(entry.id), 0),
            false => (entry_reply(entry), 1),
        };
        self.claimed.push(store, reply)?;
        let counted = pending.map_or(1, |it| it.deliveries).saturating_add(added);
        let change = StreamEdit::Claim {
            group: self.group,
            consumer: self.consumer,
            id: entry.id,
            time: self.time,
            deliveries: self.deliveries.unwrap_or(counted),
        };
        store.record_delivery(self.key, change)?;
        Ok(true)
    }

    /// The claimed entries. The consumer was seen even if there are none.
    fn finish(self, store: &mut Store<'_>) -> Outcome {
        if self.claimed.items.is_empty() {
            see_consumer(store, self.key, self.group, self.consumer, Yield::Nothing)?;
        }
        Ok(Reply::Array(self.claimed.items))
    }

    fn drop_pending(&self, store: &mut Store<'_>, id: StreamId) -> Result<(), Error> {
        let group = self.group;
        edit(store, self.key, StreamEdit::Acknowledge { group, id }).map(drop)
    }
}

pub(super) fn xclaim(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (head, rest) = split::<4>(args)?;
    let [key, name, ..] = head;
    let collection = load(store, key)?;
    let group = find_group(&collection, key, name)?;
    let mut claimant = Claimant::new(store, head, "XCLAIM")?;
    let ids = rest.iter().map_while(|text| parse_id(text, 0).ok());
    let ids: Vec<StreamId> = ids.collect();
    let options = rest.get(ids.len()..).unwrap_or_default();
    let (is_forced, last_id) = claimant.parse_options(options, store.unix_ms())?;
    if last_id > group.last_id {
        let advance = StreamEdit::SetGroup {
            group: name,
            last_id,
            entries_read: group.entries_read,
        };
        store.record_delivery(key, advance)?;
    }
    for id in ids {
        store.visit_bytes(name.len())?;
        // An id may come twice, and then sees its first claim.
        let pending = find_group(&load(store, key)?, key, name)?.pending_entry(id);
        match collection.stream().entry(id) {
            Some(entry) if pending.is_some() || is_forced => {
                claimant.claim(store, entry, pending)?;
            }
            Some(_) => {}
            None => claimant.drop_pending(store, id)?,
        }
    }
    claimant.finish(store)
}

pub(super) fn xautoclaim(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (head, rest) = split::<4>(args)?;
    let ([start], mut options) = split(rest)?;
    let mut claimant = Claimant::new(store, head, "XAUTOCLAIM")?;
    let (start, mut count) = (parse_start(start)?, DEFAULT_COUNT);
    while let Some(option) = options.split_off_first() {
        match (word(option).as_str(), options) {
            ("count", [value, others @ ..]) => {
                let value = number::integer(value).filter(|it| (1..=MAX_COUNT).contains(it));
                let value = value.ok_or(Error::fixed("ERR COUNT must be > 0"))?;
                (count, options) = (number::magnitude(value), others);
            }
            ("justid", _) => claimant.only_ids = true,
            _ => return Err(Error::SYNTAX),
        }
    }
    let collection = load(store, claimant.key)?;
    let group = find_group(&collection, claimant.key, claimant.group)?;
    let (mut attempts, mut gone) = (
        count.saturating_mul(ATTEMPTS_PER_CLAIM),
        ReplyBuilder::default(),
    );
    let mut candidates = group.pending(start..=StreamId::MAX);
    while attempts > 0
        && count > 0
        && let Some(pending) = candidates.next()
    {
        store.visit(1)?;
        attempts -= 1;
        if let Some(entry) = collection.stream().entry(pending.id) {
            count -= usize::from(claimant.claim(store, entry, Some(pending))?);
        } else {
            gone.push(store, id_reply(pending.id))?;
            claimant.drop_pending(store, pending.id)?;
            count -= 1;
        }
    }
    let next = candidates.next().map_or(StreamId::MIN, |it| it.id);
    Ok(Reply::Array(vec![
        id_reply(next),
        claimant.finish(store)?,
        Reply::Array(gone.items),
    ]))
}
