//! The bounds of a program.
//!
//! Invariant: every node of the cluster can decode a transaction that passes them.

use lockstep_model::cache::{
    id::{CacheKey, MAX_LONG_KEY_BYTES},
    store::transact::{MAX_KEYS, MAX_NAME_BYTES, MAX_PLAIN_KEYS},
};

use super::task::Code;
use crate::{
    error::{fault::Fault, reason::Reason},
    service::cache::coherence::namespaces::Namespace,
};

/// Refuses a namespace whose latest values may be elsewhere than in the log.
pub(in crate::service::cache) fn check_supported(namespace: &Namespace) -> Result<(), Fault> {
    if namespace.has_programs() {
        return Ok(());
    }
    let why = match namespace.record.definition.redis {
        Some(_) => "has a Redis behind it",
        None => "has the write policy back-local",
    };
    let name = namespace.record.name.as_str();
    let words = format!(
        "namespace {name} {why}, and so has no transactions or fenced writes: use a namespace created with one_shard"
    );
    Err(Fault::failed(Reason::TransactionsUnsupported, words))
}

/// The keys of a program, which may be longer than those of the native API.
pub(super) fn keys(
    namespace: &Namespace,
    names: impl IntoIterator<Item = impl AsRef<[u8]>>,
) -> Result<Vec<CacheKey>, Fault> {
    let key = |name: &[u8]| {
        CacheKey::long(namespace.record.namespace, name).map_err(|_| {
            let len = name.len();
            let words = format!("must have 1 to {MAX_LONG_KEY_BYTES} bytes, not {len}");
            Fault::invalid("key", words)
        })
    };
    names.into_iter().map(|name| key(name.as_ref())).collect()
}

/// The keys of a program, ascending and distinct.
pub(super) fn checked(
    code: &Code,
    namespace: &Namespace,
    mut keys: Vec<CacheKey>,
) -> Result<Vec<CacheKey>, Fault> {
    check_supported(namespace)?;
    keys.sort_unstable();
    keys.dedup();
    check_size(code, keys.len(), name_bytes(&keys))?;
    // Writes are sorted by shard before, since they need not be atomic.
    let is_atomic = keys.len() > 1 && !matches!(code, Code::Writes(..));
    if is_atomic && !namespace.record.definition.one_shard {
        return Err(not_one_shard(namespace));
    }
    Ok(keys)
}

pub(super) fn name_bytes(keys: &[CacheKey]) -> usize {
    keys.iter().map(|key| key.name().len()).sum()
}

/// Checks the number of a transaction's keys, and their bytes.
pub(super) fn check_size(code: &Code, count: usize, bytes: usize) -> Result<(), Fault> {
    let max = match matches!(code, Code::Transact(_)) {
        true => MAX_PLAIN_KEYS,
        false => MAX_KEYS,
    };
    if count > max {
        return Err(too_large(format!(
            "a transaction may have {max} keys, not {count}: split it"
        )));
    }
    if bytes > MAX_NAME_BYTES {
        return Err(too_large(format!(
            "the keys of a transaction may have {MAX_NAME_BYTES} bytes together: split it"
        )));
    }
    Ok(())
}

pub(super) fn not_one_shard(namespace: &Namespace) -> Fault {
    let name = namespace.record.name.as_str();
    let message = format!(
        "namespace {name} spreads its keys over shards, so a transaction may have only one: use a namespace created with one_shard"
    );
    Fault::failed(Reason::NotOneShard, message)
}

pub(super) fn too_large(message: String) -> Fault {
    Fault::new(
        tonic::Code::InvalidArgument,
        Reason::TransactionTooLarge,
        message,
    )
}
