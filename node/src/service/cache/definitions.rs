//! Looks namespaces up at the meta shard, and tells the other shards of them.
//!
//! Invariant: a change reaches every shard that needs it: see [`crate::service::propagate`].

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use lockstep_model::{
    Answer, CacheCommand, MetaAnswer, MetaCommand, MetaQuery, Query, Reply, ShardId,
    cache::{
        id::{NamespaceId, NamespaceName},
        store::Definition,
    },
    meta::{NamespaceRecord, UntoldNamespace},
};
use tokio::time::timeout;
use tokio_util::sync::DropGuard;

use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::{
        cache::coherence::{namespaces::Namespace, now},
        context::NodeContext,
        propagate::{MAX_AT_ONCE, Told},
    },
};

/// The namespace of a name.
///
/// # Errors
/// If there is none, or it is not known here and the meta shard does not answer.
pub async fn find(context: &Arc<NodeContext>, text: &str) -> Result<Arc<Namespace>, Fault> {
    let namespaces = &context.cache.namespaces;
    let Some(known) = namespaces.get(text) else {
        return Box::pin(current(context, text)).await;
    };
    let Some(due) = namespaces.join_check(&known, now()) else {
        return Ok(known);
    };
    if due.is_new {
        // It outlives the request, or a slow cluster would keep old settings for ever.
        let ended = due.ended.clone().drop_guard();
        tokio::spawn(check(Arc::clone(context), Arc::clone(&known), ended));
    }
    if due.wait.0 == 0 {
        return Ok(known);
    }
    let wait = Duration::from_millis(due.wait.0);
    let _late = Box::pin(timeout(wait, due.ended.cancelled())).await;
    match namespaces.get(text) {
        Some(known) => Ok(known),
        None => Box::pin(current(context, text)).await,
    }
}

/// The namespace that has a name now, for requests that no shard would refuse if it were an earlier one.
///
/// # Errors
/// If there is none, or the meta shard does not answer.
pub async fn current(context: &NodeContext, text: &str) -> Result<Arc<Namespace>, Fault> {
    let name = NamespaceName::new(text);
    let name = name.map_err(|bad| Fault::invalid("namespace", bad.to_string()))?;
    let record = look_up(context, &name).await?;
    Ok(context.cache.namespaces.remember(record))
}

/// The first page of the names that are greater than `after`.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn names(context: &NodeContext, after: &str) -> Result<Vec<String>, Fault> {
    let (after, limit) = (
        NamespaceName::new(after).ok(),
        lockstep_model::page::MAX_PAGE,
    );
    let query = Query::Meta(MetaQuery::Namespaces { after, limit });
    let Answer::Meta(MetaAnswer::Namespaces(page)) = context.query(ShardId::META, query).await?
    else {
        return Ok(Vec::new());
    };
    Ok(page
        .rows
        .iter()
        .map(|it| it.name.as_str().to_owned())
        .collect())
}

/// Looks at a namespace again.
async fn check(context: Arc<NodeContext>, known: Arc<Namespace>, _ended: DropGuard) {
    let namespaces = &context.cache.namespaces;
    match look_up(&context, &known.record.name).await {
        Ok(record) => {
            namespaces.remember(record);
        }
        Err(fault) if fault.reason == Reason::NamespaceNotFound => {
            namespaces.forget(&known.record.name);
        }
        Err(_) => known.fail_check(now()),
    }
}

/// Asks the meta shard.
///
/// # Errors
/// If there is no such namespace, or it does not answer.
pub async fn look_up(
    context: &NodeContext,
    name: &NamespaceName,
) -> Result<NamespaceRecord, Fault> {
    let query = Query::Meta(MetaQuery::Namespace { name: name.clone() });
    let answer = context.query(ShardId::META, query).await?;
    let Answer::Meta(MetaAnswer::Namespace(Some(record))) = answer else {
        return Err(Fault::no_namespace(name));
    };
    Ok(record)
}

/// Tells the shards of an update to or from `back-local`, before any agent can hear of it. Their followers then read the
/// namespace no more.
///
/// # Errors
/// If a shard does not answer.
pub(super) async fn announce_policy(
    context: &NodeContext,
    mut present: NamespaceRecord,
    update: &Definition,
) -> Result<(), Fault> {
    if present.definition.may_delay_writes() == update.may_delay_writes() {
        return Ok(());
    }
    present.definition.was_back_local = true;
    let (namespace, record) = (present.namespace, Some(present));
    UntoldNamespace { namespace, record }.tell(context).await
}

impl Told for UntoldNamespace {
    type Key = (NamespaceId, Option<u64>);

    const QUESTION: MetaQuery = MetaQuery::UntoldNamespaces { limit: MAX_AT_ONCE };

    fn of(answer: MetaAnswer) -> Vec<Self> {
        let MetaAnswer::UntoldNamespaces(all) = answer else {
            return Vec::new();
        };
        all
    }

    fn key(&self) -> Self::Key {
        let revision = self.record.as_ref().map(|record| record.revision);
        (self.namespace, revision)
    }

    async fn tell(&self, router: &Router) -> Result<(), Fault> {
        let namespace = self.namespace;
        let command = match &self.record {
            Some(record) => CacheCommand::Set {
                namespace,
                revision: record.revision,
                definition: record
                    .definition
                    .for_shards(router.directory().settings.shards),
            },
            None => CacheCommand::Remove { namespace },
        };
        let shards = router.directory().data_shards();
        let told = shards.map(|shard| router.command(shard, command.clone().into()));
        for reply in join_all(told).await {
            answered(reply?)?;
        }
        let revision = self.record.as_ref().map_or(0, |record| record.revision);
        let told = MetaCommand::NamespaceTold {
            namespace,
            revision,
        };
        answered(router.command(ShardId::META, told.into()).await?)
    }
}

fn answered(reply: Reply) -> Result<(), Fault> {
    if let Reply::Refused(refusal) = reply {
        return Err(refusal.into());
    }
    Ok(())
}
