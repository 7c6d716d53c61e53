//! What a leader answers beside its log, on a node alone.

use lockstep_model::{Command, Millis, Priority, SessionCommand, SessionId};
use openraft::{
    RaftNetworkFactory as _, RaftNetworkV2 as _, network::RPCOption, raft::TransferLeaderRequest,
};
use tokio::task::id;

use crate::{
    cluster::replication::network::Network,
    net::request::{Request, RequestError},
    process::boot_time::BootTime,
    raft::{
        task_group,
        types::{PeerAddress, Vote},
    },
    server::replica_host::tests::Alone,
    telemetry::logged_errors::logged_errors,
};

/// Its end would be in the log right after the resumption, whose answer promises a whole TTL.
#[tokio::test]
async fn a_session_whose_expiry_is_under_way_is_not_resumed() {
    let alone = Alone::start().await;
    let session = SessionId(1);
    alone.open_session(session).await;
    let resume = || Command::Session(SessionCommand::Resume { session });
    assert!(alone.command(resume()).await.is_ok());
    assert_eq!(alone.expired(), [session]);
    let resumed = alone.command(resume()).await;
    assert_eq!(resumed, Err(RequestError::NoSession));
}

#[tokio::test]
async fn a_command_that_replicas_could_not_read_is_not_logged() {
    let alone = Alone::start().await;
    let open = Command::Session(SessionCommand::Open {
        session: SessionId(1),
        ttl: Millis(10_000),
        priority: Priority::default(),
        labels: [("host".to_owned(), "a".repeat(100_000))].into(),
    });
    assert!(Command::decode(&open.encode()).is_err());
    let refused = alone.command(open).await;
    assert!(
        matches!(refused, Err(RequestError::Malformed { .. })),
        "{refused:?}"
    );
    alone.open_session(SessionId(1)).await;
}

/// A slow apply must not delay heartbeats.
#[tokio::test]
async fn the_core_is_in_a_task_group_and_the_state_machine_is_not() {
    let alone = Alone::start().await;
    let raft = &alone.replica.raft;
    let in_core = raft.with_raft_state(|_| (id(), task_group::spawn(Box::pin(async { id() }))));
    let (core, member) = in_core.await.unwrap();
    assert_eq!(member.await, Ok(core));
    let machine = raft.with_state_machine(|_| Box::pin(async { id() }));
    assert_ne!(machine.await.unwrap(), core);
}

#[tokio::test]
async fn a_proposal_during_an_orderly_stop_logs_no_error() {
    let alone = Alone::start().await;
    alone.replica.shut_down().await;
    let (proposed, errors) = logged_errors(alone.replica.proposer.propose(Command::Expire)).await;
    assert!(proposed.is_err());
    assert_eq!(errors, "");
}

#[tokio::test]
async fn a_command_of_one_term_is_not_logged_in_another() {
    let alone = Alone::start().await;
    let (proposer, term) = (&alone.replica.proposer, alone.replica.term());
    let enqueue = |term| proposer.in_term(term).enqueue(Command::Expire).unwrap();
    let (outdated, current) = (enqueue(term - 1), enqueue(term));
    assert_eq!(
        outdated.wait().await,
        Err(RequestError::NotLeader { leader: None })
    );
    assert!(current.wait().await.is_ok());
    // Only Raft itself refuses this one, as it does if the term changes under a batch.
    assert!(enqueue(term + 1).wait().await.is_err());
}

/// The lead was lost and won again, and the session was opened in between.
#[tokio::test]
async fn the_session_clock_of_an_earlier_term_answers_nothing() {
    let alone = Alone::start().await;
    let (replica, session) = (&alone.replica, SessionId(1));
    alone.open_session(session).await;
    replica
        .clock
        .start(replica.term() - 1, std::iter::empty(), BootTime::now());
    for request in [Request::KeepAlive(session), Request::AwaitEnd(SessionId(2))] {
        let refusal = replica.execute(request).await.err();
        assert_eq!(refusal, Some(RequestError::NotLeader { leader: None }));
    }
}

#[tokio::test]
async fn a_leader_that_has_voted_for_another_serves_nothing() {
    let alone = Alone::start().await;
    let (replica, session) = (&alone.replica, SessionId(1));
    alone.open_session(session).await;
    let slack = std::time::Duration::from_secs(60);
    assert!(replica.await_lease(slack).await);
    replica.voted_in(replica.term() + 1);
    assert!(!replica.leads() && !replica.is_followed());
    assert!(!replica.await_lease(slack).await);
    assert!(!replica.confirm_for_lease(slack, slack).await);
    let refusal = replica.execute(Request::KeepAlive(session)).await.err();
    assert_eq!(refusal, Some(RequestError::NotLeader { leader: None }));
}

#[tokio::test]
async fn a_handover_ends_the_lease_of_the_term_in_which_it_is_sent() {
    let alone = Alone::start().await;
    let replica = &alone.replica;
    let mut network = Network {
        router: alone.router.clone(),
        shard: replica.shard,
        floor: std::sync::Arc::default(),
        confirmations: replica.confirmations.clone(),
        read_leases: replica.read_leases.clone(),
    };
    let mut link = network
        .new_client(2, &PeerAddress("no address".to_owned()))
        .await;
    let term = replica.term();
    for (term, leads) in [(term - 1, true), (term, false), (term - 1, false)] {
        let request = TransferLeaderRequest::new(Vote::new_committed(term, 1), 2, None);
        let sent = link.transfer_leader(request, RPCOption::new(std::time::Duration::ZERO));
        assert!(sent.await.is_err());
        assert_eq!(replica.leads(), leads, "term {term}");
    }
}
