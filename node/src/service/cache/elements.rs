//! Reading a page of a collection.
//!
//! Invariant: it is a program at the key's home, so it is linearizable and costs only its page.

use std::sync::Arc;

use bytes::Bytes;
use lockstep_model::{
    cache::{
        collection::{Collection, stream::Stream},
        id::{CacheKey, Kind},
        view::{View, WriteError},
    },
    page::MAX_PAGE_BYTES,
};
use lockstep_proto::cache::v1 as pb;
use prost::Message as _;

use super::{
    convert, definitions,
    program::{
        submit,
        task::{self, Code},
    },
    transaction::refused,
};
use crate::{
    error::{fault::Fault, reason::Reason},
    service::context::NodeContext,
};

pub(super) async fn get_elements(
    context: &Arc<NodeContext>,
    request: pb::GetElementsRequest,
) -> Result<pb::GetElementsResponse, Fault> {
    convert::page_size(request.page_size)?;
    let namespace = definitions::find(context, &request.namespace).await?;
    // Collections come from the Redis port, which takes longer keys.
    let key = CacheKey::long(namespace.record.namespace, &request.key);
    let key = key.map_err(|bad| Fault::invalid("key", bad.to_string()))?;
    let code = Code::Elements(request.encode_to_vec().into());
    let reply = submit(context, &namespace, code, vec![key]).await?;
    task::decode(&reply)
}

/// Runs an encoded request, and returns the encoded response.
pub(super) fn run(code: Bytes, view: &mut View) -> Result<Vec<u8>, Fault> {
    let request = pb::GetElementsRequest::decode(code);
    let request = request.map_err(|bad| Fault::invalid("code", bad.to_string()))?;
    Ok(read(&request, view)?.encode_to_vec())
}

fn read(
    request: &pb::GetElementsRequest,
    view: &mut View,
) -> Result<pb::GetElementsResponse, Fault> {
    let size = convert::page_size(request.page_size)? as usize;
    let first = usize::try_from(request.offset).unwrap_or(usize::MAX);
    match view.kind(&request.key).map_err(|it| refused(it.into()))? {
        None => Ok(pb::GetElementsResponse::default()),
        Some(Kind::Bytes) => {
            let words = "the key holds a string: read it with get";
            Err(Fault::failed(Reason::WrongType, words.to_owned()))
        }
        Some(Kind::Stream) if !request.accepts_stream => {
            let words =
                "the key holds a stream: read it with a Redis client, or lockstepctl cache get";
            Err(Fault::failed(Reason::WrongType, words.to_owned()))
        }
        Some(kind) => page(view, &request.key, kind, first, size).map_err(refused),
    }
}

fn page(
    view: &mut View,
    key: &[u8],
    kind: Kind,
    first: usize,
    size: usize,
) -> Result<pb::GetElementsResponse, WriteError> {
    let collection = view.collection(key, kind)?;
    let (elements, entries) = match kind == Kind::Stream {
        true => (Vec::new(), entries(collection.stream(), first, size)),
        false => (elements(&collection, first, size), Vec::new()),
    };
    Ok(pb::GetElementsResponse {
        kind: wire_kind(kind).into(),
        length: collection.counted_len() as u64,
        elements,
        entries,
        version: Some(convert::version(view.version(key)?)),
        ttl_ms: view.ttl(key)?.map_or(0, |left| left.0.max(1)),
    })
}

fn entries(stream: Stream<'_>, first: usize, size: usize) -> Vec<pb::StreamEntry> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for entry in stream.entries_from(first).take(size) {
        bytes += entry.fields.len();
        if bytes > MAX_PAGE_BYTES && !entries.is_empty() {
            break;
        }
        entries.push(pb::StreamEntry {
            id: entry.id.to_string(),
            fields: entry.parts().map(Bytes::copy_from_slice).collect(),
        });
    }
    entries
}

fn elements(collection: &Collection, first: usize, size: usize) -> Vec<pb::Element> {
    let (mut elements, mut bytes) = (Vec::new(), 0);
    for element in collection.range(first..first.saturating_add(size)) {
        bytes += element.name.len() + element.value.len();
        if bytes > MAX_PAGE_BYTES && !elements.is_empty() {
            break;
        }
        let name = Bytes::copy_from_slice(element.name);
        let (field, value) = match collection.kind() == Kind::Hash {
            true => (name, Bytes::copy_from_slice(element.value)),
            false => (Bytes::new(), name),
        };
        let score = element.score;
        elements.push(pb::Element {
            field,
            value,
            score,
        });
    }
    elements
}

pub(super) const fn wire_kind(kind: Kind) -> pb::ValueKind {
    match kind {
        Kind::Bytes => pb::ValueKind::String,
        Kind::Hash => pb::ValueKind::Hash,
        Kind::Set => pb::ValueKind::Set,
        Kind::SortedSet => pb::ValueKind::SortedSet,
        Kind::List => pb::ValueKind::List,
        Kind::Stream => pb::ValueKind::Stream,
    }
}
