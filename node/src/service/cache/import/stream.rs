//! Turns the items of an imported stream into its edits.
//!
//! Invariant: an item that the stream would ignore refuses the whole request.

use lockstep_model::cache::{
    collection::{
        Edit,
        stream::{Counters, StreamEdit, StreamId, encode_fields},
    },
    id::Kind,
    view::View,
};
use lockstep_proto::cache::v1::{self as pb, stream_item::Item};

use crate::{error::fault::Fault, service::cache::transaction::refused};

fn invalid(words: &str) -> Fault {
    Fault::invalid("stream_items", words.to_owned())
}

fn id(text: &str) -> Result<StreamId, Fault> {
    let id = StreamId::parse(text.as_bytes(), 0);
    id.ok_or_else(|| invalid("must have ids such as 1700000000000-0"))
}

/// Adds an item to a key's stream.
pub(super) fn add(view: &mut View, key: &[u8], item: &pb::StreamItem) -> Result<(), Fault> {
    let fields;
    let edit = match item.item.as_ref().ok_or_else(|| invalid("must be set"))? {
        Item::Entry(entry) => {
            if entry.fields.is_empty() || !entry.fields.len().is_multiple_of(2) {
                return Err(invalid(
                    "must have entries with pairs of a name and a value",
                ));
            }
            fields = encode_fields(&entry.fields);
            StreamEdit::Add {
                id: id(&entry.id)?,
                fields: &fields,
            }
        }
        Item::Counters(counters) => StreamEdit::SetCounters(Counters {
            last_id: id(&counters.last_id)?,
            max_deleted_id: id(&counters.max_deleted_id)?,
            entries_added: counters.entries_added,
        }),
        Item::Group(group) => StreamEdit::SetGroup {
            group: &group.name,
            last_id: id(&group.last_delivered_id)?,
            entries_read: group.entries_read,
        },
        Item::Consumer(consumer) => StreamEdit::SetConsumer {
            group: &consumer.group,
            consumer: &consumer.name,
            seen: consumer.seen_at_ms,
            active: Some(consumer.seen_at_ms),
        },
        Item::Pending(pending) => StreamEdit::Claim {
            group: &pending.group,
            consumer: &pending.consumer,
            id: id(&pending.id)?,
            time: pending.delivered_at_ms,
            deliveries: pending.deliveries,
        },
    };
    let count = view.edit(key, Kind::Stream, Edit::Stream(edit));
    match count.map_err(refused)? {
        0 => Err(invalid(
            "must have ascending ids, each consumer after its group, and each pending entry after its consumer",
        )),
        _ => Ok(()),
    }
}
