//! How many shards of a new cluster keep locks and sessions.
//!
//! Invariant: the number is permanent, so a node founds no cluster with another one than its owner has set. Afterwards
//! only the stored plan counts: nodes that routed by their own settings could grant one lock in two shards.

use crate::process::config::Config;

/// With the usual three replicas, every founder can then hold one lock shard. More would only thin out log entries.
const FOUNDERS_PER_LOCK_SHARD: u32 = 3;
/// What a release before 0.3.0 reports. It keeps locks in all shards.
const UNSUPPORTED: u32 = 0;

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

    /// The number that this node reports to the others.
    pub(super) fn preferred(self) -> u32 {
        let default = (self.founders / FOUNDERS_PER_LOCK_SHARD).min(self.shards);
        self.configured.unwrap_or(default.max(1))
    }

    /// The number for the plan, by what all founders report.
    pub(super) fn planned(self, reported: impl IntoIterator<Item = u32>) -> u32 {
        match reported.into_iter().any(|count| count == UNSUPPORTED) {
            true => self.shards,
            false => self.preferred(),
        }
    }

    /// Says what to wait for, if the founder at `address` reports a number that does not fit.
    pub(super) fn check_peer(self, address: &str, reported: u32) -> Result<(), String> {
        let own = self.preferred();
        match reported {
            UNSUPPORTED if self.configured.is_none() || own == self.shards => Ok(()),
            UNSUPPORTED => Err(format!(
                "{address} to run release 0.3.0 or later, which lock_shards = {own} needs"
            )),
            _ if reported == own => Ok(()),
            _ => Err(format!(
                "{address} to be given the same lock_shards: it has {reported}, this node {own}"
            )),
        }
    }

    /// Refuses a plan with another number than the configured one, as an older release makes it.
    pub(super) fn check_plan(self, planned: u32) -> Result<(), String> {
        match self.configured {
            Some(own) if own != planned => Err(format!(
                "the founding plan has {planned} lock shards, but this node has lock_shards = {own}: unset that, or start all initial nodes on empty directories, with one release and one setting"
            )),
            Some(_) | None => Ok(()),
        }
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
        assert_eq!(choice(Some(5), 3).planned([5, 5, 5]), 5);
    }

    #[test]
    fn an_older_founder_overrides_the_default_but_not_the_owner() {
        for (configured, fits) in [(None, true), (Some(8), true), (Some(1), false)] {
            let choice = choice(configured, 3);
            assert_eq!(choice.check_peer("old:7401", UNSUPPORTED).is_ok(), fits);
            assert_eq!(choice.check_plan(8).is_ok(), fits);
        }
        assert_eq!(choice(None, 3).planned([1, UNSUPPORTED, 1]), 8);
    }
}
