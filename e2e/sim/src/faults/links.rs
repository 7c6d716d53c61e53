//! Chooses the links that a fault cuts or slows down.

use std::time::Duration;

use rand::{RngExt as _, seq::IndexedRandom as _};

use super::Severity;
use crate::{
    cluster::hosts,
    os::{HostId, Link},
    plan::Fault,
    random::{MILLISECOND, SECOND, log_uniform, pick},
};

/// Half of the longest round trip with which a cluster must serve.
const TOLERABLE: Duration = Duration::from_millis(300);

/// Some or all of a node's links, in one direction or both; all links between nodes; or that from the clients.
pub(super) fn draw(
    fault: Fault,
    host: HostId,
    nodes: usize,
    severity: Severity,
) -> Vec<(HostId, HostId, Link)> {
    let rng = &mut rand::rng();
    let slow = Link::Up(match (fault, severity) {
        (Fault::AllLinksSlow, Severity::Tolerable) => TOLERABLE,
        (Fault::AllLinksSlow, Severity::Any) | (Fault::SlowLink, Severity::Tolerable) => {
            rng.random_range(TOLERABLE / 3..=TOLERABLE)
        }
        _ => log_uniform(rng, 60 * MILLISECOND, 2 * SECOND),
    });
    let link = match fault {
        Fault::Cut => pick(rng, [Link::Cut, Link::Cut, Link::RepliesOnly]),
        Fault::SlowLink => slow,
        Fault::AllLinksSlow => {
            let all = hosts(nodes).flat_map(|from| hosts(nodes).map(move |to| (from, to, slow)));
            return all.filter(|(from, to, _)| from != to).collect();
        }
        Fault::LateRequests => {
            let late = Link::Up(rng.random_range(2 * SECOND..6 * SECOND));
            return vec![(HostId::CLIENTS, host, late)];
        }
        _ => return Vec::new(),
    };
    let peers: Vec<_> = hosts(nodes).filter(|peer| *peer != host).collect();
    let count = rng.random_range(1..=peers.len() + 1);
    let mut others: Vec<_> = peers.sample(rng, count).copied().collect();
    if rng.random_ratio(1, 4) {
        others.push(HostId::CLIENTS);
    }
    let reverse = pick(rng, [Some(link), Some(link), Some(slow), None]);
    let (outward, inward) = pick(rng, [(Some(link), reverse), (reverse, Some(link))]);
    let both = |other| {
        [
            outward.map(|link| (host, other, link)),
            inward.map(|link| (other, host, link)),
        ]
    };
    others.into_iter().flat_map(both).flatten().collect()
}

/// All links between a node and the others, cut in both directions.
pub(super) fn isolation(host: HostId, nodes: usize) -> Vec<(HostId, HostId, Link)> {
    let peers = hosts(nodes).filter(|peer| *peer != host);
    let both = |peer| [(host, peer, Link::Cut), (peer, host, Link::Cut)];
    peers.flat_map(both).collect()
}
