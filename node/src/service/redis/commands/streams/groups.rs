//! `XGROUP`, `XACK` and `XPENDING`.
//!
//! Invariant: an entry is pending with one consumer of a group until it is acknowledged, or that consumer or group is removed.

use std::ops::RangeInclusive;

use bytes::Bytes;
use lockstep_model::cache::collection::stream::{ALL_IDS, Group, Pending, StreamEdit, StreamId};

use super::{
    array, bad_subcommand, edit, find_group, help, id_reply, load, no_group, now, parse_id,
    parse_ids, parse_position, parse_range,
};
use crate::service::redis::{
    commands::{elements::ReplyBuilder, split, word},
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

const HELP: &[&str] = &[
    "XGROUP <subcommand> [<arg> ...]. Subcommands are:",
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "CREATECONSUMER <key> <group> <consumer>",
    "DELCONSUMER <key> <group> <consumer>",
    "DESTROY <key> <group>",
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "HELP",
];

const NO_KEY: Error = Error::fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to \
     create an empty stream automatically.",
);

pub(super) fn xgroup(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let [name, key, group, rest @ ..] = args else {
        return Ok(help(HELP));
    };
    let subcommand = word(name);
    if let ("create" | "setid", [id, options @ ..]) = (subcommand.as_str(), rest) {
        return set_group(store, [name, key, group, id], options);
    }
    let collection = load(store, key)?;
    if !collection.stream().exists() {
        return Err(NO_KEY);
    }
    let [consumer] = rest else {
        return edit(store, key, StreamEdit::RemoveGroup { group }).map(Reply::flag);
    };
    let found = collection.stream().group(group);
    let found = found.ok_or_else(|| no_group(key, group))?;
    match (subcommand == "createconsumer", found.consumer(consumer)) {
        (true, None) => {
            let change = StreamEdit::SetConsumer {
                group,
                consumer,
                seen: now(store),
                active: None,
            };
            edit(store, key, change).map(Reply::flag)
        }
        (false, Some(member)) => {
            let pending = found.pending_with(member, ALL_IDS).len();
            store.visit(pending)?;
            edit(store, key, StreamEdit::RemoveConsumer { group, consumer })?;
            Ok(Reply::count(pending))
        }
        (true, Some(_)) | (false, None) => Ok(Reply::Integer(0)),
    }
}

/// `XGROUP CREATE` and `XGROUP SETID`.
fn set_group(
    store: &mut Store<'_>,
    [name, key, group, id]: [&Bytes; 4],
    options: &[Bytes],
) -> Outcome {
    let (is_new, mut rest) = (word(name) == "create", options);
    let (mut may_create_key, mut entries_read) = (false, None);
    while let Some(option) = rest.split_off_first() {
        match (word(option).as_str(), rest) {
            ("mkstream", _) if is_new => may_create_key = true,
            ("entriesread", [count, others @ ..]) => {
                let count = number::argument(count)?;
                if count < -1 {
                    return Err(Error::new("value for ENTRIESREAD must be positive or -1"));
                }
                (entries_read, rest) = (u64::try_from(count).ok(), others);
            }
            _ => return Err(bad_subcommand("XGROUP", name)),
        }
    }
    let collection = load(store, key)?;
    let stream = collection.stream();
    if !stream.exists() && !may_create_key {
        return Err(NO_KEY);
    }
    let has_group = stream.group(group).is_some();
    if !is_new && !has_group {
        return Err(no_group(key, group));
    }
    if options.len() > 2 + usize::from(is_new) {
        return Err(bad_subcommand("XGROUP", name));
    }
    let last_id = match (id == "$", is_new) {
        (true, _) => stream.counters().last_id,
        (false, true) => parse_id(id, 0)?,
        (false, false) => parse_position(id, 0)?,
    };
    if is_new && has_group {
        return Err(Error::fixed("BUSYGROUP Consumer Group name already exists"));
    }
    let change = StreamEdit::SetGroup {
        group,
        last_id,
        entries_read: entries_read.map(|count| count.min(stream.counters().entries_added)),
    };
    edit(store, key, change)?;
    Ok(Reply::OK)
}

