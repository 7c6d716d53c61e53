//! Reading a stream from Redis, with its consumer groups.
//!
//! Invariant: what arrives is the stream as one `XINFO STREAM` saw it. Entries never change, so those that this reply leaves
//! out can be read later, as long as none of them is gone.

use std::{collections::HashMap, iter};

use bytes::Bytes;
use lockstep_client::{StreamEntry, StreamItem};
use lockstep_model::cache::collection::stream::StreamId;
use lockstep_resp::Reply;

use super::{
    decode::{array, count, string, unexpected},
    key::{KeyError, KeyInfo},
    server::Server,
};

/// A reply of names and values. Each release of Redis has some more.
struct Fields(HashMap<Bytes, Reply>);

impl Fields {
    fn of(reply: Reply) -> Result<Self, KeyError> {
        let (mut items, mut fields) = (array(reply)?.into_iter(), HashMap::new());
        while let Some((name, value)) = items.next().zip(items.next()) {
            fields.insert(string(name)?, value);
        }
        Ok(Self(fields))
    }

    fn take(&mut self, name: &str) -> Result<Reply, KeyError> {
        self.0.remove(name.as_bytes()).ok_or_else(unexpected)
    }
}

fn text(reply: Reply) -> Result<String, KeyError> {
    String::from_utf8(string(reply)?.to_vec()).map_err(|_| unexpected())
}

fn number(reply: Reply) -> Result<u64, KeyError> {
    count(reply).map(|it| it as u64)
}

fn entries(reply: Reply) -> Result<Vec<StreamEntry>, KeyError> {
    let entry = |reply: Reply| -> Result<StreamEntry, KeyError> {
        let [id, parts] = <[Reply; 2]>::try_from(array(reply)?).map_err(|_| unexpected())?;
        let parts: Result<Vec<Bytes>, _> = array(parts)?.into_iter().map(string).collect();
        let mut parts = parts?.into_iter();
        Ok(StreamEntry {
            id: text(id)?,
            fields: iter::from_fn(|| parts.next().zip(parts.next())).collect(),
        })
    };
    array(reply)?.into_iter().map(entry).collect()
}

/// A stream at one moment, perhaps without its later entries.
pub(super) struct Snapshot {
    /// Those that were read and not yet handed out.
    entries: Vec<StreamEntry>,
    /// How many were not read yet.
    missing: usize,
    /// That of the last entry which was read.
    read_to: StreamId,
    last_id: String,
    /// Counters, groups, consumers and pending entries.
    state: Vec<StreamItem>,
}

impl Snapshot {
    /// Of `XINFO STREAM FULL`.
    fn of(reply: Reply) -> Result<Self, KeyError> {
        let mut stream = Fields::of(reply)?;
        let length = count(stream.take("length")?)?;
        let last_id = text(stream.take("last-generated-id")?)?;
        // Redis 6 has neither.
        let (deleted, added) = (
            stream.take("max-deleted-entry-id").and_then(text),
            stream.take("entries-added").and_then(number),
        );
        let mut state = vec![StreamItem::Counters {
            last_id: last_id.clone(),
            max_deleted_id: deleted.unwrap_or_else(|_| StreamId::MIN.to_string()),
            entries_added: added.unwrap_or(length as u64),
        }];
        for group in array(stream.take("groups")?)? {
            add_group(Fields::of(group)?, &mut state)?;
        }
        let mut snapshot = Self {
            entries: Vec::new(),
            missing: length,
            read_to: StreamId::MIN,
            last_id,
            state,
        };
        snapshot.accept(entries(stream.take("entries")?)?)?;
        Ok(snapshot)
    }

    /// Reads a large stream's groups, and its first entries.
    pub(super) async fn read(server: &mut Server, key: &KeyInfo) -> Result<Self, KeyError> {
        let mut most_pending = 0;
        for group in array(server.call(&[b"XINFO", b"GROUPS", &key.name]).await?)? {
            most_pending = most_pending.max(count(Fields::of(group)?.take("pending")?)?);
        }
        // One count bounds all lists of the reply, and no pending entry may be left out.
        let size = most_pending.saturating_add(key.page_size()).to_string();
        let words: [&[u8]; 6] = [
            b"XINFO",
            b"STREAM",
            &key.name,
            b"FULL",
            b"COUNT",
            size.as_bytes(),
        ];
        Self::of(server.call(&words).await?)
    }

    /// The next items of the stream; none after the last.
    pub(super) async fn next(
        &mut self,
        server: &mut Server,
        key: &KeyInfo,
    ) -> Result<Option<Vec<StreamItem>>, KeyError> {
        if self.entries.is_empty() && self.missing > 0 {
            let first = self.read_to.next().ok_or(KeyError::Changed)?.to_string();
            let (last, size) = (self.last_id.as_bytes(), key.page_size().to_string());
            let words: [&[u8]; 6] = [
                b"XRANGE",
                &key.name,
                first.as_bytes(),
                last,
                b"COUNT",
                size.as_bytes(),
            ];
            let page = entries(server.call(&words).await?)?;
            if page.is_empty() {
                return Err(KeyError::Changed);
            }
            self.accept(page)?;
        }
        Ok(Some(self.take_items()).filter(|items| !items.is_empty()))
    }

    /// How many of its entries were not read yet.
    pub(super) const fn missing(&self) -> usize {
        self.missing
    }

    fn accept(&mut self, entries: Vec<StreamEntry>) -> Result<(), KeyError> {
        let missing = self.missing.checked_sub(entries.len());
        self.missing = missing.ok_or(KeyError::Changed)?;
        if let Some(last) = entries.last() {
            self.read_to = StreamId::parse(last.id.as_bytes(), 0).ok_or_else(unexpected)?;
        }
        self.entries = entries;
        Ok(())
    }

    /// The entries at hand, and the rest of the stream once all were read.
    fn take_items(&mut self) -> Vec<StreamItem> {
        let mut items: Vec<_> = self.entries.drain(..).map(StreamItem::Entry).collect();
        if self.missing == 0 {
            items.append(&mut self.state);
        }
        items
    }
}

/// All items of a stream, from `XINFO STREAM FULL COUNT 0`.
pub(super) fn whole(reply: Reply) -> Result<Vec<StreamItem>, KeyError> {
    let mut snapshot = Snapshot::of(reply)?;
    match snapshot.missing {
        0 => Ok(snapshot.take_items()),
        _ => Err(unexpected()),
    }
}

fn add_group(mut fields: Fields, items: &mut Vec<StreamItem>) -> Result<(), KeyError> {
    let group = string(fields.take("name")?)?;
    items.push(StreamItem::Group {
        name: group.clone(),
        last_delivered_id: text(fields.take("last-delivered-id")?)?,
        entries_read: fields.take("entries-read").and_then(number).ok(),
    });
    let mut listed = 0;
    for member in array(fields.take("consumers")?)? {
        let mut member = Fields::of(member)?;
        let consumer = string(member.take("name")?)?;
        items.push(StreamItem::Consumer {
            group: group.clone(),
            name: consumer.clone(),
            seen_at: number(member.take("seen-time")?)?,
        });
        for pending in array(member.take("pending")?)? {
            let mut pending = array(pending)?.into_iter();
            let mut next = || pending.next().ok_or_else(unexpected);
            items.push(StreamItem::Pending {
                group: group.clone(),
                consumer: consumer.clone(),
                id: text(next()?)?,
                delivered_at: number(next()?)?,
                deliveries: number(next()?)?,
            });
            listed += 1;
        }
    }
    match count(fields.take("pel-count")?)? == listed {
        true => Ok(()),
        false => Err(KeyError::Changed),
    }
}
