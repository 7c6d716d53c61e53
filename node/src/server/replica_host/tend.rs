//! The task that looks after one replica: it follows who leads, and does the leader's chores.
//!
//! Invariant: only a replica that a quorum has just confirmed as leader proposes chores (expiry,
//! checkpoints, ended waits), and only after its state has caught up with its own log.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use lockstep_model::{
    Answer, Command, Machine, MetaAnswer, MetaQuery, Query, SessionCommand, SessionId, ShardId,
    ShardTime, session::EndReason,
};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::reaper::Reaper;
use crate::{
    cluster::router::Router,
    net::{directory::Directory, request::Request},
    process::{boot_time::BootTime, crash},
    raft::types::LeaderId,
    replica::{Replica, clock},
    storage::Storage,
};

/// How often deadlines are looked at: an expiry is late by this at most.
const TICK: Duration = Duration::from_millis(200);

/// Looks after a replica until cancelled.
pub async fn tend(
    replica: Arc<Replica>,
    router: Arc<Router>,
    storage: Arc<Storage>,
    stop: CancellationToken,
) {
    // If it goes without being told to, by a panic too, the replica is of no use.
    let ended = replica.untended.clone().drop_guard();
    crash::part("what looks after a replica");
    // A follower of the meta shard looks at its tables whenever it hears from the leader.
    let mut metrics = if replica.shard == ShardId::META {
        replica.raft.server_metrics()
    } else {
        replica.role()
    };
    let mut ticks = router.ticks.every(TICK);
    let mut lead = Lead::Follows;
    let reaper = Reaper::new(Arc::clone(&replica), Arc::clone(&router));
    let directory = router.directory();
    let waits = WaitExpiry::default();
    loop {
        let over = waits.next(&replica, lead);
        let wake = tokio::select! {
            () = stop.cancelled() => {
                ended.disarm();
                return;
            }
            () = over => Wake::Deadline,
            changed = metrics.changed() => {
                if changed.is_err() { return }
                Wake::Raft
            }
            _ = ticks.tick() => Wake::Tick,
            () = replica.clock.changed.notified() => Wake::Changed,
        };
        let (state, vote, leader) = {
            let seen = metrics.borrow_watched();
            (seen.state, seen.vote.leader_id, seen.current_leader)
        };
        let is_superseded = directory.is_superseded(replica.shard, vote.term);
        let leads = (state == ServerState::Leader && !is_superseded).then_some(vote);
        if !replica.eligibility.is_admitted() {
            admit(&replica);
        }
        directory.set_leader(replica.shard, vote.term, leader.map(lockstep_model::NodeId));
        if replica.shard == ShardId::META {
            follow_tables(&replica, directory);
        }
        if wake == Wake::Tick {
            keep_log(&replica, &router, &storage);
        }
        if lead.is_over(leads) {
            tracing::info!(shard = %replica.shard, "lost leadership");
            replica.clock.stop();
            replica.waiters.clear();
            // Another leader may have served them meanwhile.
            replica.consumers.clear();
            lead = Lead::Follows;
        }
        lead = match (lead, leads) {
            (Lead::Follows, Some(vote)) => begin(&replica, vote).await,
            (Lead::Leads(began), Some(_)) => {
                serve(&replica, began.term, &waits, &reaper, wake);
                lead
            }
            (Lead::Leads(_) | Lead::Follows, None) => Lead::Follows,
        };
    }
}

/// Has the log snapshotted and purged, as far as that is due.
fn keep_log(replica: &Replica, router: &Router, storage: &Storage) {
    let replicas = router.replica_count();
    replica
        .keeper
        .look(&replica.raft, &replica.machine, &storage.space(), replicas);
}

/// What a leader has to do when it wakes.
fn serve(replica: &Arc<Replica>, term: u64, waits: &WaitExpiry, reaper: &Reaper, wake: Wake) {
    match wake {
        // With every batch: nothing may be done here that grows with what the shard holds.
        Wake::Raft => {}
        Wake::Deadline => waits.expire(replica),
        Wake::Changed => {
            waits.expire(replica);
            reaper.wake();
        }
        Wake::Tick => {
            waits.expire(replica);
            look_after_sessions(replica, term);
            reaper.wake();
        }
    }
}

