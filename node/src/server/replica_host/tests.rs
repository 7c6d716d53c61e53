//! How replicas are let in and what becomes of what is left of them, without processes.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use lockstep_model::{
    ClusterId, Command, Millis, Priority, Reply, SessionCommand, SessionId,
    meta::{ClusterView, NodeRecord, Settings},
    placement,
    session::Labels,
};
use openraft::{
    RaftLogReader as _, ServerState,
    async_runtime::WatchReceiver as _,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _},
};

use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::{
    cluster::status,
    net::{
        directory::Directory,
        peer::Peers,
        request::{Request, RequestError, Response},
        transport::{Dialer, tls::Tls},
    },
    process::{
        boot_time::BootTime,
        config::{self, Flags},
        memory::Memory,
    },
    raft::{
        snapshot_pace::Pace,
        types::{Entry, LeaderId, LogId, Membership, Payload, Vote},
    },
    storage::identity::{Founding, PLANNED},
    telemetry::logged_errors::logged_errors,
};

const SHARD: ShardId = ShardId(1);
/// Far longer than anything takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// Of a node, by tables that place everything on nodes 1 to 3, or on the first alone.
fn host(storage: &Arc<Storage>, node: u64, holders: usize) -> ReplicaHost {
    host_at(storage, node, holders, 7)
}

/// The same, with tables of a revision.
fn host_at(storage: &Arc<Storage>, node: u64, holders: usize, revision: u64) -> ReplicaHost {
    let settings = Settings {
        shards: 1,
        lock_shards: 1,
        replication_factor: u32::try_from(holders).unwrap(),
        ring_version: 1,
    };
    let record = |id| NodeRecord {
        node: NodeId(id),
        name: format!("node-{id}"),
        client_address: format!("node-{id}:7400"),
        peer_address: format!("node-{id}:7401"),
        zone: String::new(),
        version: String::new(),
    };
    let nodes: Vec<_> = (1..=4).map(record).collect();
    let cluster = ClusterId([1; 16]);
    let plan = ClusterView {
        cluster,
        settings,
        placement: placement::place(&settings, &nodes[..holders]).unwrap(),
        nodes,
        last_node: NodeId(4),
        revision,
        lifecycles: BTreeMap::new(),
        version: lockstep_model::VersionRange::SUPPORTED.min,
    };
    let identity = Identity {
        cluster,
        node: NodeId(node),
        state: Founding::Active,
        plan: plan.clone(),
    };
    let config = config::load(&Flags {
        peer_listen: Some("127.0.0.1:9001".into()),
        initial_nodes: Some("127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003".into()),
        ..Flags::default()
    });
    let config = config.unwrap();
    let stop = CancellationToken::new();
    let pace = Pace::new(config.snapshot_bytes_per_second);
    let directory = Arc::new(Directory::new(identity.node, plan));
    let dialer = Dialer::new(BTreeMap::new(), Tls::OFF);
    let peers = Peers::new(Arc::clone(&directory), dialer, pace, stop.clone());
    let memory = Arc::new(Memory::new(None));
    let cache = Cache::new(identity.node, directory.data_shards(), Duration::ZERO, 0);
    let node = NodeContext {
        broker: Arc::new(Broker::new(&directory, memory.buffers())),
        router: Arc::new(Router::new(directory, Arc::new(peers))),
        cache: Arc::new(cache),
        programs: crate::service::cache::program::queue::Programs::default(),
        redis: crate::service::redis::interpreter::Interpreter::default(),
        storage: Arc::clone(storage),
        memory,
    };
    let authorizer = Authorizer::open(None, config::AllowedHosts::default()).unwrap();
    ReplicaHost::new(config, identity, &node, authorizer, stop)
}

/// A node that died when it had stored the tables, and before it deleted the replica.
#[tokio::test]
async fn what_is_left_of_a_replica_is_deleted_as_soon_as_it_can_be_and_its_promises_stay() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(dir.path()).unwrap());
    let last = LogId {
        leader_id: LeaderId {
            term: 3,
            node_id: 1,
        },
        index: 0,
    };
    let vote = Vote::new(5, 2);
    let mut log = storage.log_store(SHARD).await.unwrap();
    let entry = Entry {
        log_id: last,
        payload: Payload::Blank,
    };
    log.save_vote(&vote).await.unwrap();
    // Last, so that only the journal has it.
    log.blocking_append([entry]).await.unwrap();

    let host = host(&storage, 4, 3);
    host.reconcile().await;
    assert!(storage.has_replica(SHARD).unwrap(), "it is in use");
    drop(log);
    host.reconcile().await;
    assert!(!storage.has_replica(SHARD).unwrap());
    assert!(host.left_over.lock().is_empty());
    let mut log = storage.log_store(SHARD).await.unwrap();
    assert_eq!(log.reach(), Some(last));
    let kept = log.get_log_reader().await.read_vote().await.unwrap();
    assert_eq!(kept, Some(vote));
}

