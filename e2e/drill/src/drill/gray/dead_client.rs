//! A client that dies as a fault begins. It has a session at home in every shard, and each holds a lock in every shard.
//!
//! Invariant: once it is set up, nothing renews or closes its sessions, so only their expiry frees the locks.

use std::{collections::BTreeMap, time::Duration};

use futures::future::{join_all, try_join_all};
use lockstep_client::Client;
use lockstep_harness::{cluster::Cluster, console::say, credentials::client_config, poll::until};
use lockstep_model::{SessionId, ShardId, ring::Ring};
use lockstep_proto::{
    lock::v1::{AcquireOperation, AcquireRequest, LockMode, LockSpec, NoWait, Wait, wait},
    session::v1::{KeepAliveRequest, OpenSessionRequest, OpenSessionResponse},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{HOLD, TICK};
use crate::load::Arena;

/// Of its sessions.
pub(super) const TTL: Duration = Duration::from_secs(5);

/// A session for each shard.
type Homes = Mutex<BTreeMap<ShardId, OpenSessionResponse>>;

pub(super) struct DeadClient {
    /// Looks at the locks.
    witness: Client,
    locks: Vec<String>,
}

impl DeadClient {
    pub(super) async fn create(cluster: &Cluster, arena: &Arena) -> anyhow::Result<Self> {
        let witness = Client::connect(client_config(cluster.endpoints())).await?;
        let locks: Vec<String> = arena.quiet.values().map(|lock| lock.name.clone()).collect();
        let homes = Homes::default();
        // On a busy machine the set-up takes longer than a TTL.
        let renewing = async {
            loop {
                sleep(TTL / 5).await;
                if let Err(error) = renew(cluster, &homes).await {
                    break error;
                }
            }
        };
        tokio::select! {
            held = hold(cluster, &homes, &locks) => held?,
            error = renewing => return Err(error),
        }
        renew(cluster, &homes).await?;
        Ok(Self { witness, locks })
    }

    /// How long it takes until all its locks are free; none if the fault is over before.
    pub(super) async fn expiry(&self) -> Option<Duration> {
        let begin = Instant::now();
        let free = until("a dead client's locks are free", HOLD, || async {
            sleep(TICK).await;
            let locks = try_join_all(self.locks.iter().map(|lock| self.witness.get_lock(lock)));
            let locks = locks.await.map_err(|error| error.to_string())?;
            let held = locks.iter().filter(|lock| !lock.holders.is_empty());
            let held: Vec<_> = held.map(|lock| (lock.shard, lock.holders.len())).collect();
            match held.is_empty() {
                true => Ok(begin.elapsed()),
                false => Err(format!("holders by shard: {held:?}")),
            }
        });
        let free = free.await;
        free.inspect_err(|late| say(format_args!("  {late}"))).ok()
    }
}

async fn hold(cluster: &Cluster, homes: &Homes, locks: &[String]) -> anyhow::Result<()> {
    let shards = cluster.options().lock_shard_count();
    let (ring, mut sessions) = (Ring::new(shards), cluster.sessions(0)?);
    let open = OpenSessionRequest {
        ttl_ms: u64::try_from(TTL.as_millis())?,
        ..OpenSessionRequest::default()
    };
    // Ids are random, and with them the homes.
    while homes.lock().len() < shards as usize {
        let opened = sessions.open_session(open.clone()).await?.into_inner();
        let home = ring.shard_of_session(SessionId(opened.session_id));
        homes.lock().insert(home, opened);
    }
    let (opened, service) = (homes.lock().clone(), cluster.locks(0)?);
    let held = opened.values().map(|session| async {
        for lock in locks {
            service.clone().acquire(share(session, lock)).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(held).await.map(drop)
}

async fn renew(cluster: &Cluster, homes: &Homes) -> anyhow::Result<()> {
    let (opened, service) = (homes.lock().clone(), cluster.sessions(0)?);
    let renewed = opened.values().map(|session| async {
        let request = KeepAliveRequest {
            session_id: session.session_id,
            session_secret: session.session_secret.clone(),
        };
        service.clone().keep_alive(request).await
    });
    // Like a client, it leaves a shard that does not answer to the next renewal.
    let failures = join_all(renewed).await.into_iter().filter_map(Result::err);
    let mut lasting = failures.filter(|status| status.code() != Code::Unavailable);
    lasting.next().map_or(Ok(()), |status| Err(status.into()))
}

fn share(session: &OpenSessionResponse, lock: &str) -> AcquireRequest {
    AcquireRequest {
        session_id: session.session_id,
        session_secret: session.session_secret.clone(),
        operation: Some(AcquireOperation {
            locks: vec![LockSpec {
                name: lock.to_owned(),
                mode: LockMode::Shared.into(),
                ..LockSpec::default()
            }],
            wait: Some(Wait {
                wait: Some(wait::Wait::NoWait(NoWait {})),
            }),
            ..AcquireOperation::default()
        }),
        ..AcquireRequest::default()
    }
}
