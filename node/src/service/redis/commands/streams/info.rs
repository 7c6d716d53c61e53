//! `XINFO`.
//!
//! Invariant: a reply has the fields of Redis 8.2, in their order. Those about its radix tree are estimates from the length.

use bytes::Bytes;
use lockstep_model::cache::collection::stream::{ALL_IDS, Group, Stream, StreamEntry, StreamId};

use super::{
    NODE_ENTRIES, array, bad_subcommand, entry_reply, help, id_reply, load, no_group, now,
    progress::Progress,
};
use crate::service::redis::{
    commands::{elements::ReplyBuilder, word},
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

/// How many entries, and pending entries of each group and consumer, `FULL` shows without `COUNT`.
const DEFAULT_COUNT: usize = 10;
/// About what the description of a group or a consumer takes beside its name and its lists.
const DESCRIPTION_BYTES: usize = 1_024;

const HELP: &[&str] = &[
    "XINFO <subcommand> [<arg> ...]. Subcommands are:",
    "CONSUMERS <key> <group>",
    "GROUPS <key>",
    "STREAM <key> [FULL [COUNT <count>]]",
    "HELP",
];

type Field = (&'static str, Reply);

fn map(fields: impl IntoIterator<Item = Field>) -> Reply {
    let named = |(name, value): Field| (Reply::bulk(name), value);
    Reply::Map(fields.into_iter().map(named).collect())
}

fn or_never(millis: Option<u64>) -> Reply {
    millis.map_or(Reply::Integer(-1), Reply::count)
}

pub(super) fn xinfo(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let [name, key, rest @ ..] = args else {
        return Ok(help(HELP));
    };
    let (collection, time) = (load(store, key)?, now(store));
    let (stream, builder) = (collection.stream(), &mut ReplyBuilder::default());
    if !stream.exists() {
        return Err(Error::NO_SUCH_KEY);
    }
    match (word(name).as_str(), rest) {
        ("consumers", [group]) => {
            let group = stream.group(group).ok_or_else(|| no_group(key, group))?;
            let consumers = group.consumers().map(|it| {
                let pending = group.pending_with(it, ALL_IDS).len();
                map([
                    ("name", Reply::copy(it.name)),
                    ("pending", Reply::count(pending)),
                    ("idle", Reply::count(time.saturating_sub(it.seen))),
                    (
                        "inactive",
                        or_never(it.active.map(|at| time.saturating_sub(at))),
                    ),
                ])
            });
            array(store, builder, consumers)
        }
        ("groups", []) => {
            let progress = Progress::of(stream);
            let groups = stream.groups().map(|group| {
                let head = [
                    ("name", Reply::copy(group.name)),
                    ("consumers", Reply::count(group.consumers().len())),
                    ("pending", Reply::count(group.pending(ALL_IDS).len())),
                ];
                map(head.into_iter().chain(position(&progress, group)))
            });
            array(store, builder, groups)
        }
        ("stream", []) => Ok(brief(stream)),
        ("stream", [option]) if word(option) == "full" => full(store, stream, DEFAULT_COUNT),
        ("stream", [option, second, count])
            if word(option) == "full" && word(second) == "count" =>
        {
            let count = match number::argument(count)? {
                ..0 => DEFAULT_COUNT,
                0 => usize::MAX,
                count => number::magnitude(count),
            };
            full(store, stream, count)
        }
        _ => Err(bad_subcommand("XINFO", name)),
    }
}

fn position(progress: &Progress, group: Group<'_>) -> [Field; 3] {
    let read = group.entries_read.map_or(Reply::Nil, Reply::count);
    [
        ("last-delivered-id", id_reply(group.last_id)),
        ("entries-read", read),
        (
            "lag",
            progress.lag(group).map_or(Reply::Nil, Reply::Integer),
        ),
    ]
}

/// What both forms of `XINFO STREAM` begin with.
fn counters(stream: Stream<'_>) -> impl Iterator<Item = Field> {
    let (counters, length) = (stream.counters(), stream.length());
    let first = stream.entries(ALL_IDS).next();
    let first_id = first.map_or(StreamId::MIN, |entry| entry.id);
    let nodes = length.div_ceil(NODE_ENTRIES);
    [
        ("length", Reply::count(length)),
        ("radix-tree-keys", Reply::count(nodes)),
        ("radix-tree-nodes", Reply::count(nodes + 1)),
        ("last-generated-id", id_reply(counters.last_id)),
        ("max-deleted-entry-id", id_reply(counters.max_deleted_id)),
        ("entries-added", Reply::count(counters.entries_added)),
        ("recorded-first-entry-id", id_reply(first_id)),
    ]
    .into_iter()
}

fn brief(stream: Stream<'_>) -> Reply {
    let shown = |entry: Option<StreamEntry<'_>>| entry.map_or(Reply::Nil, entry_reply);
    map(counters(stream).chain([
        ("groups", Reply::count(stream.groups().len())),
        ("first-entry", shown(stream.entries(ALL_IDS).next())),
        ("last-entry", shown(stream.entries(ALL_IDS).next_back())),
    ]))
}

fn full(store: &mut Store<'_>, stream: Stream<'_>, count: usize) -> Outcome {
    let (builder, progress) = (&mut ReplyBuilder::default(), Progress::of(stream));
    let entries = stream.entries(ALL_IDS).take(count).map(entry_reply);
    let (entries, mut groups) = (array(store, builder, entries)?, Vec::new());
    for group in stream.groups() {
        builder.admit(store, DESCRIPTION_BYTES + group.name.len(), 0)?;
        let pending = group.pending(ALL_IDS).take(count).map(|it| {
            Reply::Array(vec![
                id_reply(it.id),
                Reply::copy(group.owner(it)),
                Reply::count(it.time),
                Reply::count(it.deliveries),
            ])
        });
        let lists = [
            ("pel-count", Reply::count(group.pending(ALL_IDS).len())),
            ("pending", array(store, builder, pending)?),
            ("consumers", full_consumers(store, builder, group, count)?),
        ];
        let name = [("name", Reply::copy(group.name))].into_iter();
        groups.push(map(name.chain(position(&progress, group)).chain(lists)));
    }
    let lists = [("entries", entries), ("groups", Reply::Array(groups))];
    Ok(map(counters(stream).chain(lists)))
}

fn full_consumers(
    store: &mut Store<'_>,
    builder: &mut ReplyBuilder,
    group: Group<'_>,
    count: usize,
) -> Outcome {
    let mut consumers = Vec::new();
    for consumer in group.consumers() {
        builder.admit(store, DESCRIPTION_BYTES + consumer.name.len(), 0)?;
        let ids = group.pending_with(consumer, ALL_IDS);
        let length = ids.len();
        let pending = ids.take(count).filter_map(|id| group.pending_entry(id));
        let pending = pending.map(|it| {
            let (time, deliveries) = (Reply::count(it.time), Reply::count(it.deliveries));
            Reply::Array(vec![id_reply(it.id), time, deliveries])
        });
        consumers.push(map([
            ("name", Reply::copy(consumer.name)),
            ("seen-time", Reply::count(consumer.seen)),
            ("active-time", or_never(consumer.active)),
            ("pel-count", Reply::count(length)),
            ("pending", array(store, builder, pending)?),
        ]));
    }
    Ok(Reply::Array(consumers))
}