/// A log in which node 1 is its group's only member.
async fn with_member(storage: &Storage, shard: ShardId) {
    let log_id = LogId {
        leader_id: LeaderId {
            term: 0,
            node_id: 1,
        },
        index: 0,
    };
    let nodes = BTreeMap::from([(1, PeerAddress("node-1:7401".to_owned()))]);
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    let entry = Entry {
        log_id,
        payload: Payload::Membership(members),
    };
    let mut log = storage.log_store(shard).await.unwrap();
    log.blocking_append([entry]).await.unwrap();
}

/// The first one takes long to open: it is not open before the other can be reached.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_reached_while_another_is_being_opened_and_the_node_is_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(dir.path()).unwrap());
    let host = host(&storage, 1, 1);
    let (opener, router) = (Arc::clone(&host.opener), Arc::clone(&host.router));
    let opening = host.open_each(|shard| {
        let (opener, router) = (Arc::clone(&opener), Arc::clone(&router));
        async move {
            while shard == ShardId::META && router.replica(SHARD).is_none() {
                sleep(Duration::from_millis(5)).await;
            }
            if shard == ShardId::META {
                let why = status::ready(&router).unwrap_err();
                assert!(why.contains("being opened"), "{why}");
            }
            opener.open(shard).await
        }
    });
    timeout(PATIENCE, opening).await.unwrap();
    assert_eq!(router.replicas().len(), 2);
    assert!(router.is_opened());
}

#[tokio::test]
async fn a_replica_stands_for_election_only_when_it_can_be_reached() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(dir.path()).unwrap());
    with_member(&storage, SHARD).await;
    let host = host(&storage, 1, 1);
    let replica = host.opener.open(SHARD).await.unwrap();
    assert!(!replica.raft.config().enable_elect, "nobody reaches it yet");
    host.let_in(Arc::clone(&replica));
    assert!(host.router.replica(SHARD).is_some());
    let seen = replica.raft.wait(Some(PATIENCE));
    let leads = seen.state(ServerState::Leader, "it stands");
    leads.await.unwrap();
}

/// Whoever waits for a ready node may define something at once.
#[tokio::test]
async fn a_node_is_not_ready_before_the_meta_shard_has_the_plan() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(dir.path()).unwrap());
    let host = host_at(&storage, 4, 3, PLANNED);
    host.router.set_opened();
    let why = status::ready(&host.router).unwrap_err();
    assert!(why.contains("founding plan"), "{why}");
    let mut founded = host.router.directory().view();
    founded.revision = PLANNED + 1;
    host.router.directory().update(founded);
    assert_eq!(status::ready(&host.router), Ok(()));
}

/// The successor is elected at once, without waiting for the end of this replica's lease.
#[tokio::test]
async fn who_hands_the_lead_over_does_not_lead_from_then_on() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(dir.path()).unwrap());
    with_member(&storage, SHARD).await;
    let host = host(&storage, 1, 1);
    let replica = host.opener.open(SHARD).await.unwrap();
    host.let_in(Arc::clone(&replica));
    while !replica.leads() {
        sleep(Duration::from_millis(5)).await;
    }
    replica.hand_over(NodeId(2)).await.unwrap();
    assert!(!replica.leads());
}

/// A node without others, which leads its only data shard.
pub(crate) struct Alone {
    pub(crate) router: Arc<Router>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) replica: Arc<Replica>,
    host: ReplicaHost,
    _dir: TempDir,
}

