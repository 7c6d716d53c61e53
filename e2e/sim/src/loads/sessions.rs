//! Clients renew sessions through any node, often at the last moment, and abandon some.
//!
//! Checks: a session lasts for its TTL after each confirmed keep-alive, and an abandoned one ends.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::ensure;
use lockstep_proto::session::v1::{self as pb, session_service_client::SessionServiceClient};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::{Code, transport::Channel};

use super::{Load, Verdict, report_failure};
use crate::{
    admin::{connect, eventually},
    cluster::hosts,
    plan::Plan,
    random::{MILLISECOND, SECOND},
};

const CLIENTS: usize = 16;
/// Tells these sessions from those of other loads.
const LABEL: &str = "last-moment";
/// Checkpoints count whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct Sessions {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

struct Shared {
    nodes: Vec<SessionServiceClient<Channel>>,
    renewals: [AtomicU64; CLIENTS],
}

impl Sessions {
    pub fn start(plan: &Plan) -> Self {
        let shared = Arc::new(Shared {
            nodes: hosts(plan.nodes)
                .map(connect)
                .map(SessionServiceClient::new)
                .collect(),
            renewals: Default::default(),
        });
        let clients = (0..CLIENTS)
            .map(|id| report_failure(Arc::clone(&shared).run_client(id)))
            .collect();
        Self { shared, clients }
    }
}

impl Shared {
    fn any_node(&self) -> SessionServiceClient<Channel> {
        self.nodes[rand::random_range(0..self.nodes.len())].clone()
    }

    async fn run_client(self: Arc<Self>, id: usize) -> anyhow::Result<Infallible> {
        let mut node = self.any_node();
        loop {
            let request = pb::OpenSessionRequest {
                ttl_ms: rand::random_range(1_000..3_000),
                labels: [(LABEL.to_owned(), id.to_string())].into(),
                priority: 0,
            };
            let sent = Instant::now();
            if let Ok(Ok(opened)) = timeout(SECOND, node.open_session(request)).await {
                self.renew(id, &mut node, opened.get_ref(), sent).await?;
            } else {
                node = self.any_node();
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn renew(
        &self,
        id: usize,
        node: &mut SessionServiceClient<Channel>,
        session: &pb::OpenSessionResponse,
        mut renewed: Instant,
    ) -> anyhow::Result<()> {
        let ttl = Duration::from_millis(session.ttl_ms);
        for round in 0..rand::random_range(1..16) {
            // The first is in time even on a slow link.
            let margin = if round == 0 {
                ttl * 3 / 4..ttl
            } else if rand::random_ratio(1, 4) {
                Duration::ZERO..ttl
            } else {
                30 * MILLISECOND..150 * MILLISECOND
            };
            sleep_until(renewed + ttl - rand::random_range(margin)).await;
            let request = pb::KeepAliveRequest {
                session_id: session.session_id,
                session_secret: session.session_secret.clone(),
            };
            let sent = Instant::now();
            let answer = node.keep_alive(request).await;
            if answer.is_err() || rand::random_ratio(1, 4) {
                *node = self.any_node();
            }
            match answer {
                Ok(_) => {
                    tracing::debug!(session = session.session_id, ?ttl, took = ?sent.elapsed(), "renewed");
                    renewed = sent;
                    self.renewals[id].fetch_add(1, Ordering::Relaxed);
                }
                Err(status) if status.code() == Code::NotFound => {
                    ensure!(
                        renewed.elapsed() + ROUNDING > ttl,
                        "session {} with a TTL of {ttl:?} is gone {:?} after its renewal: {}",
                        session.session_id,
                        renewed.elapsed(),
                        status.message()
                    );
                    break;
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        Ok(())
    }
}

impl Load for Sessions {
    fn progress(&self) -> Vec<u64> {
        self.shared
            .renewals
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .collect()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async move {
            let have_ended = async || {
                let request = pb::ListSessionsRequest::default();
                let listed = self
                    .shared
                    .any_node()
                    .list_sessions(request)
                    .await?
                    .into_inner();
                let left = listed
                    .sessions
                    .iter()
                    .find(|it| it.labels.contains_key(LABEL));
                ensure!(
                    left.is_none() && listed.next_page_token.is_empty(),
                    "{left:?}"
                );
                Ok(Vec::new())
            };
            eventually("all abandoned sessions have ended", have_ended).await
        })
    }
}
