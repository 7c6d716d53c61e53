//! Compares a cluster with what 7544b96 answered before it was killed.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, READY_LIMIT},
    poll::until,
};
use lockstep_proto::{
    cluster::v1::{BackupRequest, backup_part::Part},
    lock::v1::{self as pb, LockMode, wait},
    session::v1::{
        KeepAliveRequest, ListSessionsRequest, ListSessionsResponse, OpenSessionRequest,
    },
};
use prost::Message;

use super::large_state;
use crate::testdata::folder;

/// The recorded cluster's data shards.
pub(super) const SHARDS: u32 = 2;

pub(super) fn file(name: &str) -> PathBuf {
    folder("7544b96").join(name)
}

/// The numbers of these messages' fields have not changed.
fn answer<M: Message + Default>(name: &str) -> anyhow::Result<M> {
    Ok(M::decode(fs::read(file(name))?.as_slice())?)
}

fn locks() -> anyhow::Result<Vec<pb::LockInfo>> {
    Ok(answer::<pb::ListLocksResponse>("locks.pb")?.locks)
}

fn lock(name: &str) -> anyhow::Result<pb::LockInfo> {
    let found = locks()?.into_iter().find(|lock| lock.name == name);
    found.with_context(|| format!("{name} was not recorded"))
}

/// A session that has asked for a lock in this shard, and waits for none.
pub(super) fn session_in(shard: u32) -> anyhow::Result<u64> {
    let is_there = |lock: &pb::LockInfo| lock.shard == shard && lock.name.starts_with("last/held");
    let lock = locks()?.into_iter().find(is_there).context("no lock")?;
    Ok(lock.holders[0].session_id)
}

/// The last grant in each shard is still held.
pub(super) fn last_token() -> anyhow::Result<u64> {
    let holders = locks()?.into_iter().flat_map(|lock| lock.holders);
    holders
        .map(|holder| holder.token)
        .max()
        .context("no holder")
}

/// Checks locks, sessions and deadlocks, and whether the acquisition that got no answer has taken effect.
pub(super) async fn check_state(
    cluster: &Cluster,
    at: usize,
    unacknowledged: Option<bool>,
) -> anyhow::Result<()> {
    let mut service = cluster.locks(at)?;
    let listed = service.list_locks(pb::ListLocksRequest::default()).await?;
    let mut now = listed.into_inner().locks;
    now.retain(|lock| !lock.name.starts_with(large_state::PREFIX));
    let extra = now.pop_if(|lock| lock.name == "unacknowledged").is_some();
    ensure!(unacknowledged.is_none_or(|expected| extra == expected));
    let then = locks()?;
    ensure!(now.len() == then.len() && now.len() > 20, "{now:#?}");
    for (now, mut then) in now.into_iter().zip(then) {
        then.holder_count = then.holders.len().try_into()?;
        if then.name.ends_with("/election") {
            then.holders[0].set_mode(LockMode::Lead);
            then.waiters[0].set_mode(LockMode::Lead);
        }
        ensure!(now == then, "was {then:#?}\nis {now:#?}");
    }

    let now = service
        .list_deadlocks(pb::ListDeadlocksRequest::default())
        .await?;
    let (now, then) = (
        now.into_inner(),
        answer::<pb::ListDeadlocksResponse>("deadlocks.pb")?,
    );
    ensure!(now == then && now.count == 2, "was {then:#?}\nis {now:#?}");

    let then: ListSessionsResponse = answer("sessions.pb")?;
    let now = cluster
        .sessions(at)?
        .list_sessions(ListSessionsRequest::default())
        .await?;
    let now = now.into_inner();
    ensure!(
        now == then && now.sessions.len() > 10,
        "was {then:#?}\nis {now:#?}"
    );
    Ok(())
}

/// Checks that each node, as the leader of all shards, gives out the same bytes as their state.
pub(super) async fn check_replicas_are_equal(cluster: &Cluster) -> anyhow::Result<()> {
    let mut states = Vec::new();
    for at in 0..cluster.size() {
        let read = || async {
            let read = state_of(cluster, at).await;
            read.map_err(|error| format!("{error:#}"))
        };
        states.push(until("a node leads all shards", READY_LIMIT, read).await?);
    }
    ensure!(states[0].len() > 4_000 && states.iter().all(|state| *state == states[0]));
    Ok(())
}

async fn state_of(cluster: &Cluster, at: usize) -> anyhow::Result<Vec<u8>> {
    for shard in 1..=SHARDS {
        cluster.make_leader(shard, at).await?;
    }
    let parts = cluster
        .cluster_service(at)?
        .backup(BackupRequest::default())
        .await?;
    let (mut parts, mut state) = (parts.into_inner(), Vec::new());
    while let Some(response) = parts.message().await? {
        if let Some(Part::Chunk(chunk)) = response.part.and_then(|part| part.part) {
            state.extend(chunk.data);
        }
    }
    let led = cluster.leadership().await.led_by(at);
    ensure!(
        (1..=SHARDS).all(|shard| led.contains(&shard)),
        "it leads only {led:?}"
    );
    Ok(state)
}

