//! What the loss of one machine or zone would cost.
//!
//! Invariant: [`majorities`] judges the replicas as they are, and [`shortfall`] the best that the nodes could make of
//! where their pods are.

use std::collections::{BTreeMap, BTreeSet};

use super::observed::{Level, Observed, Site};

/// From so many nodes on, the meta shard has as many voters. With fewer it has three.
const META_VOTERS: usize = 5;
/// With fewer failure domains, one of them holds a majority however the replicas are placed.
pub(super) const ENOUGH_DOMAINS: usize = 3;

/// The failure domains whose loss would stop shards, machines first, each with these shards.
pub(super) type Majorities<'a> = BTreeMap<(Level, &'a str), BTreeSet<u32>>;

/// Who holds a majority; none while it is not known where some voter runs.
pub(super) fn majorities(observed: &Observed) -> Option<Majorities<'_>> {
    let members = observed.members.as_ref()?;
    let site = |node: u64| {
        let ordinal = members.nodes.get(&node)?.ordinal?;
        let site = observed.placement.sites.get(&ordinal);
        site.filter(|_| !members.is_superseded(node))
    };
    let mut found = Majorities::new();
    for shard in &members.shards {
        let voters = shard.replicas.iter().filter(|replica| replica.is_voter);
        let sites: Option<Vec<&Site>> = voters.map(|replica| site(replica.node)).collect();
        let sites = sites.filter(|sites| !sites.is_empty())?;
        for level in Level::ALL {
            for (domain, count) in counts(&sites, level) {
                if sites.len() - count <= sites.len() / 2 {
                    found.entry(domain).or_default().insert(shard.id);
                }
            }
        }
    }
    (!members.shards.is_empty()).then_some(found)
}

/// The sites of the first `nodes` pods, if each has one.
pub(super) fn sites(observed: &Observed, nodes: u32) -> Option<Vec<&Site>> {
    let sites = &observed.placement.sites;
    (0..nodes).map(|ordinal| sites.get(&ordinal)).collect()
}

/// How many voters of a data shard and of the meta shard find no place, if no domain may hold a majority. 0: these pods
/// allow a placement that survives the loss of any domain of this level.
pub(super) fn shortfall(sites: &[&Site], level: Level, replication_factor: u32) -> usize {
    let counts = counts(sites, level);
    let unplaced = |voters: usize| {
        let room: usize = counts.values().map(|pods| (voters / 2).min(*pods)).sum();
        voters.saturating_sub(room)
    };
    let meta = if sites.len() >= META_VOTERS {
        META_VOTERS
    } else {
        3
    };
    unplaced(replication_factor as usize) + unplaced(meta)
}

/// How many of these sites each domain has.
pub(super) fn counts<'a>(sites: &[&'a Site], level: Level) -> BTreeMap<(Level, &'a str), usize> {
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for &site in sites {
        *counts.entry(site.domain(level)).or_default() += 1;
    }
    counts
}
