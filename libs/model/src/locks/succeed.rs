//! Continues after another cluster: from its backup, or from what is left of it.
//!
//! A shard's state is leased: sessions, and holds that end with them. Nobody can say which of them
//! a lost cluster granted, extended or ended after the last known moment. So none is taken over: a
//! client that comes back learns that its session is over, instead of believing in a lock that the
//! new cluster has never heard of. Tokens and records are not leased.
//!
//! Invariant: every later token is greater than all that the earlier cluster granted, including up
//! to [`TOKEN_GAP`] of them after its last known moment.

use super::{LAST_START, Locks};
use crate::{
    collections::cow_map::CowMap,
    locks::reply::{Kernel, LockRefusal, Refusal, Reply},
    types::id::FencingToken,
};

/// How far tokens jump ahead, to cover those granted after the last known state: 127 days at
/// 100,000 grants a second in one shard.
pub const TOKEN_GAP: u64 = 1 << 40;

impl Locks {
    /// The greatest token ever granted.
    pub(crate) const fn last_token(&self) -> FencingToken {
        self.last_token
    }

    /// The token above which a succeeding cluster has to start; `None` if none are left.
    pub(crate) fn tokens_of_successor(&self) -> Option<FencingToken> {
        let above = self.last_token.0.checked_add(TOKEN_GAP)?;
        (above <= LAST_START).then_some(FencingToken(above))
    }

    /// The locks of the succeeding shard: none are held.
    pub(crate) fn successor(&self, above: FencingToken) -> Self {
        let mut successor = Self {
            last_token: above.max(self.last_token),
            records: self.records.clone(),
            ..Self::new()
        };
        successor.recount_memory();
        successor
    }

    /// Jumps over the tokens and revisions that were given after this state.
    pub(crate) fn skip_ahead(&mut self, gap: u64) {
        self.last_token.0 = self.last_token.0.saturating_add(gap);
        self.revision.0 = self.revision.0.saturating_add(gap);
    }

    /// Whether the shard may start above this token: because it already does, or is unused.
    fn may_begin_above(&self, kernel: &Kernel, token: FencingToken) -> bool {
        let unused = self.last_token == FencingToken(0) && kernel.is_unused();
        self.last_token >= token || unused
    }

    /// Repeating it changes nothing.
    pub(crate) fn raise_tokens(&mut self, kernel: &Kernel, above: FencingToken) -> Reply {
        if !self.may_begin_above(kernel, above) {
            let shard = kernel.id();
            return Reply::Refused(Refusal::Lock(LockRefusal::NotEmpty { shard }));
        }
        self.last_token = self.last_token.max(above);
        Reply::Done
    }

    /// Drops the records that an abandoned restore has imported, and raises the tokens. No lock is held.
    pub(crate) fn restart_above(&mut self, above: FencingToken) {
        self.records = CowMap::new();
        self.recount_memory();
        self.last_token = self.last_token.max(above);
    }
}
