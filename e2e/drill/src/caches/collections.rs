//! Clients of a hash, a set, a sorted set and a list on the Redis port, with blocking pops.
//!
//! Each key's history has to be linearizable, so an element may vanish only into a pop whose reply was lost. A journal
//! shows that each acknowledged transaction and script was applied exactly once.

mod history;
mod model;
mod request;

use std::{mem, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_harness::{figure::Figures, poll::until};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use redis::{aio::MultiplexedConnection, cmd};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{
    history::History,
    model::Operation,
    request::{Form, JOURNAL, Request},
};
use super::{
    Ledger, SERVE_LIMIT, Summary,
    redis::{MAX_THINKING_MS, PATIENCE, PAUSE, STAY, connect, is_unknown},
};
use crate::{history::Moment, linear::Span};

/// Few, because judging takes exponential time in the writes that a fault leaves unknown.
const CLIENTS: usize = 6;

/// See the module.
pub struct CollectionLoad {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
    rng: StdRng,
}

struct Shared {
    nodes: Vec<SocketAddr>,
    /// For its clock and its cycle.
    ledger: Arc<Ledger>,
    history: Mutex<History>,
    stop: CancellationToken,
}

impl CollectionLoad {
    /// Starts clients of these Redis ports.
    pub fn start(nodes: Vec<SocketAddr>, ledger: &Arc<Ledger>, rng: &mut StdRng) -> Self {
        let shared = Arc::new(Shared {
            nodes,
            ledger: Arc::clone(ledger),
            history: Mutex::default(),
            stop: CancellationToken::new(),
        });
        let mut fork = || StdRng::seed_from_u64(rng.random());
        let clients = (0..CLIENTS)
            .map(|_| Arc::clone(&shared).run_client(fork()))
            .collect();
        Self {
            shared,
            clients,
            rng: fork(),
        }
    }

    /// Waits until a blocking pop returns an element after now.
    ///
    /// # Errors
    /// If that takes longer than a minute.
    pub async fn serving(&self) -> anyhow::Result<()> {
        let before = self.shared.history.lock().blocking_pops;
        let again = until("a blocking pop gets an element", SERVE_LIMIT, || async {
            let history = self.shared.history.lock();
            let has_grown = history.blocking_pops > before;
            has_grown
                .then_some(())
                .ok_or_else(|| format!("none has; errors: {:?}", history.errors))
        });
        Ok(again.await?)
    }

    /// Stops the clients, reads everything once more, and adds what the histories show.
    ///
    /// # Errors
    /// If the keys cannot be read.
    pub async fn finish(
        mut self,
        summary: &mut Summary,
        figures: &mut Figures,
    ) -> anyhow::Result<()> {
        self.shared.stop.cancel();
        self.clients.join_all().await;
        let give_up = Instant::now() + SERVE_LIMIT;
        let journal = loop {
            match self.shared.read_all(&mut self.rng).await {
                Err(_) if Instant::now() < give_up => sleep(PAUSE).await,
                read => break read?,
            }
        };
        let history = mem::take(&mut *self.shared.history.lock());
        figures.note("collection_operations", history.last_id as f64, "count");
        figures.note("blocking_pops", history.blocking_pops as f64, "count");
        history.judge(&journal, summary);
        Ok(())
    }
}

impl Shared {
    async fn run_client(self: Arc<Self>, mut rng: StdRng) {
        let served = self.ledger.progress.add_client();
        let mut open = None;
        while !self.stop.is_cancelled() && self.history.lock().errors.is_empty() {
            if open.is_none() || rng.random_ratio(1, STAY) {
                open = connect(&self.nodes, &mut rng).await;
            }
            let mut pause = PAUSE;
            if let Some(mut connection) = open.take() {
                let request = Request::random(&mut rng, self.ledger.key(0).cycle, self.next_id());
                if self.record(&mut connection, request).await {
                    served.increment();
                    open = Some(connection);
                    pause = Duration::from_millis(rng.random_range(0..=MAX_THINKING_MS));
                }
            }
            sleep(pause).await;
        }
    }

    fn next_id(&self) -> u64 {
        let mut history = self.history.lock();
        history.last_id += 1;
        history.last_id
    }

    /// Runs a request. True if it was answered.
    async fn record(&self, connection: &mut MultiplexedConnection, request: Request) -> bool {
        let begun = self.ledger.now();
        let reply = timeout(PATIENCE, request.run(connection)).await;
        let mut history = self.history.lock();
        let (ended, deed) = match reply {
            Ok(Ok(done)) => {
                match request.form {
                    // A timeout promises only that nothing was taken: earlier waiters may have been ahead all along.
                    Form::Blocking(_) if done == Operation::Pop(Some(None)) => return true,
                    Form::Blocking(_) => history.blocking_pops += 1,
                    Form::Transaction(id) | Form::Script(id) => history.journaled.push(id),
                    Form::Plain => {}
                }
                (self.ledger.now(), done)
            }
            Ok(Err(error)) if error.code() == Some("TRYAGAIN") => return false,
            Ok(Err(error)) if error.code() == Some("OOM") && self.ledger.allows_out_of_memory() => {
                return false;
            }
            Ok(Err(error)) if !is_unknown(&error) => {
                history
                    .errors
                    .push(format!("{request:?} is refused: {error}"));
                return false;
            }
            Ok(Err(_)) | Err(_) if matches!(request.operation, Operation::Read(_)) => return false,
            Ok(Err(_)) | Err(_) => (Moment::NEVER, request.operation),
        };
        history
            .spans
            .entry(request.key)
            .or_default()
            .push(Span { begun, ended, deed });
        ended < Moment::NEVER
    }

    /// Records a read of each key, and returns the journal.
    async fn read_all(&self, rng: &mut StdRng) -> anyhow::Result<Vec<u64>> {
        let mut connection = connect(&self.nodes, rng)
            .await
            .context("no Redis port answers")?;
        let keys: Vec<_> = self.history.lock().spans.keys().copied().collect();
        for key in keys {
            let (operation, form) = (Operation::Read(Vec::new()), Form::Plain);
            let read = Request {
                key,
                operation,
                form,
            };
            ensure!(
                self.record(&mut connection, read).await,
                "{key:?} cannot be read"
            );
        }
        let mut read = cmd("LRANGE");
        read.arg(JOURNAL).arg(0).arg(-1);
        Ok(timeout(PATIENCE, read.query_async(&mut connection)).await??)
    }
}
