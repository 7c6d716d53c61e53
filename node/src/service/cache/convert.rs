//! Wire types to the model's, and back.
//!
//! Invariant: what becomes of a request is within every bound that the model checks when it decodes.

use bytes::Bytes;
use lockstep_model::{
    CacheRefusal, Millis, Serial, ShardId, ShardTime,
    cache::{
        id::{
            BadSize, CacheKey, CacheValue, ClientId, GrantNumber, Kind, NamespaceId, Term, Version,
        },
        line::Mesi,
        operation::{CallReply, Condition, Operation, Ttl},
        store::{
            Definition, Eviction, WritePolicy,
            definition::{
                DEFAULT_VALUE_BYTES, DEFAULT_WRITE_BACK_DELAY, MAX_BYTES, MAX_WRITE_BACK_DELAY,
            },
        },
    },
    meta::NamespaceRecord,
    page::MAX_PAGE,
    tenant,
};
use lockstep_proto::cache::v1 as pb;
use tonic::Code;

use crate::{
    cluster::router::RouteError,
    error::{fault::Fault, reason::Reason},
    process::memory::{Memory, MemoryUser},
    raft::batch_bytes::LARGE_BYTES,
    replica::capacity::ShortResource,
    service::cache::coherence::{
        agent::{CallError, Identity, PATIENCE},
        redis::RESERVED,
    },
};

/// Longest that a value may live whose writer says for how long: a year.
const MAX_TTL: Millis = Millis(365 * 24 * 3_600 * 1_000);

/// What a request says of a key, checked.
#[derive(Clone, Debug)]
pub struct Checked {
    /// The key.
    pub key: CacheKey,
    /// By what it is carried out once.
    pub identity: Option<Identity>,
    /// The operation.
    pub operation: Operation,
}

/// What was asked for: an answer reads differently for each.
#[derive(Clone, Copy, Debug)]
pub enum Asked {
    /// A value.
    Get,
    /// Writing one.
    Put,
    /// Deleting one.
    Delete,
    /// Adding to one.
    Increment,
    /// Changing its lifetime.
    Touch,
}

/// A definition; `policy` applies if the settings name none.
///
/// # Errors
/// If a setting is outside its bounds.
pub fn definition(
    settings: Option<pb::NamespaceSettings>,
    policy: pb::WritePolicy,
) -> Result<Definition, Fault> {
    let mut settings = settings.unwrap_or_default();
    if settings.write_policy == i32::from(pb::WritePolicy::Unspecified) {
        settings.set_write_policy(policy);
    }
    let bad = |name: &str, words: String| Fault::invalid(format!("settings.{name}"), words);
    let write_policy = match pb::WritePolicy::try_from(settings.write_policy) {
        Ok(pb::WritePolicy::Unspecified | pb::WritePolicy::Back) => WritePolicy::Back,
        Ok(pb::WritePolicy::BackLocal) => {
            WritePolicy::BackLocal(match settings.write_back_delay_ms {
                0 => DEFAULT_WRITE_BACK_DELAY,
                delay => Millis(delay),
            })
        }
        Ok(pb::WritePolicy::Through) => WritePolicy::Through,
        Err(_) => {
            let words =
                "must be WRITE_POLICY_BACK, WRITE_POLICY_BACK_LOCAL or WRITE_POLICY_THROUGH";
            return Err(bad("write_policy", words.to_owned()));
        }
    };
    match write_policy {
        WritePolicy::BackLocal(delay) if delay > MAX_WRITE_BACK_DELAY => {
            let words = format!("must be at most {MAX_WRITE_BACK_DELAY}");
            return Err(bad("write_back_delay_ms", words));
        }
        WritePolicy::Back | WritePolicy::Through if settings.write_back_delay_ms != 0 => {
            let words = "belongs to WRITE_POLICY_BACK_LOCAL: leave it out";
            return Err(bad("write_back_delay_ms", words.to_owned()));
        }
        WritePolicy::Back | WritePolicy::BackLocal(_) | WritePolicy::Through => {}
    }
    if settings.default_ttl_ms > MAX_TTL.0 {
        let words = format!("must be at most {MAX_TTL}, a year");
        return Err(bad("default_ttl_ms", words));
    }
    let most = lockstep_model::cache::id::MAX_VALUE_BYTES;
    if settings.max_value_bytes as usize > most {
        return Err(bad("max_value_bytes", format!("must be at most {most}")));
    }
    if settings.require_encryption && settings.redis.is_some() {
        return Err(bad(
            "require_encryption",
            "cannot cover what Redis keeps: leave out one of the two".to_owned(),
        ));
    }
    if settings.max_bytes > MAX_BYTES {
        return Err(bad("max_bytes", format!("must be at most {MAX_BYTES}")));
    }
    let or = |value, default| if value == 0 { default } else { value };
    Ok(Definition {
        write_policy,
        default_ttl: (settings.default_ttl_ms != 0).then_some(Millis(settings.default_ttl_ms)),
        max_value_bytes: match settings.max_value_bytes {
            0 => DEFAULT_VALUE_BYTES,
            bytes => bytes,
        },
        max_bytes: or(settings.max_bytes, MAX_BYTES),
        near_cache: !settings.no_near_cache,
        require_encryption: settings.require_encryption,
        ..Definition::default()
    })
}

