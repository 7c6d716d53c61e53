//! `XLEN`, `XRANGE`, `XREVRANGE`, `XREAD` and `XREADGROUP`.
//!
//! Invariant: a read never waits here, as inside `MULTI`. If it answers nil, it has taken no entry, and the connection
//! then waits as [`wait`] says.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::cache::collection::stream::{ALL_IDS, Group, Stream, StreamEdit, StreamId};

use super::{
    Yield, array, entry_reply, find_group, id_reply, load, no_key_or_group, now, parse_id,
    parse_range, progress::Progress, see_consumer,
};
use crate::service::redis::{
    commands::{
        elements::{ReplyBuilder, directed},
        split,
        wait::{Awaited, Wait},
        word,
    },
    number,
    reply::{Error, FRAME_BYTES, Outcome, Reply, quote},
    store::Store,
};

/// Most new entries that one `XREADGROUP` takes from a stream. With [`MAX_DELIVERED_BYTES`], it keeps a consumer that sets no
/// `COUNT` within the limits of a command, however large its backlog is.
const MAX_DELIVERED: usize = 65_536;
/// It takes no further entry once it has so many bytes of them.
const MAX_DELIVERED_BYTES: usize = 4 << 20;
/// Making an entry pending takes about as long as visiting so many elements.
const VISITS_PER_DELIVERY: usize = 8;

pub(super) fn xlen(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], _) = split(args)?;
    Ok(Reply::count(load(store, key)?.stream().length()))
}

pub(super) fn xrange(store: &mut Store<'_>, args: &[Bytes], is_reversed: bool) -> Outcome {
    let ([key, from, to], options) = split(args)?;
    let ids = match is_reversed {
        true => parse_range(to, from)?,
        false => parse_range(from, to)?,
    };
    let mut count = usize::MAX;
    for option in options.chunks(2) {
        let ([name, value], _) = split(option)?;
        if word(name) != "count" {
            return Err(Error::SYNTAX);
        }
        count = number::magnitude(number::argument(value)?.max(0));
    }
    let collection = load(store, key)?;
    let stream = collection.stream();
    if count == 0 && stream.exists() {
        return Ok(Reply::NilArray);
    }
    let entries = directed(stream.entries(ids), is_reversed).take(count);
    array(
        store,
        &mut ReplyBuilder::default(),
        entries.map(entry_reply),
    )
}

/// The keys among the arguments of `XREAD` or `XREADGROUP`.
pub(in crate::service::redis::commands) fn keys(mut args: &[Bytes]) -> Option<&[Bytes]> {
    loop {
        let values = match word(args.split_off_first()?).as_str() {
            "block" | "claim" | "count" => 1,
            "group" => 2,
            "noack" => 0,
            "streams" if args.len().is_multiple_of(2) => return args.get(..args.len() / 2),
            _ => return None,
        };
        args = args.get(values..)?;
    }
}

/// The arguments of `XREAD` or `XREADGROUP`.
#[derive(Default)]
struct Request<'a> {
    keys: &'a [Bytes],
    /// One for each key.
    ids: &'a [Bytes],
    count: usize,
    /// Zero waits for ever.
    block: Option<Duration>,
    /// The names of the group and of its consumer.
    member: Option<[&'a [u8]; 2]>,
    skips_pending: bool,
}

