//! Replacing keys of any kind, for `lockstepctl cache import`.
//!
//! Invariant: a request is one program, so it is applied whole or not at all.

mod stream;

use std::sync::Arc;

use bytes::Bytes;
use lockstep_model::{
    Millis,
    cache::{
        collection::Edit,
        id::{CacheKey, Kind},
        operation::Ttl,
        view::{MAX_LONG_TTL, View, WriteError},
    },
};
use lockstep_proto::cache::v1 as pb;
use prost::Message as _;

use super::{
    convert, definitions,
    program::{submit, task::Code},
    transaction::refused,
};
use crate::{cluster::router::RouteError, error::fault::Fault, service::context::NodeContext};

/// Most keys of a request. With [`MAX_ELEMENTS`], it keeps the namespace's other programs waiting for milliseconds.
const MAX_KEYS: usize = 1_000;
/// Most elements of all its keys.
const MAX_ELEMENTS: usize = 10_000;

pub(super) async fn import_keys(
    context: &Arc<NodeContext>,
    request: pb::ImportKeysRequest,
) -> Result<pb::ImportKeysResponse, Fault> {
    let count =
        |it: &pb::ImportedKey| it.elements.len() + it.stream_items.len() + it.field_ttls.len();
    let elements: usize = request.keys.iter().map(count).sum();
    if !(1..=MAX_KEYS).contains(&request.keys.len()) || elements > MAX_ELEMENTS {
        let words = format!("must be 1 to {MAX_KEYS}, with at most {MAX_ELEMENTS} elements in all");
        return Err(Fault::invalid("keys", words));
    }
    let namespace = definitions::find(context, &request.namespace).await?;
    let mut keys = Vec::with_capacity(request.keys.len());
    for imported in &request.keys {
        checked_kind(imported)?;
        let renamed = Some(&imported.rename_to).filter(|it| !it.is_empty());
        for name in renamed.into_iter().chain([&imported.key]) {
            let key = CacheKey::long(namespace.record.namespace, name);
            keys.push(key.map_err(|bad| Fault::invalid("keys", bad.to_string()))?);
        }
    }
    let code = Code::Import(request.encode_to_vec().into());
    let reply = submit(context, &namespace, code, keys).await?;
    pb::ImportKeysResponse::decode(reply.as_slice()).map_err(|bad| {
        let what = bad.to_string();
        RouteError::Incompatible { what }.into()
    })
}

/// Refuses content that its kind would silently drop.
fn checked_kind(imported: &pb::ImportedKey) -> Result<Kind, Fault> {
    let kind = match imported.kind() {
        pb::ValueKind::Unspecified => return Err(Fault::invalid("kind", "must be set")),
        pb::ValueKind::String => Kind::Bytes,
        pb::ValueKind::Hash => Kind::Hash,
        pb::ValueKind::Set => Kind::Set,
        pb::ValueKind::SortedSet => Kind::SortedSet,
        pb::ValueKind::List => Kind::List,
        pb::ValueKind::Stream => Kind::Stream,
    };
    if kind == Kind::Stream && !imported.elements.is_empty() {
        return Err(Fault::invalid("elements", "must be empty in a stream"));
    }
    if kind != Kind::Stream && !imported.stream_items.is_empty() {
        return Err(Fault::invalid(
            "stream_items",
            "must be empty except in a stream",
        ));
    }
    if kind == Kind::Bytes && (!imported.elements.is_empty() || imported.append_to.is_some()) {
        return Err(Fault::invalid(
            "kind",
            "must be a collection with elements or append_to",
        ));
    }
    if kind != Kind::Bytes && !imported.value.is_empty() {
        return Err(Fault::invalid("value", "must be empty in a collection"));
    }
    let has_content = !imported.elements.is_empty() || !imported.rename_to.is_empty();
    if !imported.field_ttls.is_empty() && (kind != Kind::Hash || has_content || imported.ttl_ms > 0)
    {
        let words = "must be of a hash, without elements, rename_to or ttl_ms";
        return Err(Fault::invalid("field_ttls", words));
    }
    for element in &imported.elements {
        if kind != Kind::Hash && !element.field.is_empty() {
            return Err(Fault::invalid("field", "must be empty except in a hash"));
        }
        if element.score.is_nan() || (kind != Kind::SortedSet && element.score != 0.0) {
            return Err(Fault::invalid(
                "score",
                "must be a number, and 0 except in a sorted set",
            ));
        }
    }
    Ok(kind)
}

