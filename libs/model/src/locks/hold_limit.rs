//! The longest time for which a lock may be held.
//!
//! The model stores limits but does not time them: a shard's time can jump ahead when its leader changes, which would
//! end a hold before its client expects it. Each node times a limit from when it first sees it.
//!
//! Invariants: a limit lives exactly as long as its hold, and its id is never reused. A limited hold is held once,
//! because a re-entrant holder would not know of the limit.

use std::{collections::BTreeMap, ops::Bound};

use super::{
    Locks,
    command::{HoldRef, LimitId, MAX_HOLD_RANGE},
    reply::{Kernel, LockRefusal, Refusal, Reply},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, sections},
    collections::{allocation::map, cow_map::CowMap},
    session::kernel::LAST_COUNT,
    types::id::{FencingToken, LockName, Millis},
};

/// The tag of the limits in a snapshot.
const SECTION: u8 = 60;

#[derive(Clone, Debug, PartialEq, Eq)]
struct HoldLimit {
    name: LockName,
    token: FencingToken,
    max_hold: Millis,
}

fields!(HoldLimit {
    name,
    token,
    max_hold
});

/// The limits of a shard's holds.
#[derive(Clone, Debug)]
pub struct HoldLimits {
    last: LimitId,
    by_id: CowMap<LimitId, HoldLimit>,
    /// Derived from `by_id`. Tokens are unique in a shard.
    by_token: BTreeMap<FencingToken, LimitId>,
}

impl HoldLimits {
    pub(super) const fn new() -> Self {
        Self {
            last: LimitId(0),
            by_id: CowMap::new(),
            by_token: BTreeMap::new(),
        }
    }

    /// The limits that were set after this one, in order.
    pub fn after(&self, id: LimitId) -> impl Iterator<Item = (LimitId, Millis)> + '_ {
        let later = self.by_id.range_from(Bound::Excluded(&id));
        later.map(|(id, limit)| (*id, limit.max_hold))
    }

    /// True until the limit's hold ends.
    #[must_use]
    pub fn contains(&self, id: LimitId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// The number of limited holds.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// About how many bytes of memory they take. Each shares the name of its lock.
    pub(super) fn memory(&self) -> u64 {
        map::<LimitId, HoldLimit>(self.count()) + map::<FencingToken, LimitId>(self.count())
    }

    pub(super) fn is_limited(&self, token: FencingToken) -> bool {
        self.by_token.contains_key(&token)
    }

    pub(super) fn remove(&mut self, token: FencingToken) {
        if let Some(id) = self.by_token.remove(&token) {
            self.by_id.remove(&id);
        }
    }

    /// Follows an upgraded hold to its new token.
    pub(super) fn transfer(&mut self, old: FencingToken, new: FencingToken) {
        if let Some(id) = self.by_token.remove(&old)
            && let Some(limit) = self.by_id.get_mut(&id)
        {
            limit.token = new;
            self.by_token.insert(new, id);
        }
    }

    /// See [`CowMap::merge`].
    pub(super) fn merge(&mut self) {
        self.by_id.merge();
    }

    pub(super) fn point(&mut self) -> Self {
        Self {
            last: self.last,
            by_id: self.by_id.freeze(),
            by_token: BTreeMap::new(),
        }
    }
}

impl Locks {
    pub(crate) const fn hold_limits(&self) -> &HoldLimits {
        &self.limits
    }

    pub(super) fn limit_hold(&mut self, hold: HoldRef, max_hold: Millis) -> Result<Reply, Refusal> {
        let HoldRef {
            session,
            name,
            token,
        } = hold;
        let (hold, _) = self.granted_hold(session, &name, token)?;
        if hold.count() > 1 {
            let name = name.to_string();
            return Err(LockRefusal::LimitedReentry { name }.into());
        }
        let name = self.shared_name(&name);
        let limits = &mut self.limits;
        if !limits.is_limited(token) {
            limits.last = LimitId(limits.last.0.saturating_add(1));
            limits.by_token.insert(token, limits.last);
            limits.by_id.insert(
                limits.last,
                HoldLimit {
                    name,
                    token,
                    max_hold,
                },
            );
        }
        Ok(Reply::Done)
    }

    pub(super) fn expire_hold(&mut self, kernel: &mut Kernel, id: LimitId) -> Reply {
        if let Some(HoldLimit { name, token, .. }) = self.limits.by_id.get(&id).cloned()
            && let Some(lock) = self.table.get_mut(&name)
            && let Some(hold) = lock.held.get_mut(token)
        {
            hold.granted = 0;
            self.lost(kernel, &name, token);
        }
        Reply::Done
    }

    pub(crate) fn encode_limits(&self, out: &mut dyn Sink) {
        let limits = self.limits.by_id.iter();
        let limits: BTreeMap<_, _> = limits.map(|(id, limit)| (*id, limit.clone())).collect();
        sections::encode(SECTION, &(self.limits.last, limits), out);
    }

    pub(crate) fn decode_limits(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let (last, limits): (LimitId, BTreeMap<LimitId, HoldLimit>) =
            sections::decode(SECTION, input)?;
        check_bounds("last hold limit", last.0, 0, LAST_COUNT)?;
        for (
            id,
            HoldLimit {
                name,
                token,
                max_hold,
            },
        ) in &limits
        {
            check_bounds("number of a hold limit", id.0, 1, last.0)?;
            check_bounds("hold limit", max_hold.0, 0, MAX_HOLD_RANGE.end().0)?;
            let hold = self.table.get(name).and_then(|lock| lock.held.get(*token));
            let is_held_once = hold.is_some_and(|hold| (hold.granted, hold.pending) == (1, 0));
            if !is_held_once || self.limits.by_token.insert(*token, *id).is_some() {
                return Err(DecodeError::Inconsistent {
                    what: "a limit without a hold of its own",
                });
            }
        }
        self.limits.last = last;
        self.limits.by_id = limits.into();
        Ok(())
    }
}
