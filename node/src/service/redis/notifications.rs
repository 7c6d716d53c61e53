//! The keyspace notifications of commands, by Redis's names.
//!
//! They follow from a command's name and the keys that it has written, so most commands know nothing of them.
//!
//! Invariant: they are messages of their program, and are undone with its writes.

use bytes::Bytes;
use lockstep_model::cache::view::{KeyChange, View};

use super::{
    commands::{Command, Function, counted_pairs, word},
    reply::{Cause, Outcome},
    store::Store,
};

/// The letter of an event's class, and its name.
type Event = (u8, &'static str);

const DEL: Event = (b'g', "del");
const EXPIRE: Event = (b'g', "expire");
const GROUP_EVENTS: [&str; 5] = [
    "xgroup-create",
    "xgroup-createconsumer",
    "xgroup-delconsumer",
    "xgroup-destroy",
    "xgroup-setid",
];

/// Runs a command's function, and publishes what it has done.
pub(crate) fn execute(
    store: &mut Store<'_>,
    command: &Command,
    function: Function,
    args: &[Bytes],
) -> Outcome {
    let function = |store: &mut Store<'_>, args| {
        function(store, args).map_err(|error| match error.1 == Cause::UnservedOption {
            true => store.abort(error),
            false => error,
        })
    };
    if store.outbox.notifier.is_none() {
        return function(store, args);
    }
    let (mark, own) = (
        store.view().map_or(0, View::mark_changes),
        store.outbox.messages.len(),
    );
    let outcome = function(store, args);
    let changes = store.view().map(|view| view.changes_since(mark));
    let changes = changes.unwrap_or_default();
    // Events that the command has named itself follow those of the keys that it has created.
    let named = store.outbox.messages.split_off(own);
    for change in changes.iter().filter(|it| it.has_value && !it.had_value) {
        store.notify(b'n', "new", change.key.name());
    }
    store.outbox.messages.extend(named);
    for ((class, event), key) in events(command.name, args, &changes, outcome.is_ok()) {
        store.notify(class, event, key);
    }
    outcome
}

fn events<'a>(
    name: &'static str,
    args: &'a [Bytes],
    changes: &'a [KeyChange],
    has_succeeded: bool,
) -> Vec<(Event, &'a [u8])> {
    let first = args.first().map_or(&[][..], |key| key);
    let second = args.get(1).map_or(&[][..], |key| key);
    let is_left = |at: usize| args.get(at).is_some_and(|it| word(it) == "left");
    let mut events = Vec::new();
    match name {
        // Redis tells of these even if the value stays the same.
        "hset" | "hmset" | "hincrby" | "hincrbyfloat" | "lset" if has_succeeded => {
            events.extend(event(name, args).map(|event| (event, first)));
        }
        "flushdb" => {}
        _ if changes.is_empty() => {}
        "rename" | "renamenx" => {
            events.extend([
                ((b'g', "rename_from"), first),
                ((b'g', "rename_to"), second),
            ]);
        }
        "lmove" | "blmove" | "rpoplpush" | "brpoplpush" => {
            let is_move = name.ends_with("move");
            let push = if !is_move || is_left(3) {
                "lpush"
            } else {
                "rpush"
            };
            let pop = if is_move && is_left(2) {
                "lpop"
            } else {
                "rpop"
            };
            events.extend([((b'l', push), second), ((b'l', pop), first)]);
            events.extend(
                changes
                    .iter()
                    .any(|it| !it.has_value)
                    .then_some((DEL, first)),
            );
        }
        _ => {
            let (usual, expire) = (event(name, args), sets_ttl(name, args).then_some(EXPIRE));
            for change in changes {
                let key = change.key.name();
                let own = match name {
                    "smove" if key == first => Some((b's', "srem")),
                    _ => usual,
                };
                let [main, next] = match change.has_value {
                    true if name == "msetex" => [expire, own],
                    true => [own, expire],
                    false => [
                        own.filter(|it| removes_elements(it.1)),
                        // With a deadline that has passed, `HSETEX` creates the key before it empties it.
                        (change.had_value || name == "hsetex").then_some(DEL),
                    ],
                };
                events.extend(main.into_iter().chain(next).map(|event| (event, key)));
            }
        }
    }
    events
}

