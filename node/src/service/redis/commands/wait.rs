//! What a blocking command waits for in each of its keys. Waiters for the same thing in a key form a *cohort*.
//!
//! Invariant: a cohort's name and its key tell whether its commands would be answered. So a write costs the same, however
//! many other keys its waiters have.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::cache::{
    collection::stream::{ALL_IDS, StreamId},
    id::Kind,
};

use crate::service::redis::{
    program::codec::put_strings,
    store::{Store, is_key},
};

/// The first byte of a cohort's name. The kind follows.
const ELEMENT: u8 = 0;
/// The group's name follows.
const UNDELIVERED: u8 = 1;
/// The id follows. These sort last, and by their ids.
const ENTRY_AFTER: u8 = 2;

/// The arguments of a blocking command.
pub(crate) struct Wait<'a> {
    pub(super) keys: &'a [Bytes],
    pub(super) awaited: Awaited<'a>,
    /// None if it waits for ever.
    pub(crate) timeout: Option<Duration>,
}

pub(super) enum Awaited<'a> {
    /// Any element of a collection of this kind.
    Element(Kind),
    /// An entry that this group has not had, or the end of the group.
    Undelivered(&'a [u8]),
    /// An entry after the id that each key has here.
    EntriesAfter(&'a [Bytes]),
}

fn entry_after(id: StreamId) -> Vec<u8> {
    [
        &[ENTRY_AFTER][..],
        &id.ms.to_be_bytes(),
        &id.sequence.to_be_bytes(),
    ]
    .concat()
}

impl Wait<'_> {
    /// Its keys that can exist, and the encoded list of their cohorts: one for each, or one for all.
    pub(crate) fn cohorts(&self) -> (Vec<Bytes>, Bytes) {
        let cohorts = match self.awaited {
            Awaited::Element(kind) => vec![vec![ELEMENT, kind as u8]],
            Awaited::Undelivered(group) => vec![[&[UNDELIVERED], group].concat()],
            Awaited::EntriesAfter(ids) => {
                let ids = self.keys.iter().zip(ids).filter(|(key, _)| is_key(key));
                // A reader from `+` waits only if its stream is empty.
                let cohort = |id| entry_after(StreamId::parse(id, 0).unwrap_or(StreamId::MIN));
                ids.map(|(_, id)| cohort(id)).collect()
            }
        };
        let (keys, mut encoded) = (self.keys.iter().filter(|key| is_key(key)), Vec::new());
        put_strings(&cohorts, &mut encoded);
        (keys.cloned().collect(), encoded.into_boxed_slice().into())
    }
}

/// False if the key has nothing for this cohort.
pub(crate) fn is_ready(store: &mut Store<'_>, key: &[u8], cohort: &[u8]) -> bool {
    if let [ELEMENT, kind] = cohort {
        return store.kind(key).is_some_and(|it| it as u8 == *kind);
    }
    let collection = store.collection(key, Kind::Stream).ok();
    let stream = collection.as_ref().map(|it| it.stream());
    let last = stream.and_then(|it| Some(it.entries(ALL_IDS).next_back()?.id));
    match cohort {
        [UNDELIVERED, name @ ..] => {
            let group = stream.and_then(|it| it.group(name));
            group.is_none_or(|group| last > Some(group.last_id))
        }
        _ => last.is_some_and(|last| entry_after(last).as_slice() > cohort),
    }
}

/// True if a key that has nothing for this cohort has nothing for any later one.
pub(crate) fn rules_out_later(cohort: &[u8]) -> bool {
    cohort.first() == Some(&ENTRY_AFTER)
}
