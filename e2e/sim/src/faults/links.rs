//! Chooses the links that a fault cuts or slows down.

use rand::{Rng as _, seq::IndexedRandom as _};

use crate::{
    cluster::hosts,
    os::{HostId, Link},
    plan::Fault,
    random::{MILLISECOND, SECOND, log_uniform, pick},
};

/// Some or all of a node's links, in one direction or both.
pub fn draw(fault: Fault, host: HostId, nodes: usize) -> Vec<(HostId, HostId, Link)> {
    let rng = &mut rand::rng();
    let slow = Link::Up(log_uniform(rng, 60 * MILLISECOND, 2 * SECOND));
    let link = match fault {
        Fault::Cut => pick(rng, [Link::Cut, Link::Cut, Link::RepliesOnly]),
        Fault::SlowLink => slow,
        _ => return Vec::new(),
    };
    let peers: Vec<_> = hosts(nodes).filter(|peer| *peer != host).collect();
    let count = rng.random_range(1..=peers.len() + 1);
    let mut others: Vec<_> = peers.choose_multiple(rng, count).copied().collect();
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