/// What a namespace does at its limit. One that is changed had `present`.
///
/// # Errors
/// If that does not go with the rest of its `definition`.
pub fn eviction(
    wire: i32,
    definition: &Definition,
    present: Option<&Definition>,
) -> Result<Eviction, Fault> {
    let bad = |words: &str| Err(Fault::invalid("settings.eviction", words));
    let eviction = match pb::Eviction::try_from(wire) {
        // A client that does not know the setting must not turn it off.
        Ok(pb::Eviction::Unspecified) => present.map_or(Eviction::None, |it| it.eviction),
        Ok(pb::Eviction::None) => Eviction::None,
        Ok(pb::Eviction::Lru) => Eviction::Lru,
        Err(_) => return bad("must be EVICTION_NONE or EVICTION_LRU"),
    };
    match eviction {
        Eviction::Lru if definition.redis.is_some() => {
            bad("cannot be LRU with a Redis, which keeps all keys: leave out one of the two")
        }
        Eviction::Lru if definition.max_bytes == MAX_BYTES => {
            bad("cannot be LRU without a limit: set max_bytes, or turn eviction off")
        }
        Eviction::None | Eviction::Lru => Ok(eviction),
    }
}

/// True if a value has elements, which `Get` does not return.
#[must_use]
pub fn is_collection(value: Option<&CacheValue>) -> bool {
    value.is_some_and(|value| value.kind() != Kind::Bytes)
}

/// The refusal of a write that has no room.
#[must_use]
pub fn namespace_full() -> Fault {
    let words = "the write would take the namespace above its limit in the key's shard: delete keys, raise its max_bytes, or let it evict";
    Fault::new(Code::ResourceExhausted, Reason::NamespaceFull, words)
}

