//! The placement driver: runs on the meta shard's leader, and moves replicas and leaders to where
//! they belong.
//!
//! Each round it collects the reports of all shards' leaders, records who holds what, plans, and
//! has the leaders carry out the steps.
//!
//! Invariants: the plan depends only on what is observed, so the next leader can take over from a
//! driver that dies at any point. A round ends only when its steps are done or given up, so no step
//! is planned on top of an unfinished one. Only leaders that a quorum has just confirmed are
//! believed.

mod execute;
mod handovers;
mod observe;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use handovers::{CHECK_AFTER, Handovers};
use lockstep_model::{
    MetaCommand, NodeId, Reply, ShardId,
    meta::{ClusterView, Lifecycle},
    placement::planner::{Observed, Plan, Step, next_layout, plan},
};
use observe::{Observation, Witness};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::{leadership::HANDOVER_ROUNDS, placement_progress::ROUND, router::Router},
    process::{
        blocking::spawn_blocking,
        crash::{self, Point},
    },
};

/// Shards that may move a replica at once: limits the disk and network bandwidth that moves take
/// from clients.
const MAX_MOVES: usize = 4;
/// How long leadership must be uneven, and everything else calm, before it is spread: longer than a
/// node takes to start and catch up, so that a node that keeps failing does not get to lead.
const SETTLE: Duration = Duration::from_secs(5);

/// Drives the placement whenever this node leads the meta shard, until cancelled.
///
/// `replace_lost_after`: how long a node may be silent before it is declared lost; `None`: only a
/// person does that.
pub async fn drive(
    router: Arc<Router>,
    replace_lost_after: Option<Duration>,
    stop: CancellationToken,
) {
    let mut rounds = router.ticks.every(ROUND);
    let mut driver: Option<Driver> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = rounds.tick() => {}
        }
        let leads = match router.replica(ShardId::META) {
            Some(replica) => replica.is_followed() && replica.confirm_leadership().await.is_ok(),
            None => false,
        };
        if !leads {
            driver = None;
            continue;
        }
        let driver = driver.get_or_insert_with(|| Driver {
            router: Arc::clone(&router),
            witness: Witness::default(),
            handovers: Handovers::default(),
            uneven_since: None,
            replace_lost_after,
        });
        tokio::select! {
            () = stop.cancelled() => return,
            () = driver.round() => {}
        }
    }
}

struct Driver {
    router: Arc<Router>,
    witness: Witness,
    handovers: Handovers,
    uneven_since: Option<Instant>,
    replace_lost_after: Option<Duration>,
}

impl Driver {
    async fn round(&mut self) {
        let Some(view) = observe::own_tables(&self.router) else {
            return;
        };
        let mut observation = self.witness.look(&self.router, &view, MAX_MOVES).await;
        self.handovers
            .review(&mut observation.observed.shards, Instant::now());
        self.record(&view, &observation).await;
        self.give_up_the_lost(&view).await;
        self.forget_the_replaced(&view).await;
        self.renew_layout(&mut observation.observed).await;
        let mut plan = plan(&observation.observed);
        self.router.placement.set(&plan);
        self.hold_back(&view, &observation, &mut plan);
        let check_after = self.router.health.allow(CHECK_AFTER, HANDOVER_ROUNDS);
        self.handovers
            .begin(&plan.steps, Instant::now() + check_after);
        if !plan.steps.is_empty() {
            crash::point(Point::StepsPlanned);
        }
        let (router, observation) = (&*self.router, &observation);
        let steps = plan.steps.iter().map(|step| async move {
            tracing::info!(?step, "placement step");
            if let Err(error) = execute::step(router, observation, *step).await {
                tracing::warn!(?step, %error, "placement step failed");
            }
        });
        join_all(steps).await;
    }

    /// Stores a new layout if the nodes have changed. If that fails, the next round tries again.
    async fn renew_layout(&self, observed: &mut Observed) {
        if !observed.lacks_layout() {
            return;
        }
        let seen = observed.clone();
        // With a thousand shards it takes too long for a thread that serves requests.
        if let Ok(Some(layout)) = spawn_blocking(move || next_layout(&seen)).await {
            tracing::info!(
                nodes = layout.nodes.len(),
                "regrouping replicas into copysets"
            );
            observed.layout.clone_from(&layout);
            self.tell_meta(MetaCommand::SetLayout(layout)).await;
        }
    }

