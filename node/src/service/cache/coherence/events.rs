//! What a program brings about beside its writes: messages, notifications, and the replies of blocked clients.
//!
//! Invariant: none of it leaves the home before the program is committed.

use std::sync::Arc;

use bytes::Bytes;
use lockstep_model::cache::id::CacheKey;
use lockstep_proto::raft::v2::BrokerMessage;
use prost::Message as _;

use super::home::{Claim, ShardHome};
use crate::service::broker::Notifier;

/// Of one run of a program. The default has no blocked clients.
#[derive(Default)]
pub struct Events {
    /// In their order.
    pub messages: Vec<BrokerMessage>,
    /// The waiters that it has served, and those that have to try by themselves.
    pub claims: Vec<Claim>,
    /// The id of the connection that has sent it; 0 if that is not known.
    pub client: u64,
    /// True if it deletes all keys.
    pub is_flush: bool,
    /// None if the database publishes no notifications.
    pub notifier: Option<Notifier>,
    /// None if no client is blocked there.
    home: Option<Arc<ShardHome>>,
}

impl Events {
    /// For the programs of a batch at this home.
    #[must_use]
    pub fn at(home: &Arc<ShardHome>, notifier: Option<Notifier>) -> Self {
        Self {
            home: home.has_blocked().then(|| Arc::clone(home)),
            notifier,
            ..Self::default()
        }
    }

    /// False if [`Self::claim`] finds nobody.
    #[must_use]
    pub const fn has_waiters(&self) -> bool {
        self.home.is_some()
    }

    /// See [`ShardHome::next_cohort`].
    #[must_use]
    pub fn next_cohort(&self, key: &CacheKey, passed: Option<&Bytes>) -> Option<Bytes> {
        self.home.as_ref()?.next_cohort(key, passed)
    }

    /// See [`ShardHome::claim`].
    #[must_use]
    pub fn claim(&self, key: &CacheKey, cohort: &Bytes) -> Option<Claim> {
        self.home.as_ref()?.claim(key, cohort)
    }

    /// Publishes an event of the class with this letter, if the database does.
    pub fn notify(&mut self, class: u8, event: &str, key: &CacheKey) {
        if let Some(notifier) = self.notifier {
            let messages = notifier.messages(class, event, key.name());
            self.messages.extend(messages.map(|it| notifier.encode(it)));
        }
    }

    /// About the bytes of its messages and replies.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let messages = self.messages.iter().map(BrokerMessage::encoded_len);
        messages.chain(self.claims.iter().map(Claim::bytes)).sum()
    }

    /// The run is undone, and its waiters keep their places.
    pub fn discard(&mut self) {
        self.messages.clear();
        (self.client, self.is_flush) = (0, false);
        self.claims.drain(..).for_each(Claim::put_back);
    }
}