impl<'a> Request<'a> {
    fn parse(mut args: &'a [Bytes], has_group: bool) -> Result<Self, Error> {
        let mut request = Self::default();
        let only_for_groups = |option: &str| {
            Error::new(format_args!(
                "The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))
        };
        while request.keys.is_empty() {
            let (option, rest) = args.split_first().ok_or(Error::SYNTAX)?;
            args = match (word(option).as_str(), rest) {
                ("block", [millis, rest @ ..]) => {
                    request.block = Some(timeout(millis)?);
                    rest
                }
                ("count", [count, rest @ ..]) => {
                    request.count = number::magnitude(number::argument(count)?.max(0));
                    rest
                }
                ("streams", [_, ..]) if rest.len().is_multiple_of(2) => {
                    (request.keys, request.ids) = rest.split_at(rest.len() / 2);
                    rest
                }
                ("streams", [_, ..]) => {
                    let (name, ids) = match has_group {
                        true => ("xreadgroup", "ID or '>'"),
                        false => ("xread", "ID, '+', or '$'"),
                    };
                    return Err(Error::new(format_args!(
                        "Unbalanced '{name}' list of streams: for each stream key an {ids} must be specified."
                    )));
                }
                ("claim", [_, ..]) if !has_group => return Err(only_for_groups("CLAIM")),
                ("claim", [_, ..]) => return Err(Error::unserved_option("CLAIM")),
                ("group", [_, _, ..]) if !has_group => return Err(only_for_groups("GROUP")),
                ("group", [group, consumer, rest @ ..]) => {
                    request.member = Some([&group[..], &consumer[..]]);
                    rest
                }
                ("noack", _) if !has_group => return Err(only_for_groups("NOACK")),
                ("noack", _) => {
                    request.skips_pending = true;
                    rest
                }
                _ => return Err(Error::SYNTAX),
            };
        }
        if has_group && request.member.is_none() {
            return Err(Error::new("Missing GROUP option for XREADGROUP"));
        }
        if request.count == 0 {
            request.count = usize::MAX;
        }
        Ok(request)
    }

    /// The id after which it reads a key. For a group, the greatest one stands for the group's own.
    fn position(&self, store: &mut Store<'_>, key: &[u8], id: &[u8]) -> Result<StreamId, Error> {
        let collection = load(store, key)?;
        let stream = collection.stream();
        match (self.member, id) {
            (Some([group, _]), _) if stream.group(group).is_none() => Err(no_key_or_group(
                key,
                group,
                " in XREADGROUP with GROUP option",
            )),
            (Some(_), b"$" | b"+") => {
                let id = quote(id);
                Err(Error::new(format_args!(
                    "The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
                     specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return an empty result set."
                )))
            }
            (Some(_), b">") => Ok(StreamId::MAX),
            (None, b"$") => Ok(stream.counters().last_id),
            (None, b"+") => {
                let last = stream.entries(ALL_IDS).next_back();
                Ok(last
                    .and_then(|it| it.id.previous())
                    .unwrap_or(StreamId::MIN))
            }
            (None, b">") => Err(Error::new(
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            _ => parse_id(id, 0),
        }
    }
}

fn timeout(millis: &[u8]) -> Result<Duration, Error> {
    let invalid = Error::fixed("ERR timeout is not an integer or out of range");
    let millis = u64::try_from(number::integer(millis).ok_or(invalid)?);
    let millis = millis.map_err(|_| Error::new("timeout is negative"))?;
    Ok(Duration::from_millis(millis))
}

/// None unless it is a read with `BLOCK`.
pub(in crate::service::redis::commands) fn wait<'a>(
    command: &str,
    args: &'a [Bytes],
) -> Option<Result<Wait<'a>, Error>> {
    let has_group = match command {
        "xread" => false,
        "xreadgroup" => true,
        _ => return None,
    };
    let wait = Request::parse(args, has_group).map(|request| {
        request.block.map(|timeout| Wait {
            keys: request.keys,
            awaited: match request.member {
                Some([group, _]) => Awaited::Undelivered(group),
                None => Awaited::EntriesAfter(request.ids),
            },
            timeout: (!timeout.is_zero()).then_some(timeout),
        })
    });
    wait.transpose()
}

/// Each key that an `XREAD` reads from `$`, with the index of that `$` among the arguments. A client that waits has to replace
/// it with an id, or it would move with every new entry.
pub(crate) fn open_positions<'a>(command: &str, args: &'a [Bytes]) -> Vec<(&'a Bytes, usize)> {
    let keys = keys(args).filter(|_| command == "xread");
    let keys = keys.unwrap_or_default();
    let positions = keys.iter().zip(args.len() - keys.len()..);
    positions
        .filter(|(_, at)| args.get(*at).is_some_and(|id| id == "$"))
        .collect()
}

pub(super) fn xread(store: &mut Store<'_>, args: &[Bytes], has_group: bool) -> Outcome {
    let request = Request::parse(args, has_group)?;
    // They are looked up in each key.
    let names = request
        .member
        .map_or(0, |[group, consumer]| group.len() + consumer.len());
    let mut positions = Vec::with_capacity(request.keys.len());
    for (key, id) in request.keys.iter().zip(request.ids) {
        store.visit_bytes(names)?;
        positions.push(request.position(store, key, id)?);
    }
    let (mut builder, mut found) = (ReplyBuilder::default(), Vec::new());
    for (key, after) in request.keys.iter().zip(positions) {
        let mut reader = KeyReader {
            store: &mut *store,
            builder: &mut builder,
            request: &request,
            key,
        };
        if let Some(entries) = reader.read(after)? {
            builder.admit(store, FRAME_BYTES + key.len(), 0)?;
            found.push((Reply::Bulk(key.clone()), entries));
        }
    }
    Ok(match found.is_empty() {
        true => Reply::NilArray,
        false => Reply::Keyed(found),
    })
}

/// Reads one key of a request.
struct KeyReader<'a, 's> {
    store: &'a mut Store<'s>,
    builder: &'a mut ReplyBuilder,
    request: &'a Request<'a>,
    key: &'a [u8],
}

impl KeyReader<'_, '_> {
    /// None if the reply leaves the key out.
    fn read(&mut self, after: StreamId) -> Result<Option<Reply>, Error> {
        let collection = load(self.store, self.key)?;
        let stream = collection.stream();
        let Some([group, consumer]) = self.request.member else {
            let entries = stream.entries_after(after).take(self.request.count);
            let mut entries = entries.map(entry_reply).peekable();
            let has_any = entries.peek().is_some();
            let entries = has_any.then(|| array(self.store, self.builder, entries));
            return entries.transpose();
        };
        let group = find_group(&collection, self.key, group)?;
        match after == StreamId::MAX {
            true => self.deliver(stream, group, consumer),
            false => self.redeliver(stream, group, consumer, after).map(Some),
        }
    }

