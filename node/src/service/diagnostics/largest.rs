//! The largest keys, namespaces, locks, queues and tenants of the whole cluster.
//!
//! Invariant: each shard counts once. It is measured on this node if it has a replica, and else at its leader.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, NodeId, Query, ShardId, cache::id::NamespaceId, meta::MAX_NAMES,
    queue::id::QueueId, rule::What, tenant,
};
use lockstep_proto::{
    diagnostics::v1::{self as pb, Kind, LargeItem},
    raft::v2::{self as wire, diagnose_request::Question},
};

use super::{
    gather::{DEFAULT_RANKED, DiagnosticsServer, MAX_RANKED, first_of_each_kind, limit},
    measure::{Sums, add},
    viewer::Viewer,
};
use crate::{auth::Call, cluster::router::Router, error::fault::Fault};

const KINDS: [Kind; 5] = [
    Kind::Key,
    Kind::Namespace,
    Kind::Lock,
    Kind::Queue,
    Kind::Tenant,
];

/// The shards that each node measures.
type Plan = BTreeMap<NodeId, Vec<u32>>;

impl DiagnosticsServer {
    pub(super) async fn list_largest(
        &self,
        call: &Call,
        request: pb::ListLargestRequest,
    ) -> Result<pb::ListLargestResponse, Fault> {
        let (limit, kinds) = (
            limit(request.limit, DEFAULT_RANKED, MAX_RANKED)?,
            kinds(&request)?,
        );
        let (router, viewer) = (self.entry.router()?, Viewer::new(call.caller()));
        let mut response = pb::ListLargestResponse::default();
        let mut plan = plan(&router, &mut response);
        let lock_patterns = match kinds.contains(&Kind::Lock) {
            true => viewer.locks.readable(""),
            false => Vec::new(),
        };
        let sizes = |shards| {
            Question::Sizes(wire::ShardSizesQuestion {
                shards,
                lock_patterns: lock_patterns.clone(),
                lock_limit: limit,
            })
        };
        let (mut sums, mut items) = (Sums::new(), Vec::new());
        for (id, item) in self.measure(&mut plan, &sizes, &mut response).await? {
            match item.kind() {
                kind @ (Kind::Queue | Kind::Namespace) => {
                    add(sums.entry((kind, id)).or_default(), &item);
                }
                Kind::Key
                | Kind::Lock
                | Kind::Tenant
                | Kind::Topic
                | Kind::User
                | Kind::Unspecified => items.push(item),
            }
        }
        let memory: u64 = sums.values().map(|sum| sum.memory_bytes).sum();
        response.memory_bytes = memory + response.lock_memory_bytes;
        name(&router, &mut sums).await?;
        if kinds.contains(&Kind::Key) {
            let keys = self.largest_keys(&viewer, &sums, (&mut plan, limit), &mut response);
            items.extend(keys.await?);
        }
        items.extend(sums.into_values());
        response.items = shown(&viewer, items);
        response.items.retain(|item| kinds.contains(&item.kind()));
        rank(&mut response.items, &request, limit);
        if !viewer.reads_cluster {
            (response.memory_bytes, response.lock_memory_bytes) = (0, 0);
        }
        Ok(response)
    }

    /// Of the namespaces that the viewer may see.
    async fn largest_keys(
        &self,
        viewer: &Viewer,
        sums: &Sums,
        (plan, limit): (&mut Plan, u32),
        response: &mut pb::ListLargestResponse,
    ) -> Result<Vec<LargeItem>, Fault> {
        let mut names = BTreeMap::new();
        for (&(kind, id), sum) in sums {
            if kind == Kind::Namespace && sum.count > 0 && viewer.sees(kind, &sum.name) {
                names.insert(id, &sum.name);
            }
        }
        let question = |shards| {
            Question::LargestKeys(wire::LargestKeysQuestion {
                shards,
                namespace_ids: names.keys().copied().collect(),
                limit,
            })
        };
        let keys = self.measure(plan, &question, response).await?.into_iter();
        let keys = keys.filter_map(|(id, key)| {
            let name = (*names.get(&id)?).clone();
            Some(LargeItem { name, ..key })
        });
        Ok(keys.collect())
    }

    /// Asks each node about its shards. One that does not answer leaves the plan, and is noted in the response.
    async fn measure(
        &self,
        plan: &mut Plan,
        question: &(dyn Fn(Vec<u32>) -> Question + Sync),
        response: &mut pb::ListLargestResponse,
    ) -> Result<Vec<(u64, LargeItem)>, Fault> {
        let question = |node| plan.get(&node).cloned().map(question);
        let gathered = self.ask_each(&question).await?;
        response.partial |= gathered.answers.len() < plan.len();
        response.unanswered_nodes.extend(gathered.unanswered);
        plan.retain(|asked, _| gathered.answers.iter().any(|(it, _)| it.node == *asked));
        let mut items = Vec::new();
        for (_, answer) in gathered.answers {
            response.partial |= answer.partial;
            response.lock_memory_bytes += answer.lock_memory_bytes;
            items.extend(
                answer
                    .sizes
                    .into_iter()
                    .filter_map(|it| Some((it.id, it.item?))),
            );
        }
        Ok(items)
    }
}

