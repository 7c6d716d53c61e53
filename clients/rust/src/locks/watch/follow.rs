//! The task of a watch: asks one node after another, and passes on what they report.
//!
//! Invariant: it reads nothing before everything earlier has been passed on, so a slow reader slows
//! the node down. It pauses before it asks again. A node without news is left alone: it ends the watch by itself
//! if it does not hear the shard's leader, and the connection's pings notice one that is gone.

use lockstep_model::id::ShardId;
use lockstep_proto::lock::v1::{WatchRequest, WatchResponse, watch_request::Target};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tonic::{Status, Streaming};

use super::{
    WatchEvent,
    state::{Step, WatchState},
};
use crate::{
    address::Address,
    backoff,
    client::Client,
    config::ATTEMPTS_PER_TIMEOUT,
    error::{Disposition, Reason, RequestError},
    placement::Key,
};

/// What becomes of a stream.
enum End {
    /// Nobody watches any more, or the cluster refuses: it is over.
    Over,
    /// The node served it, and another is to go on.
    Served,
    /// The node did not serve it; in words.
    Failed(String),
}

struct Task {
    client: Client,
    key: Key,
    target: Target,
    state: WatchState,
    steps: mpsc::Sender<Result<Step, RequestError>>,
    /// Whether the one who watches was told that nobody serves the watch.
    interrupted: bool,
}

/// Runs until nobody watches any more, or the cluster refuses.
pub(super) async fn run(
    client: Client,
    key: Key,
    target: Target,
    state: WatchState,
    steps: mpsc::Sender<Result<Step, RequestError>>,
) {
    let task = Task {
        client,
        key,
        target,
        state,
        steps,
        interrupted: false,
    };
    task.run().await;
}

impl Task {
    async fn run(mut self) {
        let mut failures = 0;
        let mut before = None;
        loop {
            let mut last = "no node is known".to_owned();
            let mut served = false;
            let mut candidates = self.client.candidates(&self.key);
            candidates.sort_by_key(|address| before.as_ref() == Some(address));
            for address in candidates {
                match self.follow(&address).await {
                    End::Over => return,
                    End::Served => {
                        served = true;
                        before = Some(address);
                        break;
                    }
                    End::Failed(words) => last = format!("{address}: {words}"),
                }
            }
            failures = if served { 1 } else { failures + 1 };
            if !served && !self.interrupted {
                self.interrupted = true;
                if !self.tell(WatchEvent::Interrupted { cause: last }).await {
                    return;
                }
            }
            sleep(backoff::pause(failures)).await;
        }
    }

    /// Follows one node until it ends the watch, or is gone.
    async fn follow(&mut self, address: &Address) -> End {
        let request = WatchRequest {
            target: Some(self.target.clone()),
            after: self.state.after(),
        };
        let patience = self.client.request_timeout() / ATTEMPTS_PER_TIMEOUT;
        let mut service = self.client.channels().locks(address);
        let mut messages = match timeout(patience, service.watch(request)).await {
            Err(_) => return End::Failed("no answer".to_owned()),
            Ok(Err(status)) => return self.refused(&status, false).await,
            Ok(Ok(response)) => response.into_inner(),
        };
        if std::mem::take(&mut self.interrupted) && !self.tell(WatchEvent::Resumed).await {
            return End::Over;
        }
        let end = self.hear(&mut messages).await;
        self.state.broken_off();
        end
    }

    async fn hear(&mut self, messages: &mut Streaming<WatchResponse>) -> End {
        let mut served = false;
        loop {
            let message = match messages.message().await {
                Ok(None) if served => return End::Served,
                Ok(None) => return End::Failed("it ended the watch".to_owned()),
                Err(status) => return self.refused(&status, served).await,
                Ok(Some(message)) => message,
            };
            served = true;
            for step in self.state.take(message) {
                if self.steps.send(Ok(step)).await.is_err() {
                    return End::Over;
                }
            }
        }
    }

    async fn refused(&mut self, status: &Status, served: bool) -> End {
        let error = self.client.channels().error(status);
        if error.reason == Reason::WatchCompacted {
            let shard = error.metadata.get("shard");
            let shard = shard.and_then(|shard| shard.parse().ok()).map(ShardId);
            self.state.lose(shard);
            return End::Served;
        }
        match error.disposition() {
            Disposition::Retry if served => End::Served,
            Disposition::Retry => End::Failed(error.to_string()),
            Disposition::Final | Disposition::SessionOver => {
                // Whoever does not watch any more need not know.
                let _nobody = self.steps.send(Err(error.into())).await;
                End::Over
            }
        }
    }

    /// False if nobody watches any more.
    async fn tell(&self, event: WatchEvent) -> bool {
        let step = Step::Tell {
            event,
            position: None,
        };
        self.steps.send(Ok(step)).await.is_ok()
    }
}
