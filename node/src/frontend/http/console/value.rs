//! The start of a cached value, with its type and TTL, and the consumer groups of a stream.
//!
//! Invariant: the answer is small, however large the value is. Rights and limits are those of `Get`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use lockstep_model::cache::id::MAX_KEY_BYTES;
use lockstep_proto::cache::v1 as pb;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    auth::{Caller, Service, Verb},
    error::{fault::Fault, reason::Reason},
    service::{
        Services,
        cache::{convert, program::Database, stream_groups},
        context::EntryPoint,
    },
};

/// Most bytes of a string that are sent.
const MAX_SHOWN_BYTES: usize = 64 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ValueQuery {
    namespace: String,
    /// In base64.
    key: String,
}

impl ValueQuery {
    fn key(&self) -> Result<Bytes, Fault> {
        let key = STANDARD.decode(&self.key).map(Bytes::from);
        key.map_err(|_| Fault::invalid("key", "must be base64"))
    }
}

/// The consumer groups of a stream. The read is audited.
pub(super) async fn groups(
    entry: &EntryPoint,
    caller: &Caller,
    asked: &ValueQuery,
) -> Result<Value, Fault> {
    let access = caller.access(Service::Cache, "Get");
    access.may(Verb::Read, [asked.namespace.as_str()])?;
    let audit = access.audit(|| json!({"namespace": asked.namespace}));
    let found = Box::pin(async {
        let database = Database::open(&entry.context()?, caller, &asked.namespace).await?;
        stream_groups::describe(&database, &asked.key()?).await
    });
    let found = found.await;
    audit.finish(&found);
    found
}

/// `{"found": ...}`, with null if the key has no value. The read is audited.
pub(super) async fn read(
    entry: &EntryPoint,
    services: &Services,
    caller: &Caller,
    asked: &ValueQuery,
) -> Result<Value, Fault> {
    let access = caller.access(Service::Cache, "Get");
    let audit = access.audit(|| json!({"namespace": asked.namespace}));
    let found = Box::pin(find(entry, services, caller, asked)).await;
    audit.finish(&found);
    Ok(json!({"found": found?}))
}

async fn find(
    entry: &EntryPoint,
    services: &Services,
    caller: &Caller,
    asked: &ValueQuery,
) -> Result<Option<Value>, Fault> {
    let key = asked.key()?;
    if key.len() > MAX_KEY_BYTES {
        return find_long(entry, caller, &asked.namespace, &key).await;
    }
    let get = pb::GetRequest {
        namespace: asked.namespace.clone(),
        key: key.clone(),
    };
    let got = match services.cache.get(caller, get).await {
        // The page reads a collection with GetElements.
        Err(fault) if fault.reason == Reason::WrongType => {
            return Ok(Some(json!({"isCollection": true})));
        }
        got => got?,
    };
    let Some(value) = got.value else {
        return Ok(None);
    };
    let scan = pb::ScanRequest {
        namespace: asked.namespace.clone(),
        prefix: key.clone(),
        page_size: 1,
        page_token: String::new(),
        keys_only: true,
    };
    // A namespace with a Redis behind it cannot be scanned, so the TTL is unknown there.
    let scanned = services.cache.scan(caller, scan).await.unwrap_or_default();
    let listed = scanned.entries.iter().find(|entry| entry.key == key);
    let (ttl_ms, version) = (listed.map(|it| it.ttl_ms), got.version.unwrap_or_default());
    Ok(Some(string(&value, ttl_ms, version)))
}

/// `Get` refuses the long keys that the Redis port takes, so this reads one as that port does.
async fn find_long(
    entry: &EntryPoint,
    caller: &Caller,
    namespace: &str,
    key: &[u8],
) -> Result<Option<Value>, Fault> {
    let access = caller.access(Service::Cache, "Get");
    access.may(Verb::Read, [namespace])?;
    let _charge = caller.charge_bytes(key.len())?;
    let database = Database::open(&entry.context()?, caller, namespace).await?;
    // A read of one key is never too large, and declares its key.
    let view = database.read(&[key], usize::MAX).await?.ok();
    let found = view.and_then(|mut it| it.get(key).ok()).unwrap_or_default();
    if convert::is_collection(found.value.as_ref()) {
        return Ok(Some(json!({"isCollection": true})));
    }
    let ttl_ms = Some(found.ttl.map_or(0, |ttl| ttl.0));
    let version = convert::version(found.version);
    Ok(found.value.map(|it| string(it.as_bytes(), ttl_ms, version)))
}

/// A TTL of 0 is for ever, and none is unknown.
fn string(value: &[u8], ttl_ms: Option<u64>, version: pb::Version) -> Value {
    json!({
        "value": STANDARD.encode(value.get(..MAX_SHOWN_BYTES).unwrap_or(value)),
        "bytes": value.len(),
        "ttlMs": ttl_ms,
        // As text, like protobuf's JSON: JavaScript rounds 64-bit numbers.
        "version": {
            "term": version.term.to_string(),
            "grant": version.grant.to_string(),
            "sequence": version.sequence.to_string(),
        },
    })
}
