//! Deletes the expired fields of hashes that nobody uses, in the shards that this node leads.
//!
//! Invariant: it only hands their keys to the namespace's runner, whose view deletes such fields for any program.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use lockstep_model::{
    ShardId,
    cache::id::{CacheKey, NamespaceId},
};
use tokio_util::sync::CancellationToken;

use super::{coherence::home::ShardHome, definitions, program::refresh};
use crate::service::context::NodeContext;

/// Most hashes of one step: what one batch of programs has room for.
const MAX_KEYS: usize = 2_048;

/// Runs until cancelled.
pub async fn run(context: Arc<NodeContext>, stop: CancellationToken) {
    let homes = &context.cache.homes;
    let sweeping = async {
        loop {
            homes.fields_expired().await;
            join_all(homes.all().iter().map(|home| sweep(&context, home))).await;
        }
    };
    stop.run_until_cancelled(sweeping).await;
}

/// Whatever fails is still due at the home's next tick.
async fn sweep(context: &Arc<NodeContext>, home: &ShardHome) {
    loop {
        let due = home.keys_with_expired_fields(MAX_KEYS);
        let has_more = due.len() == MAX_KEYS;
        let mut by_namespace: BTreeMap<NamespaceId, Vec<CacheKey>> = BTreeMap::new();
        for key in due {
            by_namespace.entry(key.namespace()).or_default().push(key);
        }
        let steps = by_namespace.into_iter();
        let steps = steps.map(|(id, keys)| sweep_keys(context, (home.shard(), id), keys));
        if join_all(steps).await.contains(&None) || !has_more {
            return;
        }
    }
}

async fn sweep_keys(
    context: &Arc<NodeContext>,
    (shard, id): (ShardId, NamespaceId),
    mut keys: Vec<CacheKey>,
) -> Option<()> {
    let name = context.router.namespace_name(id).await.ok()??;
    let namespace = definitions::find(context, name.as_str()).await.ok()?;
    keys.sort_unstable();
    let is_same = namespace.record.namespace == id;
    (is_same && refresh(context, (shard, &namespace), keys).await).then_some(())
}