fn kinds(request: &pb::ListLargestRequest) -> Result<BTreeSet<Kind>, Fault> {
    if request.kinds.is_empty() {
        return Ok(KINDS.into());
    }
    let known = |number: &i32| Kind::try_from(*number).ok().filter(|it| KINDS.contains(it));
    let kinds: Option<_> = request.kinds.iter().map(known).collect();
    let words = "may have only KIND_KEY, KIND_NAMESPACE, KIND_LOCK, KIND_QUEUE and KIND_TENANT";
    kinds.ok_or_else(|| Fault::invalid("kinds", words))
}

fn plan(router: &Router, response: &mut pb::ListLargestResponse) -> Plan {
    let (directory, mut plan) = (router.directory(), Plan::new());
    for shard in directory.data_shards() {
        let here = router.replica(shard).filter(|replica| replica.caught_up());
        let node = here
            .map(|_| directory.me)
            .or_else(|| directory.leader(shard));
        match node.or_else(|| directory.replicas(shard).first().copied()) {
            Some(node) => plan.entry(node).or_default().push(shard.0),
            None => response.partial = true,
        }
    }
    plan
}

/// Gives queues and namespaces their kinds and names, and removes those that were deleted.
async fn name(router: &Router, sums: &mut Sums) -> Result<(), Fault> {
    let all: Vec<(Kind, u64)> = sums.keys().copied().collect();
    for some in all.chunks(MAX_NAMES) {
        let ids = |kind| some.iter().filter(move |it| it.0 == kind).map(|it| it.1);
        let query = Query::Meta(MetaQuery::Names {
            queues: ids(Kind::Queue).map(QueueId).collect(),
            namespaces: ids(Kind::Namespace).map(NamespaceId).collect(),
        });
        // A name never changes, and a replica here answers also without a majority.
        let answer = match router.replica(ShardId::META).filter(|it| it.caught_up()) {
            Some(replica) => replica.machine.read().query(&query),
            None => router.query(ShardId::META, query).await?,
        };
        let Answer::Meta(MetaAnswer::Names(names)) = answer else {
            continue;
        };
        let queues = names.queues.iter();
        let queues = queues.map(|(id, name)| (Kind::Queue, id.0, name.as_str()));
        let namespaces = names.namespaces.iter();
        let namespaces = namespaces.map(|(id, name)| (Kind::Namespace, id.0, name.as_str()));
        for (kind, id, name) in queues.chain(namespaces) {
            let sum = sums.entry((kind, id)).or_default();
            (sum.kind, sum.name) = (kind.into(), name.to_owned());
        }
    }
    sums.retain(|_, sum| !sum.name.is_empty());
    Ok(())
}

/// What the viewer may see, with the sums of the tenants. The tenants among the `items` have only their locks.
fn shown(viewer: &Viewer, mut items: Vec<LargeItem>) -> Vec<LargeItem> {
    let mut tenants = BTreeMap::<String, LargeItem>::new();
    items.retain(|item| {
        let is_tenant = item.kind() == Kind::Tenant;
        let (tenant, is_seen) = match is_tenant {
            true => {
                let prefix = format!("{}.", item.name);
                let sees_locks = viewer.locks.may_see(&What::Prefix(prefix.as_bytes()));
                (Some(&*item.name), sees_locks)
            }
            false => (
                tenant::of_name(&item.name),
                viewer.sees(item.kind(), &item.name),
            ),
        };
        let is_part = !matches!(item.kind(), Kind::Key | Kind::Lock);
        if let Some(tenant) = tenant.filter(|_| is_part && (is_seen || viewer.reads_cluster)) {
            add(tenants.entry(tenant.to_owned()).or_default(), item);
        }
        is_seen && !is_tenant
    });
    items.extend(tenants.into_iter().map(|(name, sum)| LargeItem {
        kind: Kind::Tenant.into(),
        name,
        count: 0,
        ..sum
    }));
    items
}

fn rank(items: &mut Vec<LargeItem>, request: &pb::ListLargestRequest, limit: u32) {
    items.sort_by_key(|item| {
        let size = if item.kind() == Kind::Lock {
            item.count
        } else if request.by_memory && item.kind() != Kind::Key {
            item.memory_bytes
        } else {
            item.memory_bytes.max(item.payload_bytes)
        };
        (item.kind, Reverse(size))
    });
    first_of_each_kind(items, limit, |item| item.kind);
    if request.hide_keys {
        items.iter_mut().for_each(|item| item.key.clear());
    }
}
