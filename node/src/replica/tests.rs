//! What a leader answers beside its log, on a node alone.

use lockstep_model::{Command, Millis, Priority, SessionCommand, SessionId};

use crate::{net::request::RequestError, server::replica_host::tests::Alone};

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