/// A namespace as clients see it.
#[must_use]
pub fn namespace(record: &NamespaceRecord) -> pb::Namespace {
    let definition = &record.definition;
    let (policy, delay) = match definition.write_policy {
        WritePolicy::Back => (pb::WritePolicy::Back, 0),
        WritePolicy::BackLocal(delay) => (pb::WritePolicy::BackLocal, delay.0),
        WritePolicy::Through => (pb::WritePolicy::Through, 0),
    };
    let eviction = match definition.eviction {
        Eviction::None => pb::Eviction::None,
        Eviction::Lru => pb::Eviction::Lru,
    };
    let settings = pb::NamespaceSettings {
        eviction: eviction.into(),
        write_policy: policy.into(),
        write_back_delay_ms: delay,
        default_ttl_ms: definition.default_ttl.map_or(0, |ttl| ttl.0),
        max_value_bytes: definition.max_value_bytes,
        max_bytes: match definition.max_bytes {
            MAX_BYTES => 0,
            bytes => bytes,
        },
        no_near_cache: !definition.near_cache,
        require_encryption: definition.require_encryption,
        one_shard: definition.requires_one_shard(),
        spread: !definition.one_shard,
        deletion_protection: definition.deletion_protection.then_some(true),
        redis: definition.redis.as_ref().map(|redis| pb::Redis {
            url: redis.url.as_str().to_owned(),
            authorities: redis.authorities.as_str().to_owned(),
            ..pb::Redis::default()
        }),
    };
    pb::Namespace {
        name: record.name.as_str().to_owned(),
        settings: Some(settings),
        revision: record.revision,
        manager: record.manager.clone(),
    }
}

/// A key.
///
/// # Errors
/// If it is outside its bounds.
pub fn key(field: &str, namespace: NamespaceId, bytes: &[u8]) -> Result<CacheKey, Fault> {
    let key = CacheKey::new(namespace, bytes);
    key.map_err(|bad| Fault::invalid(format!("{field}key"), bad.to_string()))
}

/// A version.
#[must_use]
pub const fn version(version: Version) -> pb::Version {
    pb::Version {
        term: version.term.0,
        grant: version.grant.0,
        sequence: version.sequence,
    }
}

/// The state of a line.
#[must_use]
pub const fn state(state: Mesi) -> pb::LineState {
    match state {
        Mesi::Modified => pb::LineState::Modified,
        Mesi::Exclusive => pb::LineState::Exclusive,
        Mesi::Shared => pb::LineState::Shared,
        Mesi::Invalid => pb::LineState::Invalid,
    }
}

/// A value, as it is sent.
#[must_use]
pub fn value(value: CacheValue) -> Bytes {
    Bytes::from_owner(value)
}

/// What is asked of a key. `field` is where it stands in the request, with a dot behind it, or nothing.
///
/// # Errors
/// If a field is outside its bounds.
pub fn operation(
    field: &str,
    namespace: &NamespaceRecord,
    wire: &pb::Operation,
) -> Result<(Checked, Asked), Fault> {
    use pb::operation::Operation as Wire;
    let key = key(field, namespace.namespace, &wire.key)?;
    if namespace.definition.redis.is_some() && wire.key.starts_with(RESERVED.as_bytes()) {
        let words = format!(
            "must not begin with {RESERVED}: the cluster has such keys in the namespace's Redis"
        );
        return Err(Fault::invalid(format!("{field}key"), words));
    }
    let identity = identity(field, wire.identity.as_ref())?;
    let (operation, asked) = match &wire.operation {
        Some(Wire::Get(pb::Get {})) => (Operation::Get, Asked::Get),
        Some(Wire::Put(put)) => {
            let operation = Operation::Put {
                value: checked_value(&key, &put.value, &namespace.definition)?,
                ttl: ttl(field, put.lifetime.as_ref(), &namespace.definition)?,
                condition: condition(field, put.condition.as_ref())?,
            };
            (operation, Asked::Put)
        }
        Some(Wire::Delete(delete)) => {
            let condition = condition(field, delete.condition.as_ref())?;
            let operation = match delete.mark_loading {
                true => Operation::MarkLoading { condition },
                false => Operation::Delete { condition },
            };
            (operation, Asked::Delete)
        }
        Some(Wire::Increment(increment)) => {
            let operation = Operation::Add {
                by: increment.by,
                ttl: ttl(field, increment.lifetime.as_ref(), &namespace.definition)?,
            };
            (operation, Asked::Increment)
        }
        Some(Wire::Touch(touch)) => {
            let lifetime = touch.lifetime.and_then(|lifetime| lifetime.lifetime);
            if let Some(pb::lifetime::Lifetime::TtlIfNewMs(_)) = lifetime {
                let words = "is for put and increment: touch makes no new value; use ttl_ms";
                return Err(Fault::invalid(
                    format!("{field}lifetime.ttl_if_new_ms"),
                    words,
                ));
            }
            let ttl = ttl(field, touch.lifetime.as_ref(), &namespace.definition)?;
            (Operation::Touch { ttl }, Asked::Touch)
        }
        None => {
            let words = "must be one of get, put, delete, increment, touch";
            return Err(Fault::invalid(format!("{field}operation"), words));
        }
    };
    let checked = Checked {
        key,
        identity,
        operation,
    };
    Ok((checked, asked))
}

