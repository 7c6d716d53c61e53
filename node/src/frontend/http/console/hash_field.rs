//! Adds, edits or deletes one field of a Redis hash.
//!
//! Invariant: it needs the right of `Put`, and is audited without key, field or value.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    auth::{Caller, Service, Verb},
    error::fault::Fault,
    service::{
        cache::{hash_field::replace, program::Database},
        context::EntryPoint,
    },
};

/// All but the namespace is in base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    namespace: String,
    key: String,
    name: String,
    /// What the field must hold; none: it must not exist.
    expected: Option<String>,
    /// None deletes the field.
    value: Option<String>,
}

/// `{"written": false}` if the hash is gone, or the field is not as expected.
pub(super) async fn write(
    entry: &EntryPoint,
    caller: &Caller,
    change: &Change,
) -> Result<Value, Fault> {
    let access = caller.access(Service::Cache, "Put");
    access.may(Verb::Use, [change.namespace.as_str()])?;
    let audit = access.audit(|| json!({"namespace": change.namespace}));
    let written = Box::pin(apply(entry, caller, change)).await;
    audit.finish(&written);
    Ok(json!({"written": written?}))
}

async fn apply(entry: &EntryPoint, caller: &Caller, change: &Change) -> Result<bool, Fault> {
    let decode = |field: &str, text: &str| {
        STANDARD
            .decode(text)
            .map_err(|_| Fault::invalid(field, "must be base64"))
    };
    let (key, name) = (decode("key", &change.key)?, decode("name", &change.name)?);
    let expected = change
        .expected
        .as_ref()
        .map(|text| decode("expected", text))
        .transpose()?;
    let value = change
        .value
        .as_ref()
        .map(|text| decode("value", text))
        .transpose()?;
    let database = Database::open(&entry.context()?, caller, &change.namespace).await?;
    replace(&database, key, &name, expected.as_deref(), value.as_deref()).await
}
