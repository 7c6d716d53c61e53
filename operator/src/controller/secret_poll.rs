//! Notices that a Secret which the operator wrote was deleted.
//!
//! Invariant: each is asked for by name, and without its data. A watch would take the right to list all Secrets.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, Client, Resource,
    runtime::reflector::{ObjectRef, Store},
};

/// Leaves half of a minute for writing a Secret again.
const INTERVAL: Duration = Duration::from_secs(30);
/// Requests at a time: a thousand Secrets take a second or two.
const CONCURRENCY: usize = 8;

/// Yields, again and again, the objects that lack one of their `secrets`.
pub(crate) fn missing<K, F>(
    client: Client,
    objects: Store<K>,
    secrets: F,
) -> impl Stream<Item = ObjectRef<K>> + Send + 'static
where
    K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static,
    F: Fn(&K) -> Vec<String> + Send + 'static,
{
    let ticks = stream::repeat(INTERVAL).then(tokio::time::sleep);
    let expected = ticks.flat_map(move |()| {
        let mut expected = Vec::new();
        for object in objects.state() {
            for name in secrets(&object) {
                expected.push((ObjectRef::from_obj(&*object), name));
            }
        }
        stream::iter(expected)
    });
    expected
        .map(move |(owner, name): (ObjectRef<K>, String)| {
            let namespace = owner.namespace.as_deref().unwrap_or_default();
            let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
            // After an error the next round asks again.
            async move { matches!(api.get_metadata_opt(&name).await, Ok(None)).then_some(owner) }
        })
        .buffer_unordered(CONCURRENCY)
        .filter_map(std::future::ready)
}