fn checked_value(key: &CacheKey, bytes: &[u8], of: &Definition) -> Result<CacheValue, Fault> {
    let size = (key.name().len() + bytes.len()) as u64;
    if of.eviction == Eviction::Lru && size > of.max_bytes {
        let words = format!(
            "a key and value of {size} bytes: this namespace keeps {} in a shard, so no eviction makes room; store less, or raise its max_bytes",
            of.max_bytes
        );
        let fault = Fault::new(Code::InvalidArgument, Reason::ValueTooLarge, words);
        return Err(fault.with("limit", of.max_bytes));
    }
    let limit = of.max_value_bytes;
    let too_large = |words: String| {
        Fault::new(Code::InvalidArgument, Reason::ValueTooLarge, words).with("limit", limit)
    };
    if bytes.len() > limit as usize {
        let words = format!(
            "a value of {} bytes: this namespace takes up to {limit}; store less, or raise its max_value_bytes",
            bytes.len()
        );
        return Err(too_large(words));
    }
    CacheValue::new(bytes).map_err(|bad: BadSize| too_large(bad.to_string()))
}

fn identity(field: &str, wire: Option<&pb::Identity>) -> Result<Option<Identity>, Fault> {
    let Some(wire) = wire else { return Ok(None) };
    let missing = |name: &str| {
        let words = "must not be 0: leave the identity out, or give it whole";
        Err(Fault::invalid(format!("{field}identity.{name}"), words))
    };
    match (wire.client_id, wire.serial) {
        (0, _) => missing("client_id"),
        (_, 0) => missing("serial"),
        (client, serial) => Ok(Some(Identity {
            client: ClientId(client),
            serial: Serial(serial),
            is_repeat: wire.is_repeat,
            patience: match wire.patience_ms {
                0 => PATIENCE,
                patience => Millis(patience),
            },
        })),
    }
}

fn ttl(field: &str, wire: Option<&pb::Lifetime>, namespace: &Definition) -> Result<Ttl, Fault> {
    use pb::lifetime::Lifetime;
    let span = |name: &str, ttl: u64| match ttl {
        1..=MAX_TTL_MS => Ok(Millis(ttl)),
        _ => {
            let words = format!("must be 1 to {MAX_TTL}, a year");
            Err(Fault::invalid(format!("{field}lifetime.{name}"), words))
        }
    };
    // The home would count the default TTL from the commit, which comes up to the write-back delay later.
    let is_delayed = matches!(namespace.write_policy, WritePolicy::BackLocal(_));
    let default = namespace.default_ttl.filter(|_| is_delayed);
    Ok(match wire.and_then(|wire| wire.lifetime) {
        None | Some(Lifetime::Forever(false) | Lifetime::ClearTtl(false)) => {
            default.map_or(Ttl::Unchanged, Ttl::IfNew)
        }
        Some(Lifetime::ClearTtl(true)) => default.map_or(Ttl::Usual, Ttl::After),
        Some(Lifetime::Forever(true)) => Ttl::Never,
        Some(Lifetime::TtlMs(ttl)) => Ttl::After(span("ttl_ms", ttl)?),
        Some(Lifetime::TtlIfNewMs(ttl)) => Ttl::IfNew(span("ttl_if_new_ms", ttl)?),
    })
}

