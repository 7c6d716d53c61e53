//! Sends a program's calls about the cache, checks their answers, and applies them to the reference model.
//!
//! Invariant: the model changes only by a call that the cluster has answered as expected.

use std::time::{Duration, Instant};

use lockstep_proto::cache::v1 as pb;

use super::{
    reference::{Namespace, Namespaces, Reply, bytes, key, name},
    transact::transact,
};
use crate::model_based::{
    deadline::Call,
    finding::{Stop, agree, answer, expect, refusal},
    nodes::Node,
    program::{CacheCall, Condition, HOT_KEYS, NamespaceSettings, Operation, Span, Ttl, Value},
};

const FILL_KEYS: u16 = 30;
const FILL_BYTES: usize = 500;
const NOT_FOUND: &str = "NAMESPACE_NOT_FOUND";
/// A `back-local` write is committed, and its TTL begins, within this.
const WRITE_BACK_DELAY: Duration = Duration::from_millis(20);

pub(in crate::model_based) async fn call(
    model: &mut Namespaces,
    node: &Node,
    at: usize,
    call: &CacheCall,
) -> Result<(), Stop> {
    match call {
        CacheCall::Create(settings) => {
            let request = pb::CreateNamespaceRequest {
                name: name(at),
                settings: Some(encode(*settings)),
                ..Default::default()
            };
            let namespace = model
                .all
                .entry(at)
                .or_insert_with(|| Namespace::new(*settings));
            let refusal = (namespace.settings != *settings).then_some("NAMESPACE_EXISTS");
            expect(
                "create a namespace",
                refusal,
                node.cache().create_namespace(request).await,
            )?;
        }
        CacheCall::Update(settings) => {
            if let Some(namespace) = model.all.get_mut(&at) {
                update(node, at, *settings).await?;
                namespace.update(*settings);
            }
        }
        CacheCall::Delete => {
            let request = pb::DeleteNamespaceRequest {
                name: name(at),
                ..Default::default()
            };
            let refusal = model.all.remove(&at).is_none().then_some(NOT_FOUND);
            expect(
                "delete a namespace",
                refusal,
                node.cache().delete_namespace(request).await,
            )?;
        }
        CacheCall::Execute(operations) | CacheCall::Transact(operations) => {
            // Where keys may have been evicted, each operation is followed by itself.
            let namespace = model.all.get_mut(&at).filter(|it| !it.may_evict());
            if let (CacheCall::Transact(_), Some(namespace)) = (call, namespace) {
                return transact(namespace, node, at, operations).await;
            }
            for (key, operation) in operations {
                operate(model, node, at, *key, *operation).await?;
            }
        }
        CacheCall::Fill => {
            let put = Operation::Put(Value::Text(FILL_BYTES), Ttl::Forever, Condition::Always);
            for key in HOT_KEYS..HOT_KEYS + FILL_KEYS {
                operate(model, node, at, key, put).await?;
            }
        }
    }
    Ok(())
}

async fn update(node: &Node, at: usize, settings: NamespaceSettings) -> Result<(), Stop> {
    let present = node
        .cache()
        .get_namespace(pb::GetNamespaceRequest { name: name(at) })
        .await?;
    let request = pb::UpdateNamespaceRequest {
        name: name(at),
        settings: Some(encode(settings)),
        expected_revision: present.into_inner().namespace.map_or(0, |it| it.revision),
        ..Default::default()
    };
    expect(
        "update a namespace",
        None,
        node.cache().update_namespace(request).await,
    )
    .map(drop)
}

async fn operate(
    model: &mut Namespaces,
    node: &Node,
    at: usize,
    key: u16,
    operation: Operation,
) -> Result<(), Stop> {
    let namespace = model.all.get_mut(&at);
    let is_unsure = namespace
        .as_deref()
        .is_some_and(|it| it.may_evict() || it.may_use_old_default());
    let operation = if is_unsure {
        with_own_ttl(operation)
    } else {
        operation
    };
    let sent = Instant::now();
    let seen = execute(node, at, key, operation).await?;
    match namespace {
        Some(namespace) => follow(namespace, key, operation, Call::since(sent), &seen),
        None => agree(
            "a deleted namespace is gone",
            &Reply::Refused(NOT_FOUND.to_owned()),
            &seen,
        ),
    }
}

/// All settings, as the cluster shows them.
pub(super) fn encode(settings: NamespaceSettings) -> pb::NamespaceSettings {
    let is_local = settings.write_policy == pb::WritePolicy::BackLocal;
    pb::NamespaceSettings {
        write_policy: settings.write_policy.into(),
        write_back_delay_ms: if is_local {
            WRITE_BACK_DELAY.subsec_millis().into()
        } else {
            0
        },
        default_ttl_ms: settings.default_ttl.map_or(0, Span::millis),
        max_value_bytes: 1_000,
        one_shard: settings.one_shard,
        max_bytes: settings.max_bytes.unwrap_or_default(),
        eviction: if settings.evicts {
            pb::Eviction::Lru
        } else {
            pb::Eviction::None
        }
        .into(),
        ..Default::default()
    }
}