/// What there is to look at.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wake {
    /// The earliest deadline of a wait has come.
    Deadline,
    /// What Raft says of the replica has changed.
    Raft,
    /// A moment has passed.
    Tick,
    /// The earliest deadline of a wait has changed, or a session has ended.
    Changed,
}

/// Lets a replica stand for election once nothing from before binds it any more.
fn admit(replica: &Replica) {
    let metrics = replica.raft.metrics();
    let last = metrics.borrow_watched().last_applied;
    if replica.eligibility.admits(last, BootTime::now()) {
        tracing::debug!(shard = %replica.shard, "nothing from before this start binds the replica any more: it stands for election");
        replica.raft.runtime_config().elect(true);
    }
}

/// Whether the leader's chores have begun, and under which vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lead {
    Follows,
    Leads(LeaderId),
}

impl Lead {
    /// True if the lead is lost, even if this replica leads again: another one may have led meanwhile, and
    /// extended sessions that this clock takes for silent.
    fn is_over(self, seen: Option<LeaderId>) -> bool {
        match self {
            Self::Follows => false,
            Self::Leads(vote) => seen != Some(vote),
        }
    }
}

/// Starts the session clock once all that earlier leaders committed is applied here.
async fn begin(replica: &Replica, vote: LeaderId) -> Lead {
    if replica.confirm_leadership().await.is_err() {
        return Lead::Follows;
    }
    if let Machine::Data(shard) = &*replica.machine.read() {
        let sessions = shard.home_sessions().map(|session| clock::Start {
            session: session.session,
            ttl: session.ttl,
            left: session.checkpoint,
            revoked: session.revoked,
        });
        replica.clock.start(vote.term, sessions, BootTime::now());
    }
    tracing::info!(shard = %replica.shard, "leads");
    Lead::Leads(vote)
}

/// Ends waits whose time is over.
#[derive(Default)]
struct WaitExpiry {
    under_way: Arc<AtomicBool>,
}