    /// Gives the consumer entries that its group has not seen.
    fn deliver(
        &mut self,
        stream: Stream<'_>,
        group: Group<'_>,
        consumer: &[u8],
    ) -> Result<Option<Reply>, Error> {
        let (progress, most) = (Progress::of(stream), self.request.count.min(MAX_DELIVERED));
        let (mut last_id, mut entries_read, mut bytes) = (group.last_id, group.entries_read, 0);
        for entry in stream.entries_after(group.last_id).take(most) {
            let reply = entry_reply(entry);
            bytes += entry.fields.len();
            self.builder.push(self.store, reply)?;
            self.store.visit(VISITS_PER_DELIVERY)?;
            entries_read = progress.after_reading(entries_read, last_id, entry.id);
            last_id = entry.id;
            if bytes >= MAX_DELIVERED_BYTES {
                break;
            }
        }
        let entries = std::mem::take(&mut self.builder.items);
        let got = match (entries.is_empty(), self.request.skips_pending) {
            (true, _) => Yield::Nothing,
            (false, true) => Yield::Entries,
            (false, false) => Yield::Pending,
        };
        see_consumer(self.store, self.key, group.name, consumer, got)?;
        if got == Yield::Nothing {
            return Ok(None);
        }
        if got == Yield::Pending {
            let delivery = StreamEdit::Deliver {
                group: group.name,
                consumer,
                after: group.last_id,
                count: entries.len(),
                time: now(self.store),
            };
            self.store.record_delivery(self.key, delivery)?;
        }
        let advance = StreamEdit::SetGroup {
            group: group.name,
            last_id,
            entries_read,
        };
        self.store.record_delivery(self.key, advance)?;
        Ok(Some(Reply::Array(entries)))
    }

    /// Gives the consumer its own pending entries again. Those that are gone have no fields.
    fn redeliver(
        &mut self,
        stream: Stream<'_>,
        group: Group<'_>,
        consumer: &[u8],
        after: StreamId,
    ) -> Outcome {
        let owned = group.consumer(consumer);
        let owned = owned.map(|it| group.pending_with(it, after.above()));
        for id in owned.into_iter().flatten().take(self.request.count) {
            let Some((entry, pending)) = stream.entry(id).zip(group.pending_entry(id)) else {
                let gone = Reply::Array(vec![id_reply(id), Reply::NilArray]);
                self.builder.push(self.store, gone)?;
                continue;
            };
            self.builder.push(self.store, entry_reply(entry))?;
            self.store.visit(VISITS_PER_DELIVERY)?;
            let again = StreamEdit::Claim {
                group: group.name,
                consumer,
                id,
                time: now(self.store),
                deliveries: pending.deliveries.saturating_add(1),
            };
            self.store.record_delivery(self.key, again)?;
        }
        let entries = std::mem::take(&mut self.builder.items);
        let got = match entries.is_empty() {
            true => Yield::Nothing,
            false => Yield::Entries,
        };
        see_consumer(self.store, self.key, group.name, consumer, got)?;
        Ok(Reply::Array(entries))
    }
}