    /// Holds back the spreading of leadership until it has been due for [`SETTLE`]; nodes that are
    /// being emptied hand theirs over at once, and so does a leader whose replica is being moved.
    fn hold_back(&mut self, view: &ClusterView, observation: &Observation, plan: &mut Plan) {
        // A node counts as reachable for seconds after it has stopped. Handing it a lead would cost an election timeout.
        plan.steps.retain(|step| {
            let Step::TransferLeader { shard, to } = *step else {
                return true;
            };
            observation.present.contains(&(shard, to))
        });
        let spreads = |step: &Step| match step {
            Step::TransferLeader { shard, .. } => {
                let shard = observation.observed.shards.get(shard);
                // Otherwise moves that all wait for a handover would wait for each other for ever.
                let shard = shard.filter(|shard| shard.learners.is_empty());
                let leader = shard.and_then(|shard| shard.leader);
                leader.is_some_and(|leader| view.lifecycle(leader) == Lifecycle::Active)
            }
            Step::AddLearner { .. }
            | Step::Promote { .. }
            | Step::PromoteAndRemove { .. }
            | Step::RemoveReplica { .. }
            | Step::FinishJoint { .. } => false,
        };
        if plan.steps.is_empty() || !plan.steps.iter().all(spreads) {
            self.uneven_since = None;
            return;
        }
        let since = self.uneven_since.get_or_insert_with(Instant::now);
        if since.elapsed() < SETTLE || !plan.obstacles.is_empty() {
            plan.steps.clear();
        } else {
            self.uneven_since = None;
        }
    }

    /// Updates the tables to what the shards' leaders report.
    async fn record(&self, view: &ClusterView, observation: &Observation) {
        for (shard, members) in &observation.members {
            let placement = &view.placement;
            let sorted = |nodes: Option<&Vec<NodeId>>| {
                let mut nodes = nodes.cloned().unwrap_or_default();
                nodes.sort_unstable();
                nodes
            };
            let same = sorted(placement.shards.get(shard)) == members.voters
                && sorted(placement.learners.get(shard)) == members.learners;
            if !same {
                let voters = members.voters.clone();
                let learners = members.learners.clone();
                self.set_replicas(*shard, voters, learners, members.index)
                    .await;
                crash::point(Point::MembersRecorded);
            }
        }
    }

    async fn set_replicas(
        &self,
        shard: ShardId,
        voters: Vec<NodeId>,
        learners: Vec<NodeId>,
        as_of: u64,
    ) {
        let command = MetaCommand::SetReplicas {
            shard,
            voters,
            learners,
            as_of,
        };
        self.tell_meta(command).await;
    }

    /// Declares nodes lost that have been silent for too long. The meta shard refuses if a majority
    /// would be lost with them.
    async fn give_up_the_lost(&self, view: &ClusterView) {
        let Some(limit) = self.replace_lost_after else {
            return;
        };
        for node in self.witness.silent_for(limit) {
            if view.lifecycle(node) != Lifecycle::Lost {
                tracing::warn!(%node, "declared lost: no answer for {limit:?}");
                let command = MetaCommand::SetLifecycle {
                    node,
                    lifecycle: Lifecycle::Lost,
                    expected: None,
                };
                self.tell_meta(command).await;
            }
        }
    }

    /// Removes lost nodes that are empty and whose name another node has taken: their directories
    /// are gone, so they can never come back.
    async fn forget_the_replaced(&self, view: &ClusterView) {
        for (at, old) in view.nodes.iter().enumerate() {
            let replaced = view
                .nodes
                .iter()
                .skip(at + 1)
                .any(|new| new.name == old.name);
            if replaced
                && view.lifecycle(old.node) == Lifecycle::Lost
                && view.placement.replicas_on(old.node) == 0
            {
                tracing::info!(node = %old.node, "removed: replaced and empty");
                let command = MetaCommand::RemoveNode {
                    node: old.node,
                    expected: None,
                };
                self.tell_meta(command).await;
            }
        }
    }

    async fn tell_meta(&self, command: MetaCommand) {
        let what = format!("{command:?}");
        match execute::tell_meta(&self.router, command).await {
            Ok(Reply::Refused(refusal)) => tracing::warn!(what, %refusal, "not recorded"),
            Ok(_) => {}
            Err(error) => tracing::warn!(what, %error, "not recorded"),
        }
    }
}