/// Runs an encoded request, and returns the encoded response.
pub(super) fn run(code: Bytes, view: &mut View) -> Result<Vec<u8>, Fault> {
    let request = pb::ImportKeysRequest::decode(code);
    let request = request.map_err(|bad| Fault::invalid("code", bad.to_string()))?;
    let mut response = pb::ImportKeysResponse::default();
    for imported in &request.keys {
        if !is_as_expected(view, imported).map_err(refused)? {
            return Ok(response.encode_to_vec());
        }
    }
    response.committed = true;
    for imported in &request.keys {
        if !imported.field_ttls.is_empty() {
            let version = set_field_ttls(view, imported).map_err(refused)?;
            response.versions.push(version);
            continue;
        }
        write(view, imported, checked_kind(imported)?).map_err(refused)?;
        for item in &imported.stream_items {
            stream::add(view, &imported.key, item)?;
        }
        response
            .versions
            .push(finish(view, imported).map_err(refused)?);
    }
    Ok(response.encode_to_vec())
}

fn is_as_expected(view: &mut View, imported: &pb::ImportedKey) -> Result<bool, WriteError> {
    let Some(expected) = imported.append_to else {
        return Ok(true);
    };
    let key = &imported.key;
    Ok(view.kind(key)?.is_some() && convert::version(view.version(key)?) == expected)
}

fn write(view: &mut View, imported: &pb::ImportedKey, kind: Kind) -> Result<(), WriteError> {
    let key = &imported.key;
    if kind == Kind::Bytes {
        view.put(key, kind, &imported.value, Ttl::Never)?;
    } else if imported.append_to.is_none() {
        view.delete(key)?;
    }
    for element in &imported.elements {
        let (name, score) = (&*element.value, element.score);
        let edit = match kind {
            Kind::Bytes | Kind::Stream => break,
            Kind::Hash => Edit::Put {
                name: &element.field,
                value: &element.value,
            },
            Kind::Set => Edit::Add { name },
            Kind::SortedSet => Edit::Score { name, score },
            Kind::List => Edit::Insert {
                rank: usize::MAX,
                name,
            },
        };
        view.edit(key, kind, edit)?;
    }
    Ok(())
}

fn set_field_ttls(view: &mut View, imported: &pb::ImportedKey) -> Result<pb::Version, WriteError> {
    for pb::FieldTtl { field, ttl_ms } in &imported.field_ttls {
        if Millis(*ttl_ms) > MAX_LONG_TTL {
            return Err(WriteError::TtlTooLong { max: MAX_LONG_TTL });
        }
        let (name, at) = (field, Some(view.now().plus(Millis(*ttl_ms))));
        view.edit(&imported.key, Kind::Hash, Edit::Expire { name, at })?;
    }
    Ok(convert::version(view.version(&imported.key)?))
}

/// Gives a key that is written its name and its TTL.
fn finish(view: &mut View, imported: &pb::ImportedKey) -> Result<pb::Version, WriteError> {
    let mut key = &imported.key;
    if !imported.rename_to.is_empty() {
        view.rename(key, &imported.rename_to)?;
        key = &imported.rename_to;
    }
    let ttl = match imported.ttl_ms {
        0 => Ttl::Never,
        millis => Ttl::After(Millis(millis)),
    };
    view.set_ttl(key, ttl)?;
    Ok(convert::version(view.version(key)?))
}
