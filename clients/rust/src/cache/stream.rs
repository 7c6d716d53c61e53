//! Reading and importing the streams of Redis clients.
//!
//! Invariant: a page shows its stream at one moment.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::cache::id::Version;
use lockstep_proto::cache::v1::{
    self as wire, cache_service_client::CacheServiceClient, stream_item::Item,
};

use super::{Cache, entry::from_wire};
use crate::{error::RequestError, millis::millis};

/// One entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEntry {
    /// Such as `1700000000000-0`.
    pub id: String,
    /// Names and values, in their order. A name may repeat.
    pub fields: Vec<(Bytes, Bytes)>,
}

/// What [`Cache::stream_entries`] finds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamPage {
    /// How many entries the stream has in all. That may be none.
    pub length: u64,
    /// The oldest first.
    pub entries: Vec<StreamEntry>,
    /// Pages fit together as long as this is the same.
    pub version: Version,
    /// For how long it lives on; `None`: for ever.
    pub ttl: Option<Duration>,
}

/// A part of a stream that is imported: see [`super::ImportedKey::stream`]. Ids are written as in [`StreamEntry`], and times
/// are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamItem {
    /// An entry, after those with smaller ids.
    Entry(StreamEntry),
    /// What `XSETID` sets, after the last entry.
    Counters {
        /// No entry has a greater id.
        last_id: String,
        /// The greatest id that `XDEL` has removed.
        max_deleted_id: String,
        /// How many entries were ever added.
        entries_added: u64,
    },
    /// A consumer group.
    Group {
        /// Its name.
        name: Bytes,
        /// Entries up to this id are not new to it.
        last_delivered_id: String,
        /// How many entries it has ever read, if that is known.
        entries_read: Option<u64>,
    },
    /// A consumer, after its group.
    Consumer {
        /// Its group.
        group: Bytes,
        /// Its name.
        name: Bytes,
        /// When it last read or claimed.
        seen_at: u64,
    },
    /// An entry that is not acknowledged, after its consumer.
    Pending {
        /// The consumer's group.
        group: Bytes,
        /// Its name.
        consumer: Bytes,
        /// The entry, which need not exist.
        id: String,
        /// When it was last delivered.
        delivered_at: u64,
        /// How often it was delivered.
        deliveries: u64,
    },
}

impl StreamItem {
    /// The bytes of its names and values.
    #[must_use]
    pub fn data_bytes(&self) -> usize {
        match self {
            Self::Entry(entry) => entry.fields.iter().map(|it| it.0.len() + it.1.len()).sum(),
            Self::Counters { .. } => 0,
            Self::Group { name, .. } => name.len(),
            Self::Consumer { group, name, .. } => group.len() + name.len(),
            Self::Pending {
                group, consumer, ..
            } => group.len() + consumer.len(),
        }
    }

    pub(super) fn into_wire(self) -> wire::StreamItem {
        let item = match self {
            Self::Entry(StreamEntry { id, fields }) => {
                let fields = fields.into_iter().flat_map(<[Bytes; 2]>::from).collect();
                Item::Entry(wire::StreamEntry { id, fields })
            }
            Self::Counters {
                last_id,
                max_deleted_id,
                entries_added,
            } => Item::Counters(wire::StreamCounters {
                last_id,
                max_deleted_id,
                entries_added,
            }),
            Self::Group {
                name,
                last_delivered_id,
                entries_read,
            } => Item::Group(wire::StreamGroup {
                name,
                last_delivered_id,
                entries_read,
            }),
            Self::Consumer {
                group,
                name,
                seen_at,
            } => Item::Consumer(wire::StreamConsumer {
                group,
                name,
                seen_at_ms: seen_at,
            }),
            Self::Pending {
                group,
                consumer,
                id,
                delivered_at,
                deliveries,
            } => Item::Pending(wire::PendingStreamEntry {
                group,
                consumer,
                id,
                delivered_at_ms: delivered_at,
                deliveries,
            }),
        };
        wire::StreamItem { item: Some(item) }
    }
}

impl Cache {
    /// A page of a stream: at most `page_size` entries (1 to 1,000) and 1 MiB, after the first `offset`. `None` if the key
    /// has no value, or holds another kind of collection.
    ///
    /// # Errors
    /// If the key holds a string ([`crate::Reason::WrongType`]), there is no such namespace, or the cluster does not
    /// answer.
    pub async fn stream_entries(
        &self,
        key: impl AsRef<[u8]>,
        offset: u64,
        page_size: u32,
    ) -> Result<Option<StreamPage>, RequestError> {
        let request = wire::GetElementsRequest {
            namespace: self.namespace.to_string(),
            key: Bytes::copy_from_slice(key.as_ref()),
            offset,
            page_size,
            accepts_stream: true,
        };
        let found = self.client.query(CacheServiceClient::get_elements, request);
        let found = found.await?;
        if found.kind() != wire::ValueKind::Stream {
            return Ok(None);
        }
        let entries = found.entries.into_iter().map(|entry| {
            let mut parts = entry.fields.into_iter();
            StreamEntry {
                id: entry.id,
                fields: std::iter::from_fn(|| parts.next().zip(parts.next())).collect(),
            }
        });
        Ok(Some(StreamPage {
            length: found.length,
            entries: entries.collect(),
            version: from_wire(found.version),
            ttl: (found.ttl_ms > 0).then(|| millis(found.ttl_ms)),
        }))
    }
}