const MAX_TTL_MS: u64 = MAX_TTL.0;

pub(super) fn condition(field: &str, wire: Option<&pb::Condition>) -> Result<Condition, Fault> {
    use pb::condition::Condition as Wire;
    // Some mean the opposite by false, others no condition: either guess would write where it should not.
    let not_true = |name: &str, opposite: &str| {
        let words =
            format!("must be true: set {opposite} for the opposite, or leave the condition out");
        Fault::invalid(format!("{field}condition.{name}"), words)
    };
    Ok(match wire.and_then(|wire| wire.condition.as_ref()) {
        None => Condition::Always,
        Some(Wire::Absent(false)) => return Err(not_true("absent", "present")),
        Some(Wire::Present(false)) => return Err(not_true("present", "absent")),
        Some(Wire::Absent(true)) => Condition::Absent,
        Some(Wire::Present(true)) => Condition::Present,
        Some(Wire::Version(version)) => Condition::Version(Version {
            term: Term(version.term),
            grant: GrantNumber(version.grant),
            sequence: version.sequence,
        }),
        Some(Wire::Value(value)) => {
            let value = CacheValue::new(value);
            let value = value.map_err(|bad| {
                Fault::invalid(format!("{field}condition.value"), bad.to_string())
            })?;
            Condition::Value(value)
        }
    })
}

/// An answer as clients see it.
///
/// # Errors
/// If the operation was not carried out, or that is not known.
pub fn reply(asked: Asked, reply: CallReply) -> Result<pb::operation_result::Result, Fault> {
    use pb::operation_result::Result as Wire;
    let written = |is_done: bool, made: Version| {
        let version = Some(version(made));
        match asked {
            Asked::Put => Wire::Put(pb::PutResponse {
                written: is_done,
                version,
            }),
            Asked::Delete => Wire::Delete(pb::DeleteResponse {
                deleted: is_done,
                version,
            }),
            Asked::Get | Asked::Increment | Asked::Touch => Wire::Touch(pb::TouchResponse {
                touched: is_done,
                version,
            }),
        }
    };
    Ok(match reply {
        CallReply::Value { value, .. } if is_collection(value.as_ref()) => {
            let words = "the key holds a hash, set, sorted set or list: read its elements, as with a Redis client, or replace it with put";
            return Err(Fault::failed(Reason::WrongType, words.to_owned()));
        }
        CallReply::Value {
            value: found,
            version: of,
        } => Wire::Get(pb::GetResponse {
            value: found.map(value),
            version: Some(version(of)),
        }),
        CallReply::Written { version } => written(true, version),
        CallReply::Unchanged { version } => written(false, version),
        CallReply::Number {
            number,
            version: of,
        } => Wire::Increment(pb::IncrementResponse {
            value: number,
            version: Some(version(of)),
        }),
        CallReply::NotANumber { .. } => {
            let words =
                "the key's value is not an integer, or the sum exceeds 64 bits: put a number first";
            return Err(Fault::failed(Reason::NotANumber, words.to_owned()));
        }
        CallReply::WrongType => {
            let words = "in the Redis behind the namespace, the key is no string, or one of more than 16 MiB; nothing was done: use another key, or delete it in Redis";
            return Err(Fault::failed(Reason::WrongType, words.to_owned()));
        }
        CallReply::UnknownOutcome => {
            let words = "the operation was sent before, and its outcome is no longer known: read the key, and decide anew";
            return Err(Fault::new(Code::Aborted, Reason::OutcomeForgotten, words));
        }
        CallReply::NoRoom => return Err(namespace_full()),
        CallReply::NotDone => {
            let words =
                "the key was busy, or without a home, for too long: nothing was done; try again";
            return Err(Fault::new(Code::ResourceExhausted, Reason::Overloaded, words).retriable());
        }
    })
}