/// A request for one exclusive lock, without waiting.
fn request(session_id: u64, serial: u64, name: &str) -> pb::AcquireRequest {
    let lock = pb::LockSpec {
        name: name.to_owned(),
        mode: LockMode::Exclusive.into(),
        ..Default::default()
    };
    let wait = Some(wait::Wait::NoWait(pb::NoWait {}));
    let operation = pb::AcquireOperation {
        locks: vec![lock],
        wait: Some(pb::Wait { wait }),
        ..Default::default()
    };
    pb::AcquireRequest {
        session_id,
        serial,
        operation: Some(operation),
        ..Default::default()
    }
}

async fn grant(
    cluster: &Cluster,
    at: usize,
    request: pb::AcquireRequest,
) -> anyhow::Result<pb::Grant> {
    let granted = cluster.locks(at)?.acquire(request).await?;
    granted.into_inner().grants.pop().context("no grant")
}

/// Takes a lock in a new session; its token.
pub(super) async fn take(cluster: &Cluster, at: usize, name: &str) -> anyhow::Result<u64> {
    let opened = cluster
        .sessions(at)?
        .open_session(OpenSessionRequest::default())
        .await?;
    let request = request(opened.into_inner().session_id, 1, name);
    Ok(grant(cluster, at, request).await?.token)
}

/// Goes on in the recorded sessions, which have no secret.
pub(super) async fn check_sessions_go_on(cluster: &Cluster) -> anyhow::Result<()> {
    let election = lock("late/election")?;
    let (leader, bob) = (&election.holders[0], election.waiters[0].session_id);
    let alice = leader.session_id;
    let keep_alive = KeepAliveRequest {
        session_id: alice,
        ..Default::default()
    };
    cluster.sessions(0)?.keep_alive(keep_alive).await?;

    // Exactly once: the serial of her first request gets its old answer.
    let again = grant(cluster, 0, request(alice, 1, &election.name)).await?;
    ensure!((again.token, again.holds) == (leader.token, 1), "{again:?}");

    check_leader(cluster, "alice:2").await?;
    let resign = pb::ReleaseRequest {
        session_id: alice,
        serial: 101,
        operation: Some(pb::ReleaseOperation {
            name: election.name.clone(),
            token: leader.token,
        }),
        ..Default::default()
    };
    cluster.locks(0)?.release(resign).await?;
    let name = election.name.clone();
    let now = cluster
        .locks(0)?
        .get_lock(pb::GetLockRequest { name })
        .await?;
    let elected = now
        .into_inner()
        .lock
        .and_then(|mut lock| lock.holders.pop());
    let elected = elected.context("nobody leads")?;
    ensure!(elected.session_id == bob, "{elected:?}");
    let same_shard = locks()?
        .into_iter()
        .filter(|lock| lock.shard == election.shard);
    let mut before = same_shard.flat_map(|lock| lock.holders);
    ensure!(
        before.all(|holder| holder.token < elected.token),
        "{elected:?}"
    );
    check_leader(cluster, "bob:1").await
}

/// Lets each old session release what it holds, and then what it is granted in turn, until only barriers are left.
pub(super) async fn check_every_hold_is_released(cluster: &Cluster) -> anyhow::Result<()> {
    let mut service = cluster.locks(0)?;
    // Above the serials that the sessions have used.
    let mut serial = 200;
    loop {
        let listed = service.list_locks(pb::ListLocksRequest::default()).await?;
        let locks = listed.into_inner().locks;
        let held = locks
            .iter()
            .find_map(|lock| Some((lock, lock.holders.first()?)));
        let Some((lock, holder)) = held else {
            let are_barriers = locks.iter().all(|lock| lock.name.ends_with("/barrier"));
            ensure!(are_barriers, "{locks:#?}");
            return Ok(());
        };
        ensure!(serial < 400, "{} is still held", lock.name);
        serial += 1;
        let release = pb::ReleaseRequest {
            session_id: holder.session_id,
            serial,
            operation: Some(pb::ReleaseOperation {
                name: lock.name.clone(),
                token: holder.token,
            }),
            ..Default::default()
        };
        service.release(release).await.context(lock.name.clone())?;
    }
}

/// Checks that clients see an election with this value.
async fn check_leader(cluster: &Cluster, value: &str) -> anyhow::Result<()> {
    let shown = cluster
        .lockstepctl(&["elect", "show", "late/election"])
        .await?;
    ensure!(shown.contains("is led by") && shown.contains(value), shown);
    Ok(())
}