/// What a command does to a key that it writes. None if it only deletes, or names its events itself.
fn event(name: &'static str, args: &[Bytes]) -> Option<Event> {
    let options = || args.iter().skip(1).map(|it| word(it));
    let is_end = |it: &String| matches!(it.as_str(), "left" | "right" | "min" | "max");
    let takes_front = || {
        options()
            .rfind(is_end)
            .is_some_and(|it| it == "left" || it == "min")
    };
    let is_flag = |it: &String| matches!(it.as_str(), "nx" | "xx" | "gt" | "lt" | "ch" | "incr");
    Some(match name {
        "set" | "setex" | "psetex" | "setnx" | "getset" | "mset" | "msetnx" | "msetex"
        | "bitop" => (b'$', "set"),
        "append" | "setrange" | "incrbyfloat" => (b'$', name),
        "incr" | "incrby" | "decr" | "decrby" => (b'$', "incrby"),
        "setbit" | "bitfield" => (b'$', "setbit"),
        "pfadd" | "pfmerge" => (b'$', "pfadd"),
        "persist" => (b'g', name),
        "getex" if options().any(|it| it == "persist") => (b'g', "persist"),
        "getex" | "expire" | "pexpire" | "expireat" | "pexpireat" => EXPIRE,
        "copy" => (b'g', "copy_to"),
        "hset" | "hmset" | "hsetnx" => (b'h', "hset"),
        "hincrby" | "hincrbyfloat" | "hdel" => (b'h', name),
        "lpush" | "lpushx" => (b'l', "lpush"),
        "rpush" | "rpushx" => (b'l', "rpush"),
        "lmpop" | "blmpop" if takes_front() => (b'l', "lpop"),
        "lpop" | "blpop" => (b'l', "lpop"),
        "rpop" | "brpop" | "lmpop" | "blmpop" => (b'l', "rpop"),
        "linsert" | "lset" | "lrem" | "ltrim" => (b'l', name),
        "sort" => (b'l', "sortstore"),
        "sadd" | "smove" => (b's', "sadd"),
        "srem" | "spop" | "sinterstore" | "sunionstore" | "sdiffstore" => (b's', name),
        "zadd" if options().take_while(is_flag).any(|it| it == "incr") => (b'z', "zincr"),
        "zincrby" => (b'z', "zincr"),
        "zmpop" | "bzmpop" if takes_front() => (b'z', "zpopmin"),
        "zpopmin" | "bzpopmin" => (b'z', "zpopmin"),
        "zpopmax" | "bzpopmax" | "zmpop" | "bzmpop" => (b'z', "zpopmax"),
        "zadd" | "zrem" | "zremrangebyrank" | "zremrangebyscore" | "zremrangebylex"
        | "zinterstore" | "zunionstore" | "zdiffstore" | "zrangestore" => (b'z', name),
        "xdel" | "xtrim" | "xsetid" => (b't', name),
        "xgroup" => (b't', group_event(args.first()?)?),
        _ => return None,
    })
}

fn group_event(subcommand: &[u8]) -> Option<&'static str> {
    let mut events = GROUP_EVENTS.into_iter();
    events.find(|it| it.strip_prefix("xgroup-") == Some(word(subcommand).as_str()))
}

/// True for an event that comes before `del` when a collection loses its last element.
fn removes_elements(event: &str) -> bool {
    event.contains("pop") || event.contains("rem") || matches!(event, "hdel" | "ltrim")
}

/// True for a command that writes a string, and gives it a TTL.
fn sets_ttl(name: &str, args: &[Bytes]) -> bool {
    let is_ttl = |it: &Bytes| matches!(word(it).as_str(), "ex" | "px" | "exat" | "pxat");
    match name {
        "setex" | "psetex" => true,
        "set" => args.iter().skip(2).any(is_ttl),
        "msetex" => counted_pairs(args).is_ok_and(|(_, options)| options.iter().any(is_ttl)),
        _ => false,
    }
}