/// For how long a value lives on; 0: for ever.
#[must_use]
pub fn left(expires: Option<ShardTime>, now: ShardTime) -> u64 {
    expires.map_or(0, |expires| expires.since(now).0.max(1))
}

/// The refusal of a write of so many `bytes` to a shard that lacks memory or disk space.
#[must_use]
pub fn no_room(
    memory: &Memory,
    record: &NamespaceRecord,
    shard: ShardId,
    why: ShortResource,
    bytes: usize,
) -> Fault {
    if why == ShortResource::Disk {
        return RouteError::DiskLow { shard }.into();
    }
    let user = MemoryUser::Namespace(record.namespace);
    let users = memory.explain(user, tenant::of_name(record.name.as_str()));
    let words = match bytes > LARGE_BYTES {
        true => format!(
            "a write of {} MiB is too large for the memory that the nodes of shard {shard} have left: write less at a time, delete data, or give the nodes more memory{users}",
            bytes.div_ceil(1 << 20)
        ),
        false => format!(
            "the memory of the node that answers, or of the one that leads shard {shard}, is running out, and the largest namespaces and queues stop growing first, so that the others go on. `lockstepctl status` names the largest namespaces and queues: delete from them, or give the nodes more memory, then try again{users}"
        ),
    };
    let fault = Fault::new(Code::ResourceExhausted, Reason::MemoryLow, words);
    fault.with("shard", shard).retriable()
}

impl From<CallError> for Fault {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Busy => {
                let words = "this node's cache has too much under way: try again later";
                Self::new(Code::ResourceExhausted, Reason::Overloaded, words).retriable()
            }
            CallError::NamespaceGone(namespace) => CacheRefusal::NamespaceGone { namespace }.into(),
            CallError::NoHome(shard) => RouteError::NoLeader { shard }.into(),
            CallError::NoRedis => {
                let words = "only the Redis behind the namespace knows the key, and it does not answer or refuses: `cache ns describe` says why; nothing was done";
                Self::unavailable(Reason::RedisUnreachable, words)
            }
            CallError::Unknown(shard) => RouteError::UnknownOutcome { shard }.into(),
        }
    }
}

impl From<CacheRefusal> for Fault {
    fn from(refusal: CacheRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            CacheRefusal::NoNamespace { .. } => {
                Self::new(Code::Unavailable, Reason::NamespaceNotReady, words).retriable()
            }
            CacheRefusal::NamespaceGone { .. } => {
                Self::new(Code::NotFound, Reason::NamespaceGone, words)
            }
            // Only homes write, and they know the present version.
            CacheRefusal::Outdated { .. } => {
                Self::new(Code::Internal, Reason::IncompatibleVersions, words)
            }
        }
    }
}

/// How many rows are asked for.
///
/// # Errors
/// If they are too many.
pub fn page_size(value: u32) -> Result<u32, Fault> {
    match value {
        0 => Ok(100),
        1..=MAX_PAGE => Ok(value),
        _ => {
            let words = format!("must be 1 to {MAX_PAGE}, or 0 for 100");
            Err(Fault::invalid("page_size", words))
        }
    }
}

/// What became of an operation, as a client is told.
#[must_use]
pub fn result(done: Result<pb::operation_result::Result, Fault>) -> pb::OperationResult {
    let failed = |fault| pb::operation_result::Result::Failure(failure(fault));
    pb::OperationResult {
        result: Some(done.unwrap_or_else(failed)),
    }
}

/// A fault inside an answer about several things.
#[must_use]
pub fn failure(fault: Fault) -> pb::Failure {
    let error = fault.into_operation_error();
    pb::Failure {
        code: error.code,
        reason: error.reason,
        message: error.message,
        metadata: error.metadata,
        retry_after_ms: error.retry_after_ms,
    }
}
