//! Compares all that the cluster shows of its namespaces with the reference model.
//!
//! Invariant: values and TTLs must agree at once. Only counts and eviction may lag.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use lockstep_proto::cache::v1 as pb;

use super::{
    calls::encode,
    reference::{Namespaces, bytes, key, name},
};
use crate::model_based::{
    deadline::Call,
    finding::{Stop, agree},
    nodes::Node,
    program::SHARDS,
};

/// What describing and scanning show, by the namespace's name.
pub(in crate::model_based) struct Observed(BTreeMap<String, Shown>);

struct Shown {
    described: pb::GetNamespaceResponse,
    entries: Vec<pb::KeyValue>,
    scan: Call,
}

/// A scan also commits what `back-local` has acknowledged, so the next step may kill any node.
pub(in crate::model_based) async fn observe(node: &Node) -> Result<Observed, Stop> {
    let mut client = node.cache();
    let mut all = BTreeMap::new();
    let listed = client
        .list_namespaces(pb::ListNamespacesRequest::default())
        .await?;
    for pb::Namespace { name, .. } in listed.into_inner().namespaces {
        let mut request = pb::ScanRequest {
            namespace: name.clone(),
            ..Default::default()
        };
        let (sent, mut entries) = (Instant::now(), Vec::new());
        loop {
            let page = client.scan(request.clone()).await?.into_inner();
            entries.extend(page.entries);
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        let scan = Call::since(sent);
        let described = client
            .get_namespace(pb::GetNamespaceRequest { name: name.clone() })
            .await?
            .into_inner();
        all.insert(
            name,
            Shown {
                described,
                entries,
                scan,
            },
        );
    }
    Ok(Observed(all))
}

/// Forgets the keys that were evicted where that may be, and then compares.
pub(in crate::model_based) fn compare_values(
    model: &mut Namespaces,
    observed: &Observed,
) -> Result<(), Stop> {
    let names: Vec<_> = model.all.keys().map(|at| name(*at)).collect();
    agree(
        "the list of namespaces",
        &names,
        &observed.0.keys().cloned().collect(),
    )?;
    for (namespace, shown) in model.all.values_mut().zip(observed.0.values()) {
        if namespace.may_evict() {
            namespace
                .entries
                .retain(|number, _| shown.entries.iter().any(|it| it.key == key(*number)));
        }
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        agree(
            "a namespace holds the keys that were written and have not expired",
            &namespace
                .entries
                .keys()
                .map(|number| text(&key(*number)))
                .collect::<Vec<_>>(),
            &shown.entries.iter().map(|it| text(&it.key)).collect(),
        )?;
        for ((number, entry), seen) in namespace.entries.iter().zip(&shown.entries) {
            agree(
                "a key has its last value",
                &(number, text(&bytes(entry.value))),
                &(number, text(&seen.value)),
            )?;
            let left = Duration::from_millis(seen.ttl_ms);
            if !entry
                .expires
                .map_or(left.is_zero(), |end| end.admits(shown.scan, left))
            {
                let most = entry
                    .expires
                    .map(|end| end.latest.saturating_duration_since(shown.scan.sent));
                let detail = format!(
                    "key {number} has {left:?} left, and should have a little under {most:?}"
                );
                return Err(Stop::found("a TTL counts real time", detail));
            }
        }
    }
    Ok(())
}

pub(in crate::model_based) fn compare_counts(
    model: &Namespaces,
    observed: &Observed,
) -> Result<(), Stop> {
    for (namespace, shown) in model.all.values().zip(observed.0.values()) {
        let pb::GetNamespaceResponse { keys, bytes, .. } = shown.described;
        let settings = shown
            .described
            .namespace
            .as_ref()
            .and_then(|it| it.settings.clone());
        // A release without eviction leaves the setting out.
        let settings = settings.map(|it| pb::NamespaceSettings {
            eviction: it.eviction.max(pb::Eviction::None.into()),
            // The cluster chooses it, and the model must hold either way.
            spread: false,
            ..it
        });
        agree(
            "a namespace's settings",
            &Some(encode(namespace.settings)),
            &settings,
        )?;
        agree(
            "describe counts what scan shows",
            &(namespace.entries.len() as u64, namespace.bytes()),
            &(keys, bytes),
        )?;
        if let Some(most) = namespace
            .bound()
            .map(|each| each * u64::from(SHARDS))
            .filter(|most| bytes > *most)
        {
            let detail = format!("it has {bytes} bytes, and may have {most}");
            return Err(Stop::found(
                "a namespace keeps its limit within 10 %",
                detail,
            ));
        }
    }
    Ok(())
}
