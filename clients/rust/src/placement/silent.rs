//! The nodes that have lately left a request unanswered.
//!
//! Invariant: this only decides whom to ask last, and only for a while.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::address::Address;

/// How long a silent node is asked last: a node that stays silent costs one timeout in so long.
const MEMORY: Duration = Duration::from_secs(60);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Silent(Mutex<HashMap<Address, Instant>>);

impl Silent {
    /// A node has not answered.
    pub(crate) fn note(&self, address: &Address) {
        let mut all = self.0.lock();
        all.retain(|_, since| since.elapsed() < MEMORY);
        all.insert(address.clone(), Instant::now());
    }

    pub(crate) fn contains(&self, address: &Address) -> bool {
        let all = self.0.lock();
        all.get(address).is_some_and(|at| at.elapsed() < MEMORY)
    }
}
