//! What a leader answers beside its log, on a node alone.

use lockstep_model::{Command, SessionCommand, SessionId};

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
