//! Puts a question to the nodes, this one included.
//!
//! Invariant: every node that was asked has an answer, or is named as silent.

use std::time::Duration;

use futures::future::join_all;
use lockstep_model::{NodeId, ShardId, meta::NodeRecord};
use lockstep_proto::raft::v2::{self as wire, diagnose_request::Question};
use tokio::{sync::Semaphore, time::timeout};

use super::{local, measure::MAX_SCAN_TIME};
use crate::{cluster::router::Router, error::fault::Fault, service::context::EntryPoint};

/// How long a node may take for what it has at hand.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Questions that a node has under way at once. The answers to each can take megabytes.
const MAX_GATHERING: usize = 8;

/// Serves the diagnostics.
pub struct DiagnosticsServer {
    pub(super) entry: EntryPoint,
    turns: Semaphore,
}

/// What the nodes have said.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) answers: Vec<(NodeRecord, wire::DiagnoseResponse)>,
    /// The names of the others.
    pub(super) unanswered: Vec<String>,
}

impl DiagnosticsServer {
    pub(super) const fn new(entry: EntryPoint) -> Self {
        let turns = Semaphore::const_new(MAX_GATHERING);
        Self { entry, turns }
    }

    pub(super) async fn ask_all(&self, question: Question) -> Result<Gathered, Fault> {
        self.ask_each(&|_| Some(question.clone())).await
    }

    /// Asks the nodes for which there is a question.
    pub(super) async fn ask_each(
        &self,
        question: &(dyn Fn(NodeId) -> Option<Question> + Sync),
    ) -> Result<Gathered, Fault> {
        let router = &*self.entry.router()?;
        let nodes = router.directory().nodes().into_iter();
        let asked: Vec<_> = nodes
            .filter_map(|it| Some((question(it.node)?, it)))
            .collect();
        // Scans have small answers, and take turns where they run. Here they would hold up all other questions.
        let _turn = match asked.iter().any(|(question, _)| is_scan(question)) {
            true => None,
            false => self.turns.acquire().await.ok(),
        };
        let mut asking = Vec::new();
        for (question, node) in asked {
            asking.push(async move { (self.ask(router, &node, question).await, node) });
        }
        let mut gathered = Gathered::default();
        for (answer, node) in join_all(asking).await {
            match answer {
                Some(answer) => gathered.answers.push((node, answer)),
                None => gathered.unanswered.push(node.name),
            }
        }
        Ok(gathered)
    }

    async fn ask(
        &self,
        router: &Router,
        node: &NodeRecord,
        question: Question,
    ) -> Option<wire::DiagnoseResponse> {
        if node.node == router.directory().me {
            return local::answer(&self.entry, Some(question)).await.ok();
        }
        let peer = router.peers().get(node.node, &node.peer_address).ok()?;
        let limit = match is_scan(&question) {
            true => MAX_SCAN_TIME + NODE_TIMEOUT,
            false => NODE_TIMEOUT,
        };
        let request = wire::DiagnoseRequest {
            to: Some(router.peers().addressee(node.node, ShardId::META)),
            question: Some(question),
        };
        let mut client = peer.client();
        let answer = timeout(peer.liveness.timeout(limit), client.diagnose(request));
        Some(answer.await.ok()?.ok()?.into_inner())
    }
}

const fn is_scan(question: &Question) -> bool {
    matches!(question, Question::LargestKeys(_))
}

/// How many rows a request asks for.
pub(super) fn limit(asked: u32, default: u32, most: u32) -> Result<u32, Fault> {
    match asked {
        0 => Ok(default),
        _ if asked <= most => Ok(asked),
        _ => Err(Fault::invalid(
            "limit",
            format!("is {asked}; must be at most {most}"),
        )),
    }
}

/// Rows of each kind in a ranking, if the request names no number.
pub(super) const DEFAULT_RANKED: u32 = 10;
/// The most that it may name.
pub(super) const MAX_RANKED: u32 = 100;

/// The first `limit` items of each kind. They are sorted by kind.
pub(super) fn first_of_each_kind<T>(items: &mut Vec<T>, limit: u32, kind: fn(&T) -> i32) {
    let (mut present, mut count) = (None, 0);
    items.retain(|item| {
        let is_same = present.replace(kind(item)) == Some(kind(item));
        count = if is_same { count + 1 } else { 1 };
        count <= limit
    });
}
