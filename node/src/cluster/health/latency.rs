//! Finds out whether slow links keep this node from leading a shard that another voter could lead.
//!
//! Invariant: links that are equally slow for all voters count against none of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lockstep_model::NodeId;

/// Each node's round trips to the peers that answer it.
pub(super) type RoundTrips<'a> = BTreeMap<NodeId, &'a BTreeMap<NodeId, Duration>>;

/// The voters that take `me` longer than `limit`, if it needs them for a majority and another voter is clearly quicker.
pub(super) fn slow_voters(
    me: NodeId,
    voters: &[NodeId],
    all: &RoundTrips<'_>,
    limit: Duration,
) -> Vec<NodeId> {
    let between = |from: &NodeId, to: &NodeId| match from == to {
        true => Some(Duration::ZERO),
        false => all.get(from)?.get(to).copied(),
    };
    let to_majority = |from: &NodeId| {
        let times: BTreeSet<_> = voters
            .iter()
            .filter_map(|to| Some((between(from, to)?, to)))
            .collect();
        times.iter().nth(voters.len() / 2).map(|(time, _)| *time)
    };
    let best = voters.iter().filter_map(to_majority).min();
    // A fifth is more than jitter.
    let is_outlier = |(own, best): (Duration, Duration)| own > limit && best < own / 5 * 4;
    if !to_majority(&me).zip(best).is_some_and(is_outlier) {
        return Vec::new();
    }
    voters
        .iter()
        .copied()
        .filter(|to| between(&me, to) > Some(limit))
        .collect()
}
