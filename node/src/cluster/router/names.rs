//! Finds the name of a namespace, of which a data shard knows only the id.
//!
//! Invariant: a name never changes, so a replica that has it is right.

use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, Query, ShardId,
    cache::id::{NamespaceId, NamespaceName},
};

use super::{RouteError, Router};

impl Router {
    /// None if the namespace was removed.
    ///
    /// # Errors
    /// If this node does not know it, and the meta shard does not answer.
    pub async fn namespace_name(
        &self,
        namespace: NamespaceId,
    ) -> Result<Option<NamespaceName>, RouteError> {
        let query = Query::Meta(MetaQuery::Names {
            queues: Vec::new(),
            namespaces: vec![namespace],
        });
        let name = |answer| {
            let Answer::Meta(MetaAnswer::Names(mut names)) = answer else {
                return None;
            };
            names.namespaces.pop().map(|(_, name)| name)
        };
        let local = self.replica(ShardId::META);
        match local.and_then(|replica| name(replica.machine.read().query(&query))) {
            Some(name) => Ok(Some(name)),
            None => self.query(ShardId::META, query).await.map(name),
        }
    }
}
