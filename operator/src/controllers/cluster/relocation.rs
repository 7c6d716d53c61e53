//! Decides when a node moves to another machine, so that no machine or zone holds a shard's majority.
//!
//! A move uses the steps of a change of storage class. An extra pod comes first: where the scheduler puts it shows
//! whether there is room. Then one node is drained and gets a new volume, and the extra pod leaves.
//!
//! Invariants: a move begins only while the cluster is healthy and as specified, and each step is noted before the plan
//! acts on it. Attempts that gain nothing are bounded. What was crowded before the upgrade is left as it is.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use super::{
    identity::Identity,
    observed::{Attempt, Level, Lifecycle, Notes, Observed, Ordinal, Progress, Site},
    plan::{Move, Plan, RunState, STUCK_AFTER, Step},
    tolerance::{ENOUGH_DOMAINS, counts, majorities, shortfall, sites},
    validate::Valid,
};
use crate::crd::v1alpha1::MAX_NODES;

/// For so long the same pods must have served before a move: the drain of the next machine may be about to begin.
const SETTLE: Duration = Duration::from_secs(60);
/// After so long an extra pod that has not joined is given up. It is also the pause before the same machines are tried a
/// second time; each further pause is four times as long.
const PATIENCE: Duration = Duration::from_secs(600);
/// Most attempts without a gain. Each makes `Ready` false for a while, and some copy a node's data twice.
const MAX_ATTEMPTS: u32 = 5;
/// How often the machines are read while one holds a majority: no watch reports that there is room.
const RECHECK: Duration = Duration::from_secs(60);
/// The same while only a zone does, which is so for ever where there are fewer than three.
const RECHECK_ZONES: Duration = Duration::from_secs(600);

/// Whether the spec lets nodes move. Whoever wants no volume given up wants none moved, and certificates that a user
/// supplies may not cover an extra pod.
pub(super) fn is_allowed(valid: &Valid) -> bool {
    let tls = valid.spec.tls.as_ref();
    valid.desired.replication_factor > 1
        && valid.desired.replace_after.is_some()
        && valid.desired.nodes < MAX_NODES
        && tls.is_none_or(|tls| tls.secret_prefix.is_none())
}

/// What the plan is to do for the attempt that is noted, unless that ends now.
pub(super) fn wanted(valid: &Valid, observed: &Observed) -> Option<Move> {
    let attempt = observed.placement.notes.as_ref()?.attempt.as_ref()?;
    match (&attempt.progress, advance(valid, observed, attempt)) {
        (Progress::Moving { ordinal, .. }, Progress::Moving { .. }) => Some(Move::Node(*ordinal)),
        (Progress::Probing, Progress::Probing | Progress::Moving { .. }) => Some(Move::Probe),
        _ => None,
    }
}

/// What is to be noted, now that the plan is known.
pub(super) fn notes(valid: &Valid, observed: &Observed, plan: &Plan) -> Option<Notes> {
    let noted = observed.placement.notes.clone();
    if valid.desired.state != RunState::Running {
        return noted;
    }
    let mut notes = noted.unwrap_or_else(|| first_notes(observed));
    forget_cured(&mut notes, valid, observed);
    if let Some(attempt) = &mut notes.attempt {
        attempt.progress = advance(valid, observed, attempt);
    }
    // While the plan still followed an attempt, that it is done does not mean that the extra pod has left.
    if plan.step == Step::Done
        && valid.desired.moving.is_none()
        && let Some(sites) = sites(observed, valid.desired.nodes)
    {
        let total = total_shortfall(&sites, valid);
        let last = notes.attempt.take();
        notes.attempt = last.filter(|it| it.nodes == valid.desired.nodes && it.shortfall <= total);
        if let Some(next) = begin(valid, observed, &notes, &sites) {
            notes.attempt = Some(next);
        }
    }
    Some(notes)
}

/// After how long the cluster has to be looked at again, because there may be room by then.
pub(super) fn recheck(valid: &Valid, observed: &Observed) -> Duration {
    let notes = valid.placement.as_ref().filter(|_| is_allowed(valid));
    let Some((notes, sites)) = notes.zip(sites(observed, valid.desired.nodes)) else {
        return Duration::MAX;
    };
    match crowded(&sites, valid, notes).first() {
        Some(Level::Machine) => RECHECK,
        Some(Level::Zone) => RECHECK_ZONES,
        None => Duration::MAX,
    }
}

/// A cluster that has served before counts as crowded in every way, until [`forget_cured`] has seen that it is not.
fn first_notes(observed: &Observed) -> Notes {
    let has_served = matches!(observed.identity, Identity::Pinned(_))
        || observed.claims.values().any(|it| it.cluster.is_some());
    Notes {
        crowded_before: Level::ALL.into_iter().filter(|_| has_served).collect(),
        keeps_replicas: has_served,
        attempt: None,
    }
}

fn forget_cured(notes: &mut Notes, valid: &Valid, observed: &Observed) {
    let desired = &valid.desired;
    if let Some(sites) = sites(observed, desired.nodes) {
        let is_crowded = |level: &Level| shortfall(&sites, *level, desired.replication_factor) > 0;
        notes.crowded_before.retain(is_crowded);
    }
    let is_spread = majorities(observed)
        .is_some_and(|found| found.keys().all(|(level, _)| *level != Level::Machine));
    // With more or fewer pods, replicas move anyway.
    let pods = observed.set.as_ref().map_or(0, |set| set.replicas);
    let is_resized = pods != 0 && pods != desired.nodes;
    notes.keeps_replicas &= !is_spread && !is_resized;
}