impl Alone {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let storage = Arc::new(Storage::open(dir.path()).unwrap());
        with_member(&storage, SHARD).await;
        let host = host(&storage, 1, 1);
        let replica = Box::pin(host.opener.open(SHARD)).await.unwrap();
        host.let_in(Arc::clone(&replica));
        while !replica.clock.runs_in(replica.term()) || !replica.time.is_synced() {
            sleep(Duration::from_millis(5)).await;
        }
        Self {
            router: Arc::clone(&host.router),
            cache: Arc::clone(&host.cache),
            replica,
            host,
            _dir: dir,
        }
    }

    /// What its shard answers to a command.
    pub(crate) async fn command(&self, command: Command) -> Result<Reply, RequestError> {
        match self.replica.execute(Request::Command(command)).await? {
            Response::Reply(reply) => Ok(reply),
            other @ (Response::Answer(_) | Response::Body(_) | Response::KeptAlive(_)) => {
                panic!("{other:?}")
            }
        }
    }

    /// The last entry that its shard has applied.
    pub(crate) fn applied(&self) -> u64 {
        let metrics = self.replica.raft.metrics();
        let applied = metrics.borrow_watched().last_applied;
        applied.map_or(0, |last| last.index)
    }

    /// Opens a session of a minute.
    pub(crate) async fn open_session(&self, session: SessionId) {
        let open = SessionCommand::Open {
            session,
            ttl: Millis(60_000),
            priority: Priority(0),
            labels: Labels::default(),
        };
        self.command(Command::Session(open)).await.unwrap();
    }

    /// Lets the clock of its sessions go on until some expire: those.
    pub(crate) fn expired(&self) -> Vec<SessionId> {
        let mut now = BootTime::now();
        loop {
            // A longer step would be time in which the process did not run.
            now += Duration::from_millis(900);
            let expired = self.replica.clock.tick(now, |_silent| ());
            if !expired.is_empty() {
                return expired;
            }
        }
    }
}

/// The search for deadlocks and the timer of hold limits sleep until then.
#[tokio::test]
async fn an_entry_and_a_new_replica_wake_a_task_that_has_not_begun_to_wait() {
    let alone = Alone::start().await;
    let changed = alone.router.state_changed.notified();
    alone.open_session(SessionId(1)).await;
    assert_eq!(changed.now_or_never(), Some(()));
    let changed = alone.router.state_changed.notified();
    alone.router.add(Arc::clone(&alone.replica));
    assert_eq!(changed.now_or_never(), Some(()));
}

/// One task serves all requests of a peer, so one that blocked it would hold up the keep-alives behind it.
#[tokio::test]
async fn a_heavy_entry_blocks_no_request_and_delays_no_keep_alive() {
    let alone = Alone::start().await;
    let (replica, session) = (&alone.replica, SessionId(1));
    alone.open_session(session).await;
    let mut reading = Box::pin(replica.execute(Request::AwaitEnd(SessionId(2))));
    replica.machine.run_heavy(|| {
        let _state = replica.machine.write();
        assert!(reading.as_mut().now_or_never().is_none());
        let kept = replica.execute(Request::KeepAlive(session)).now_or_never();
        assert!(matches!(kept, Some(Ok(Response::KeptAlive(_)))), "{kept:?}");
    });
    let ended = timeout(PATIENCE, reading).await.unwrap();
    assert!(matches!(ended, Ok(Response::Reply(Reply::Refused(_)))));
}

/// They wait for what this replica will never tell them.
#[tokio::test]
async fn who_waits_at_a_replica_that_is_given_up_asks_elsewhere() {
    let alone = Alone::start().await;
    let session = SessionId(1);
    alone.open_session(session).await;
    let waiting = alone.replica.execute(Request::AwaitEnd(session));
    let giving_up = alone
        .host
        .give_up(Arc::clone(&alone.replica), "a test says so");
    let (waited, ()) = tokio::join!(biased; timeout(PATIENCE, waiting), giving_up);
    let error = waited.expect("it waits for ever").unwrap_err();
    assert_eq!(error, RequestError::UnknownOutcome);
    assert!(alone.router.replica(SHARD).is_none());
}

#[tokio::test]
async fn a_replica_that_moves_away_during_the_founding_is_no_failure() {
    let Alone { host, replica, .. } = &Alone::start().await;
    host.close(Arc::clone(replica)).await;
    let began = first_members(&host.identity, replica, Some(NodeId(1))).await;
    assert!(began.is_ok(), "{began:?}");
}

#[tokio::test]
async fn a_replica_that_moves_straight_back_waits_for_its_storage() {
    let Alone {
        host,
        replica,
        _dir,
        ..
    } = Alone::start().await;
    host.close(replica).await;
    while host.storage.is_in_use(SHARD) {
        sleep(Duration::from_millis(5)).await;
    }
    let slow_task = host.storage.hold_closed(SHARD).unwrap();
    assert_eq!(logged_errors(Box::pin(host.reconcile())).await.1, "");

    *host.closed_at.lock().get_mut(&SHARD).unwrap() -= CLOSE_TIMEOUT;
    let ((), errors) = logged_errors(Box::pin(host.reconcile())).await;
    assert!(errors.contains("stays closed"), "{errors}");

    drop(slow_task);
    host.reconcile().await;
    assert!(host.router.replica(SHARD).is_some());
}
