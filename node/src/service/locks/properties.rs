//! What a session's stream must know of an operation before it carries it out.
//!
//! Invariant: nothing here checks the operation, so all of it works for a malformed one too.

use lockstep_model::{LockName, ShardId};
use lockstep_proto::lock::v1 as pb;
use opentelemetry::{
    KeyValue,
    trace::{SpanBuilder, SpanKind},
};

use crate::{cluster::router::Router, telemetry::traces::Span};

pub(super) fn span_of(operation: &pb::Operation) -> Span {
    use pb::operation::Operation;
    Span::for_all(
        std::iter::once(Span::remote(&operation.traceparent)),
        || {
            let name = match operation.operation {
                Some(Operation::Acquire(_)) => "lock acquire",
                Some(Operation::Release(_)) => "lock release",
                Some(Operation::Renew(_)) => "lock renew",
                Some(Operation::Upgrade(_)) => "lock upgrade",
                Some(Operation::Downgrade(_)) => "lock downgrade",
                Some(Operation::Proclaim(_)) => "lock proclaim",
                None => "lock",
            };
            let first = names_of(operation)
                .next()
                .and_then(|name| LockName::new(name).ok());
            SpanBuilder::from_name(name)
                .with_kind(SpanKind::Server)
                .with_attributes(first.map(|name| KeyValue::new("lockstep.lock", name.to_string())))
        },
    )
}

/// The locks that an operation is about.
pub(super) fn names_of(operation: &pb::Operation) -> impl Iterator<Item = &str> + Clone {
    use pb::operation::Operation;
    let (several, one): (&[pb::LockSpec], _) = match &operation.operation {
        Some(Operation::Acquire(acquire)) => (&acquire.locks, None),
        Some(Operation::Release(release)) => (&[], Some(&release.name)),
        Some(Operation::Renew(renew)) => (&[], Some(&renew.name)),
        Some(Operation::Upgrade(upgrade)) => (&[], Some(&upgrade.name)),
        Some(Operation::Downgrade(downgrade)) => (&[], Some(&downgrade.name)),
        Some(Operation::Proclaim(proclaim)) => (&[], Some(&proclaim.name)),
        None => (&[], None),
    };
    let names = several.iter().map(|lock| &lock.name).chain(one);
    names.map(String::as_str)
}

pub(super) const fn may_block(operation: &pb::Operation) -> bool {
    use pb::operation::Operation;
    matches!(
        operation.operation,
        Some(Operation::Acquire(_) | Operation::Upgrade(_))
    )
}

/// Others may be waiting for these, and they wait for no other client.
pub(super) const fn keeps_or_releases(operation: &pb::Operation) -> bool {
    use pb::operation::Operation;
    matches!(
        operation.operation,
        Some(Operation::Release(_) | Operation::Renew(_) | Operation::Downgrade(_))
    )
}

/// Where an operation can be blocked, each shard once. Empty if there is only one to ask anyway.
pub(super) fn shards_of(router: &Router, operation: &pb::Operation) -> Vec<ShardId> {
    if !may_block(operation) || router.directory().settings.lock_shards == 1 {
        return Vec::new();
    }
    let mut shards: Vec<_> = names_of(operation)
        .filter_map(|name| LockName::new(name).ok())
        .map(|name| router.directory().shard_of_lock(&name))
        .collect();
    shards.sort_unstable();
    shards.dedup();
    shards
}
