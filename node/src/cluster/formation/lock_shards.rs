//! How many shards of a new cluster keep locks and sessions.
//!
//! Invariant: the number is permanent, so a node founds no cluster with another one than its owner has set. Afterwards
//! only the stored plan counts: nodes that routed by their own settings could grant one lock in two shards.

use crate::process::config::Config;

/// With the usual three replicas, every founder can then hold one lock shard. More would only thin out log entries.
const FOUNDERS_PER_LOCK_SHARD: u32 = 3;

/// What one founder's configuration says about lock shards.
#[derive(Clone, Copy, Debug)]
pub(super) struct LockShardChoice {
    configured: Option<u32>,
    shards: u32,
    founders: u32,
}

impl LockShardChoice {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            configured: config.lock_shards,
            shards: config.shards,
            founders: u32::try_from(config.initial_nodes.len()).unwrap_or(u32::MAX),
        }
    }

    /// The number that this node reports to the others, and puts into a plan.
    pub(super) fn preferred(self) -> u32 {
        let default = (self.founders / FOUNDERS_PER_LOCK_SHARD).min(self.shards);
        self.configured.unwrap_or(default.max(1))
    }

    /// Says what to wait for, if the founder at `address` reports a number that does not fit.
    pub(super) fn check_peer(self, address: &str, reported: u32) -> Result<(), String> {
        let own = self.preferred();
        if reported == own {
            return Ok(());
        }
        Err(format!(
            "{address} to be given the same lock_shards: it has {reported}, this node {own}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(configured: Option<u32>, founders: u32) -> LockShardChoice {
        LockShardChoice {
            configured,
            shards: 8,
            founders,
        }
    }

    #[test]
    fn the_default_is_one_for_every_three_founders() {
        let defaults = [1, 3, 5, 6, 9, 30].map(|founders| choice(None, founders).preferred());
        assert_eq!(defaults, [1, 1, 1, 2, 3, 8]);
        assert_eq!(choice(Some(5), 3).preferred(), 5);
    }
}