impl WaitExpiry {
    /// Returns when the earliest deadline of the shard's waits has come, if this replica leads.
    fn next(&self, replica: &Replica, lead: Lead) -> impl Future<Output = ()> + use<> {
        let until = match lead {
            Lead::Leads(_) if !self.under_way.load(Ordering::Acquire) => {
                deadline(replica).map(|deadline| replica.shard_time.until(deadline))
            }
            Lead::Leads(_) | Lead::Follows => None,
        };
        async move {
            match until {
                Some(until) => sleep(until).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Proposes to end the waits that are over; one proposal at a time.
    fn expire(&self, replica: &Arc<Replica>) {
        let over = deadline(replica).is_some_and(|deadline| deadline <= replica.shard_time.now());
        if !over || self.under_way.swap(true, Ordering::AcqRel) {
            return;
        }
        let (replica, under_way) = (Arc::clone(replica), Arc::clone(&self.under_way));
        tokio::spawn(async move {
            propose_expiry(&replica).await;
            under_way.store(false, Ordering::Release);
            replica.clock.changed.notify_one();
        });
    }
}

fn deadline(replica: &Replica) -> Option<ShardTime> {
    match &*replica.machine.read() {
        Machine::Data(shard) => shard.next_deadline(),
        Machine::Meta(_) => None,
    }
}

/// Every meta replica tells its node what the tables say.
fn follow_tables(replica: &Replica, directory: &Directory) {
    if let Answer::Meta(MetaAnswer::Cluster(Some(view))) = replica
        .machine
        .read()
        .query(&Query::Meta(MetaQuery::Cluster))
    {
        directory.update(view);
    }
}

/// Ends what is over, and writes down what is silent: in the order in which the clock decides.
fn look_after_sessions(replica: &Arc<Replica>, term: u64) {
    let write_down = |remaining| {
        let checkpoint = Command::Session(SessionCommand::Checkpoint { remaining });
        if let Err(error) = replica.proposer.in_term(term).enqueue(checkpoint) {
            tracing::debug!(shard = %replica.shard, %error, "checkpoint not written; the next one will do");
        }
    };
    let expired = replica.clock.tick(BootTime::now(), write_down);
    if !expired.is_empty() {
        let replica = Arc::clone(replica);
        tokio::spawn(async move { expire(&replica, term, expired).await });
    }
}

/// Pauses after a failure: a leader without a lease refuses at once, and the deadline stays due.
async fn propose_expiry(replica: &Replica) {
    if let Err(error) = replica.execute(Request::Command(Command::Expire)).await {
        tracing::debug!(shard = %replica.shard, %error, "a chore failed; retrying");
        sleep(TICK).await;
    }
}

/// Ends sessions whose time is over, if a quorum confirms that it is for this replica to say. They end
/// together: what the last of many held is free as soon as what the first one held.
async fn expire(replica: &Replica, term: u64, mut sessions: Vec<SessionId>) {
    if replica.confirm_leadership().await.is_err() {
        replica.clock.not_expired(&sessions);
        return;
    }
    // The lead may have been lost and won again: then the others have time once more.
    sessions.retain(|session| replica.clock.is_ending(*session));
    let end = |session| {
        let command = Command::Session(SessionCommand::End {
            session,
            reason: EndReason::Expired,
        });
        (session, replica.proposer.in_term(term).enqueue(command))
    };
    let ending: Vec<_> = sessions.into_iter().map(end).collect();
    for (session, enqueued) in ending {
        let ended = match enqueued {
            Ok(enqueued) => enqueued.wait().await,
            Err(error) => Err(error),
        };
        match ended {
            Ok(_) => tracing::info!(%session, shard = %replica.shard, "session expired"),
            Err(error) => {
                tracing::debug!(%session, %error, "expiry not committed");
                replica.clock.not_expired(&[session]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future::join_all};

    use super::*;
    use crate::{replica::clock::KeepAlive, server::replica_host::tests::Alone};

    #[test]
    fn a_lead_that_was_lost_and_won_again_is_another() {
        let vote = |term| LeaderId { term, node_id: 1 };
        let lead = Lead::Leads(vote(4));
        assert!(!lead.is_over(Some(vote(4))));
        assert!(lead.is_over(Some(vote(6))), "node 2 may have led in term 5");
        assert!(lead.is_over(None));
        assert!(!Lead::Follows.is_over(None) && !Lead::Follows.is_over(Some(vote(4))));
    }

    #[tokio::test]
    async fn a_refused_expiry_is_not_repeated_at_once() {
        let alone = Alone::start().await;
        let successor = lockstep_model::NodeId(2);
        alone.replica.hand_over(successor).await.unwrap();
        let refusal = alone.command(Command::Expire).now_or_never();
        assert!(matches!(refusal, Some(Err(_))));
        assert_eq!(propose_expiry(&alone.replica).now_or_never(), None);
    }

    /// One entry of the log each would take seconds.
    #[tokio::test]
    async fn sessions_that_die_together_end_together() {
        const DEAD: u64 = 1_000;
        let alone = Alone::start().await;
        join_all((1..=DEAD).map(|session| alone.open_session(SessionId(session)))).await;
        let mut expired = alone.expired();
        while expired.len() < DEAD as usize {
            expired.extend(alone.expired());
        }
        let last = || {
            let metrics = alone.replica.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_log_index.unwrap_or_default()
        };
        let before = last();
        expire(&alone.replica, alone.replica.term(), expired).await;
        assert!(last() - before < 20, "{} entries", last() - before);
        let Machine::Data(shard) = &*alone.replica.machine.read() else {
            panic!("no data shard");
        };
        assert_eq!(shard.home_sessions().count(), 0);
    }

    /// Another leader may have extended it while this one confirmed that it leads.
    #[tokio::test]
    async fn what_an_earlier_lead_found_expired_is_not_ended() {
        let alone = Alone::start().await;
        let session = SessionId(1);
        alone.open_session(session).await;
        let expired = alone.expired();
        let ttl = lockstep_model::Millis(60_000);
        let start = clock::Start {
            session,
            ttl,
            left: None,
            revoked: false,
        };
        let clock = &alone.replica.clock;
        clock.start(alone.replica.term(), [start].into_iter(), BootTime::now());
        expire(&alone.replica, alone.replica.term(), expired).await;
        let kept = clock.keep_alive(session, BootTime::now(), || ());
        assert_eq!(kept, KeepAlive::Alive(ttl));
    }
}
