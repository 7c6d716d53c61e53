//! Pods that are unready although their nodes vote.

use super::world::World;
use crate::controllers::cluster::observed::PodPhase;

#[test]
fn one_unready_voter_of_three_may_be_evicted_and_two_may_not() {
    let mut observed = World::running(3).observe();
    assert!(!observed.needs_unready_pods());
    for (ordinal, is_needed) in [(0, false), (1, true)] {
        observed.pods.get_mut(&ordinal).unwrap().phase = PodPhase::NotReady;
        assert_eq!(observed.needs_unready_pods(), is_needed);
    }
    // Pods whose nodes are down protect no majority, and must not hold up a drain.
    for member in observed.members.as_mut().unwrap().nodes.values_mut() {
        member.is_reachable = member.ordinal == Some(2);
    }
    assert!(!observed.needs_unready_pods());
}