/// For where the model cannot know whether the key has just been evicted, or which default TTL applies.
const fn with_own_ttl(operation: Operation) -> Operation {
    match operation {
        Operation::Put(value, Ttl::Unchanged | Ttl::IfNew(_), when) => {
            Operation::Put(value, Ttl::Forever, when)
        }
        Operation::Increment(by, Ttl::Unchanged | Ttl::IfNew(_)) => {
            Operation::Increment(by, Ttl::Forever)
        }
        Operation::Get
        | Operation::Put(..)
        | Operation::Delete(_)
        | Operation::Increment(..)
        | Operation::Touch(_) => operation,
    }
}

/// Applies an operation, in one of the ways in which a namespace that may be full can have answered it.
fn follow(
    namespace: &mut Namespace,
    key: u16,
    operation: Operation,
    call: Call,
    seen: &Reply,
) -> Result<(), Stop> {
    let mut after = namespace.clone();
    let expected = after.apply(key, operation, call);
    if *seen == Reply::Refused("NAMESPACE_FULL".to_owned()) {
        let rule = "only a write that adds to a full namespace without eviction is refused";
        return agree(
            rule,
            &(operation, true),
            &(operation, namespace.may_refuse(&after)),
        );
    }
    if expected != *seen && namespace.may_evict() {
        let mut evicted = namespace.clone();
        evicted.entries.remove(&key);
        if evicted.apply(key, operation, call) == *seen {
            *namespace = evicted;
            return Ok(());
        }
    }
    agree(
        "an operation on a key",
        &(key, operation, &expected),
        &(key, operation, seen),
    )?;
    *namespace = after;
    Ok(())
}

pub(super) fn encode_operation(number: u16, operation: Operation) -> pb::Operation {
    use pb::operation::Operation as Wire;
    let operation = match operation {
        Operation::Get => Wire::Get(pb::Get::default()),
        Operation::Put(value, ttl, when) => Wire::Put(pb::Put {
            value: bytes(value).into(),
            lifetime: lifetime(ttl),
            condition: condition(when),
        }),
        Operation::Delete(when) => Wire::Delete(pb::Delete {
            condition: condition(when),
            mark_loading: false,
        }),
        Operation::Increment(by, ttl) => Wire::Increment(pb::Increment {
            by,
            lifetime: lifetime(ttl),
        }),
        Operation::Touch(ttl) => Wire::Touch(pb::Touch {
            lifetime: lifetime(ttl),
        }),
    };
    pb::Operation {
        key: key(number).into(),
        identity: None,
        operation: Some(operation),
        fence: None,
    }
}

async fn execute(node: &Node, at: usize, number: u16, operation: Operation) -> Result<Reply, Stop> {
    let request = pb::ExecuteRequest {
        namespace: name(at),
        operations: vec![encode_operation(number, operation)],
    };
    match answer(node.cache().execute(request).await)? {
        Err(reason) => Ok(refused(&reason)),
        Ok(answer) => decode(answer.results.into_iter().next().and_then(|it| it.result)),
    }
}

pub(super) fn decode(result: Option<pb::operation_result::Result>) -> Result<Reply, Stop> {
    use pb::operation_result::Result as Told;
    Ok(match result {
        Some(Told::Get(got)) => Reply::Value(got.value.map(Vec::from)),
        Some(Told::Put(put)) => Reply::Changed(put.written),
        Some(Told::Delete(delete)) => Reply::Changed(delete.deleted),
        Some(Told::Touch(touch)) => Reply::Changed(touch.touched),
        Some(Told::Increment(sum)) => Reply::Number(sum.value),
        Some(Told::Failure(failure)) => refused(&refusal(failure.code, &failure.reason)?),
        None => refused("no result"),
    })
}

fn refused(reason: &str) -> Reply {
    Reply::Refused(reason.replace("_GONE", "_NOT_FOUND"))
}

fn lifetime(ttl: Ttl) -> Option<pb::Lifetime> {
    use pb::lifetime::Lifetime as Wire;
    let lifetime = match ttl {
        Ttl::Unchanged => return None,
        Ttl::Forever => Wire::Forever(true),
        Ttl::After(span) => Wire::TtlMs(span.millis()),
        Ttl::IfNew(span) => Wire::TtlIfNewMs(span.millis()),
    };
    Some(pb::Lifetime {
        lifetime: Some(lifetime),
    })
}

pub(super) fn condition(condition: Condition) -> Option<pb::Condition> {
    use pb::condition::Condition as Wire;
    let condition = match condition {
        Condition::Always => return None,
        Condition::Absent => Wire::Absent(true),
        Condition::Present => Wire::Present(true),
        Condition::Value(value) => Wire::Value(bytes(value).into()),
    };
    Some(pb::Condition {
        condition: Some(condition),
    })
}