pub(super) fn xack(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, group], ids) = split(args)?;
    if load(store, key)?.stream().group(group).is_none() {
        return Ok(Reply::Integer(0));
    }
    let mut acknowledged = 0;
    for id in parse_ids(ids)? {
        store.visit_bytes(group.len())?;
        acknowledged += i64::from(edit(store, key, StreamEdit::Acknowledge { group, id })?);
    }
    Ok(Reply::Integer(acknowledged))
}

/// For how long an entry has been pending since its last delivery. Zero if the clock has gone back since.
pub(super) const fn idle(pending: Pending, now: u64) -> u64 {
    now.saturating_sub(pending.time)
}

/// What follows the group in the long form of `XPENDING`.
struct Selection<'a> {
    min_idle: u64,
    ids: RangeInclusive<StreamId>,
    count: usize,
    consumer: Option<&'a Bytes>,
}

impl<'a> Selection<'a> {
    fn parse(args: &'a [Bytes]) -> Result<Self, Error> {
        let (min_idle, args) = match args {
            _ if !(3..=6).contains(&args.len()) => return Err(Error::SYNTAX),
            [option, idle, rest @ ..] if word(option) == "idle" => (number::argument(idle)?, rest),
            _ => (0, args),
        };
        let ([start, end, count], rest) = split(args)?;
        let count = number::magnitude(number::argument(count)?.max(0));
        Ok(Self {
            min_idle: u64::try_from(min_idle).unwrap_or(0),
            ids: parse_range(start, end)?,
            count,
            consumer: rest.first(),
        })
    }

    fn list(
        &self,
        store: &mut Store<'_>,
        group: Group<'_>,
        candidates: impl Iterator<Item = Pending>,
    ) -> Outcome {
        let (mut builder, time) = (ReplyBuilder::default(), now(store));
        for pending in candidates {
            if builder.items.len() == self.count {
                break;
            }
            store.visit(1)?;
            if idle(pending, time) >= self.min_idle {
                let row = vec![
                    id_reply(pending.id),
                    Reply::copy(group.owner(pending)),
                    Reply::count(idle(pending, time)),
                    Reply::count(pending.deliveries),
                ];
                builder.push(store, Reply::Array(row))?;
            }
        }
        Ok(Reply::Array(builder.items))
    }
}

pub(super) fn xpending(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, group], rest) = split(args)?;
    let selection = (!rest.is_empty()).then(|| Selection::parse(rest));
    let selection = selection.transpose()?;
    let collection = load(store, key)?;
    let group = find_group(&collection, key, group)?;
    let Some(selection) = selection else {
        return summary(store, group);
    };
    let ids = selection.ids.clone();
    let Some(name) = selection.consumer else {
        return selection.list(store, group, group.pending(ids));
    };
    let owned = group.consumer(name).map(|it| group.pending_with(it, ids));
    let owned = owned.into_iter().flatten();
    selection.list(store, group, owned.filter_map(|id| group.pending_entry(id)))
}

/// How many entries are pending, the first and the last, and how many each consumer has.
fn summary(store: &mut Store<'_>, group: Group<'_>) -> Outcome {
    let pending = || group.pending(ALL_IDS);
    let Some((first, last)) = pending().next().zip(pending().next_back()) else {
        let none = vec![Reply::Integer(0), Reply::Nil, Reply::Nil, Reply::NilArray];
        return Ok(Reply::Array(none));
    };
    store.visit(group.consumers().len())?;
    let counts = group.consumers().filter_map(|consumer| {
        let count = group.pending_with(consumer, ALL_IDS).len();
        let row = || vec![Reply::copy(consumer.name), Reply::bulk(count.to_string())];
        (count > 0).then(|| Reply::Array(row()))
    });
    Ok(Reply::Array(vec![
        Reply::count(pending().len()),
        id_reply(first.id),
        id_reply(last.id),
        array(store, &mut ReplyBuilder::default(), counts)?,
    ]))
}
