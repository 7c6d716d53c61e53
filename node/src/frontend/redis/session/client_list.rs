//! `CLIENT LIST`: the caller's connections to all nodes.
//!
//! Invariant: every node filters by the caller's user, and one that does not answer in time is left out.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use lockstep_model::{ShardId, meta::NodeRecord};
use lockstep_proto::raft::v2 as wire;
use tokio::{sync::Semaphore, time::timeout};

use super::Session;
use crate::{
    cluster::router::Router,
    service::redis::{
        commands::word,
        number,
        reply::{Error, Outcome, Reply, quote},
        reply_charge::ReplyCharge,
    },
};

/// How long a node may take to list its clients.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Lists that are gathered at once. Each can take megabytes before its size is known, and can be charged.
static GATHERING: Semaphore = Semaphore::const_new(8);

/// The ids that the arguments ask for; none for all.
fn wanted_ids(filter: &[Bytes]) -> Result<Vec<u64>, Error> {
    match filter {
        [] => Ok(Vec::new()),
        [name, ids @ ..] if word(name) == "id" && !ids.is_empty() => {
            let ids = ids.iter().map(|id| number::argument(id));
            ids.map(|id| id.map(i64::cast_unsigned)).collect()
        }
        _ => Err(Error::SYNTAX),
    }
}

/// The field that marks the lines of a type of client. No client is a master or a replica.
fn flags_of(kind: &[u8]) -> Result<&'static str, Error> {
    match word(kind).as_str() {
        "normal" => Ok(" flags=N "),
        "pubsub" => Ok(" flags=P "),
        "master" => Ok(" flags=M "),
        "replica" | "slave" => Ok(" flags=S "),
        _ => Err(Error::new(format_args!(
            "Unknown client type '{}'",
            quote(kind)
        ))),
    }
}

/// None if the node does not answer.
async fn ask(
    router: &Router,
    node: &NodeRecord,
    user: Option<&str>,
    ids: &[u64],
) -> Option<String> {
    let peer = router.peers().get(node.node, &node.peer_address).ok()?;
    let request = wire::ListRedisClientsRequest {
        to: Some(router.peers().addressee(node.node, ShardId::META)),
        user: user.map(str::to_owned),
        ids: ids.to_vec(),
    };
    let mut client = peer.client();
    let answer = timeout(
        peer.liveness.timeout(NODE_TIMEOUT),
        client.list_redis_clients(request),
    );
    Some(answer.await.ok()?.ok()?.into_inner().lines)
}

impl Session {
    pub(super) async fn list_clients(&mut self, filter: &[Bytes]) -> Outcome {
        let (flags, ids) = match filter {
            [name, kind] if word(name) == "type" => (Some(flags_of(kind)?), Vec::new()),
            _ => (None, wanted_ids(filter)?),
        };
        let user = self.client.with_profile(|it| it.user.clone());
        let user = user.as_deref();
        let _turn = GATHERING.acquire().await;
        let mut lines = self.services.entry.connected().of_redis(user, &ids);
        // A node that is starting knows only its own.
        if let Ok(router) = self.services.entry.router() {
            let mut others = router.directory().nodes();
            others.retain(|node| node.node != router.directory().me);
            let answers = join_all(others.iter().map(|node| ask(&router, node, user, &ids)));
            lines.extend(answers.await.into_iter().flatten());
        }
        if let Some(flags) = flags {
            let all = lines.split_inclusive('\n');
            lines = all.filter(|line| line.contains(flags)).collect();
        }
        let base = self.charge.bytes();
        ReplyCharge::of_connection(&mut self.charge, base).encode(lines.len())?;
        Ok(Reply::Text(lines))
    }
}