/// The levels at which pods are crowded, and may be moved for it.
fn crowded(sites: &[&Site], valid: &Valid, notes: &Notes) -> BTreeSet<Level> {
    let factor = valid.desired.replication_factor;
    let levels = Level::ALL.into_iter();
    levels
        .filter(|level| !notes.crowded_before.contains(level))
        .filter(|level| shortfall(sites, *level, factor) > 0)
        .collect()
}

fn total_shortfall(sites: &[&Site], valid: &Valid) -> usize {
    shortfalls(sites, valid).iter().sum()
}

fn shortfalls(sites: &[&Site], valid: &Valid) -> [usize; 2] {
    Level::ALL.map(|level| shortfall(sites, level, valid.desired.replication_factor))
}

/// The pod that had best move to this site, so that one of these levels gains and neither loses.
fn candidate(
    sites: &[&Site],
    to: &Site,
    levels: &BTreeSet<Level>,
    valid: &Valid,
) -> Option<Ordinal> {
    let before = shortfalls(sites, valid);
    let gains = (0..sites.len()).rev().filter_map(|at| {
        let mut moved: Vec<&Site> = sites.to_vec();
        *moved.get_mut(at)? = to;
        let after = shortfalls(&moved, valid);
        let mut changes = Level::ALL.iter().zip(before.iter().zip(&after));
        let is_gain = changes.clone().all(|(_, (before, after))| after <= before)
            && changes.any(|(level, (before, after))| after < before && levels.contains(level));
        is_gain.then_some((after, at))
    });
    let (_, at) = gains.min_by_key(|(after, _)| *after)?;
    Ordinal::try_from(at).ok()
}

fn is_healthy(observed: &Observed) -> bool {
    observed.members.as_ref().is_some_and(|members| {
        members.nodes.values().all(|member| {
            member.lifecycle == Lifecycle::Active
                && member.is_reachable
                && member.is_ready
                && member.is_healthy()
        })
    })
}

/// A new attempt, if one promises a gain and is due.
fn begin(valid: &Valid, observed: &Observed, notes: &Notes, sites: &[&Site]) -> Option<Attempt> {
    let is_possible = is_allowed(valid)
        && is_healthy(observed)
        && observed.foreign_claims.is_empty()
        && observed.claims.values().all(|claim| !claim.is_terminating);
    let room = &observed.placement.room;
    let mut all: Vec<&Site> = sites.to_vec();
    all.extend(room);
    let mut levels = crowded(sites, valid, notes);
    levels.retain(|level| counts(&all, *level).len() >= ENOUGH_DOMAINS);
    if !is_possible || levels.is_empty() {
        return None;
    }
    let promising: BTreeSet<&Site> = room
        .iter()
        .filter(|to| candidate(sites, to, &levels, valid).is_some())
        .collect();
    let mut hasher = DefaultHasher::new();
    promising.hash(&mut hasher);
    let room = format!("{:x}", hasher.finish());
    let last = notes.attempt.as_ref();
    let pause = match last.filter(|last| last.room == room) {
        None => SETTLE.min(valid.desired.replace_after?),
        // The scheduler would decide as before.
        Some(last) if last.progress == Progress::Finished => return None,
        Some(last) => PATIENCE.saturating_mul(4_u32.saturating_pow(last.number.saturating_sub(1))),
    };
    let number = last.map_or(0, |last| last.number).saturating_add(1);
    let is_due = !promising.is_empty() && number <= MAX_ATTEMPTS && observed.steady >= pause;
    is_due.then(|| Attempt {
        number,
        nodes: valid.desired.nodes,
        levels,
        shortfall: last.map_or_else(|| total_shortfall(sites, valid), |last| last.shortfall),
        room,
        progress: Progress::Probing,
    })
}

/// How far an attempt has come by now.
fn advance(valid: &Valid, observed: &Observed, attempt: &Attempt) -> Progress {
    let extra = attempt.nodes;
    let troubled = observed.pods.get(&extra).map(|pod| pod.troubled);
    let missed = observed.uncreated.get(&extra).map(|pod| pod.missed);
    let is_futile = !is_allowed(valid)
        || valid.desired.nodes != attempt.nodes
        || troubled.max(missed) >= Some(STUCK_AFTER);
    let is_replaced = |ordinal: &Ordinal, uid: &str| {
        let claim = observed.claims.get(ordinal);
        claim.is_none_or(|claim| claim.uid != uid)
    };
    match &attempt.progress {
        Progress::Moving { ordinal, claim } if is_replaced(ordinal, claim) => Progress::Finished,
        Progress::Probing | Progress::Moving { .. } if is_futile => Progress::Abandoned,
        Progress::Probing => probe(valid, observed, attempt),
        Progress::Moving { .. } | Progress::Abandoned | Progress::Finished => {
            attempt.progress.clone()
        }
    }
}

/// What follows from where the extra pod is.
fn probe(valid: &Valid, observed: &Observed, attempt: &Attempt) -> Progress {
    let (extra, placement) = (attempt.nodes, &observed.placement);
    // The extra claim has restarted that clock.
    if observed.claims.contains_key(&extra) && observed.steady >= PATIENCE {
        return Progress::Abandoned;
    }
    let Some((to, sites)) = placement.sites.get(&extra).zip(sites(observed, extra)) else {
        return Progress::Probing;
    };
    let Some(ordinal) = candidate(&sites, to, &attempt.levels, valid) else {
        return Progress::Abandoned;
    };
    let members = observed.members.as_ref();
    let is_ready = members.is_some_and(|members| members.reaches(extra))
        && placement.extra.contains(&extra)
        && is_healthy(observed);
    let claim = observed.claims.get(&ordinal).filter(|_| is_ready);
    claim.map_or(Progress::Probing, |claim| Progress::Moving {
        ordinal,
        claim: claim.uid.clone(),
    })
}
