//! The table of commands: their arity, their keys, and what runs them.
//!
//! Invariant: a command on keys is a function of a [`Store`] and its arguments, so it means the same alone, in a
//! transaction and in a script. Its [`Action`] decides the right that it needs.

mod algebra;
mod bitfield;
mod bits;
mod comparison;
mod elements;
mod expiry;
mod field_ttls;
mod hashes;
mod hyperloglog;
mod key_spec;
mod keys;
mod keyspace;
mod lcs;
mod lists;
mod pops;
mod ranges;
pub(crate) mod scan;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
mod subcommands;
mod unserved;
pub(crate) mod wait;

use std::sync::{LazyLock, OnceLock};

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;

use self::{
    Action::{Eval, EvalSha, Pure, Read, Script, Session, Write},
    Keys::{All, Counted, CountedPairs, First, FirstTwo, Nothing, Pairs, Second},
    expiry::Unit::{Millis, Seconds, UnixMillis, UnixSeconds},
};
pub(crate) use self::{key_spec::Keys, streams::open_positions};
use super::{
    number, publish,
    reply::{Error, Outcome, Reply},
    store::{Store, is_key},
};
use crate::telemetry::metrics;

/// The newest Redis whose commands on the served types are all here. Clients choose their commands by it.
pub(crate) const REDIS_VERSION: &str = "8.2.3";
/// Longest name of a command, with a margin.
const MAX_NAME_BYTES: usize = 24;

/// Takes the arguments after the command's name.
pub(crate) type Function = fn(&mut Store<'_>, &[Bytes]) -> Outcome;

/// What runs a command.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    /// Needs no key.
    Pure(Function),
    Read(Function),
    Write(Function),
    Eval {
        may_write: bool,
    },
    EvalSha {
        may_write: bool,
    },
    Script,
    /// Works on the connection, or on all keys.
    Session(SessionCommand),
}

/// A command that the connection runs itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionCommand {
    Auth,
    Client,
    Command,
    Config,
    DbSize,
    Discard,
    Exec,
    FlushAll,
    FlushDb,
    Function,
    Hello,
    Info,
    Keys,
    Multi,
    PubSub,
    Quit,
    Reset,
    Role,
    Scan,
    Select,
    SlowLog,
    Unwatch,
    Wait,
    Watch,
}

pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// With the name; if negative, at least that many.
    pub(crate) arity: i8,
    pub(crate) keys: Keys,
    pub(crate) action: Action,
    /// Its place in [`COMMANDS`].
    pub(crate) index: usize,
    /// False if it reads what other nodes do not cache: elements, exact TTLs, or the list of keys.
    is_cacheable: bool,
    calls: OnceLock<Counter>,
}

type Row = (&'static str, i8, Keys, Action);

#[rustfmt::skip]
const ROWS: &[Row] = &[
    ("auth", -2, Nothing, Session(SessionCommand::Auth)),
    ("client", -2, Nothing, Session(SessionCommand::Client)),
    ("command", -1, Nothing, Session(SessionCommand::Command)),
    ("config", -2, Nothing, Session(SessionCommand::Config)),
    ("echo", 2, Nothing, Pure(ping)),
    ("hello", -1, Nothing, Session(SessionCommand::Hello)),
    ("info", -1, Nothing, Session(SessionCommand::Info)),
    ("ping", -1, Nothing, Pure(ping)),
    ("quit", -1, Nothing, Session(SessionCommand::Quit)),
    ("reset", 1, Nothing, Session(SessionCommand::Reset)),
    ("role", 1, Nothing, Session(SessionCommand::Role)),
    ("select", 2, Nothing, Session(SessionCommand::Select)),
    ("slowlog", -2, Nothing, Session(SessionCommand::SlowLog)),
    ("time", 1, Nothing, Pure(time)),
    ("wait", 3, Nothing, Session(SessionCommand::Wait)),
    ("waitaof", 4, Nothing, Session(SessionCommand::Wait)),

    ("append", 3, First, Write(strings::append)),
    ("decr", 2, First, Write(|store, args| strings::increment(store, args, -1))),
    ("decrby", 3, First, Write(strings::decrby)),
    ("delex", -2, First, Write(comparison::delex)),
    ("digest", 2, First, Read(comparison::digest)),
    ("get", 2, First, Read(strings::get)),
    ("getdel", 2, First, Write(strings::getdel)),
    ("getex", -2, First, Write(strings::getex)),
    ("getrange", 4, First, Read(strings::getrange)),
    ("getset", 3, First, Write(strings::getset)),
    ("incr", 2, First, Write(|store, args| strings::increment(store, args, 1))),
    ("incrby", 3, First, Write(strings::incrby)),
    ("incrbyfloat", 3, First, Write(strings::incrbyfloat)),
    ("mget", -2, All, Read(strings::mget)),
    ("mset", -3, Pairs, Write(strings::mset)),
    ("msetex", -4, CountedPairs, Write(strings::msetex)),
    ("msetnx", -3, Pairs, Write(strings::msetnx)),
    ("psetex", 4, First, Write(|store, args| strings::setex(store, args, Millis, "psetex"))),
    ("set", -3, First, Write(strings::set)),
    ("setex", 4, First, Write(|store, args| strings::setex(store, args, Seconds, "setex"))),
    ("setnx", 3, First, Write(strings::msetnx)),
    ("setrange", 4, First, Write(strings::setrange)),
    ("strlen", 2, First, Read(strings::strlen)),
    ("substr", 4, First, Read(strings::getrange)),

    ("copy", -3, FirstTwo, Write(keys::copy)),
    ("del", -2, All, Write(keys::del)),
    ("exists", -2, All, Read(keys::exists)),
    ("expire", -3, First, Write(|store, args| expiry::expire(store, args, Seconds, "expire"))),
    ("expireat", -3, First, Write(|store, args| expiry::expire(store, args, UnixSeconds, "expireat"))),
    ("flushall", -1, Nothing, Session(SessionCommand::FlushAll)),
    ("flushdb", -1, Nothing, Session(SessionCommand::FlushDb)),
    ("persist", 2, First, Write(expiry::persist)),
    ("pexpire", -3, First, Write(|store, args| expiry::expire(store, args, Millis, "pexpire"))),
    ("pexpireat", -3, First, Write(|store, args| expiry::expire(store, args, UnixMillis, "pexpireat"))),
    ("rename", 3, All, Write(|store, args| keys::rename(store, args, true).map(|_| Reply::OK))),
    ("renamenx", 3, All, Write(|store, args| keys::rename(store, args, false).map(Reply::flag))),
    ("touch", -2, All, Read(keys::exists)),
    ("type", 2, First, Read(keys::kind)),
    ("unlink", -2, All, Write(keys::del)),

    ("discard", 1, Nothing, Session(SessionCommand::Discard)),
    ("exec", 1, Nothing, Session(SessionCommand::Exec)),
    ("multi", 1, Nothing, Session(SessionCommand::Multi)),
    ("unwatch", 1, Nothing, Session(SessionCommand::Unwatch)),
    ("watch", -2, All, Session(SessionCommand::Watch)),

    ("psubscribe", -2, Nothing, Session(SessionCommand::PubSub)),
    ("publish", 3, Nothing, Write(publish::publish)),
    ("pubsub", -2, Nothing, Read(publish::pubsub)),
    ("punsubscribe", -1, Nothing, Session(SessionCommand::PubSub)),
    ("spublish", 3, Nothing, Write(publish::spublish)),
    ("ssubscribe", -2, Nothing, Session(SessionCommand::PubSub)),
    ("subscribe", -2, Nothing, Session(SessionCommand::PubSub)),
    ("sunsubscribe", -1, Nothing, Session(SessionCommand::PubSub)),
    ("unsubscribe", -1, Nothing, Session(SessionCommand::PubSub)),

    ("eval", -3, Counted, Eval { may_write: true }),
    ("eval_ro", -3, Counted, Eval { may_write: false }),
    ("evalsha", -3, Counted, EvalSha { may_write: true }),
    ("evalsha_ro", -3, Counted, EvalSha { may_write: false }),
    ("function", -2, Nothing, Session(SessionCommand::Function)),
    ("script", -2, Nothing, Script),
];

/// Reads of what only the shard's leader knows exactly.
#[rustfmt::skip]
const LEADER_ROWS: &[Row] = &[
    ("dbsize", 1, Nothing, Session(SessionCommand::DbSize)),
    ("expiretime", 2, First, Read(|store, args| expiry::ttl(store, args, UnixSeconds))),
    ("keys", 2, Nothing, Session(SessionCommand::Keys)),
    ("pexpiretime", 2, First, Read(|store, args| expiry::ttl(store, args, UnixMillis))),
    ("pttl", 2, First, Read(|store, args| expiry::ttl(store, args, Millis))),
    ("scan", -2, Nothing, Session(SessionCommand::Scan)),
    ("ttl", 2, First, Read(|store, args| expiry::ttl(store, args, Seconds))),
    ("memory", -2, Second, Read(keys::memory)),
    ("object", -2, Second, Read(keys::object)),
    ("randomkey", 1, Nothing, Read(keyspace::randomkey)),
];

/// All commands, by name.
pub(crate) static COMMANDS: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let cacheable = [ROWS, bits::ROWS, hyperloglog::ROWS];
    let others = [
        LEADER_ROWS,
        algebra::ROWS,
        field_ttls::ROWS,
        hashes::ROWS,
        lcs::ROWS,
        lists::ROWS,
        pops::ROWS,
        ranges::ROWS,
        sets::ROWS,
        sort::ROWS,
        sorted_sets::ROWS,
        streams::ROWS,
    ];
    let mut commands = Vec::new();
    for (rows, is_cacheable) in [(cacheable.concat(), true), (others.concat(), false)] {
        commands.extend(rows.into_iter().map(|(name, arity, keys, action)| Command {
            name,
            arity,
            keys,
            action,
            index: 0,
            is_cacheable,
            calls: OnceLock::new(),
        }));
    }
    commands.sort_by_key(|command| command.name);
    for (index, command) in commands.iter_mut().enumerate() {
        command.index = index;
    }
    commands
});

/// The command of this name, in any case.
pub(crate) fn named(name: &[u8]) -> Option<&'static Command> {
    let mut buffer = [0; MAX_NAME_BYTES];
    let lower = buffer.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    let found =
        COMMANDS.binary_search_by(|command| command.name.bytes().cmp(lower.iter().copied()));
    COMMANDS.get(found.ok()?)
}

/// The command that a request names, if it has the right number of arguments.
pub(crate) fn find(request: &[Bytes]) -> Result<&'static Command, Error> {
    let ([name], args) = split(request)?;
    let command = named(name).ok_or_else(|| unserved::refusal(name, args))?;
    if !has_arity(request, command.arity) {
        return Err(Error::arity(command.name));
    }
    subcommands::check(command.name, request).map(|()| command)
}

/// See [`Command::arity`].
fn has_arity(request: &[Bytes], arity: i8) -> bool {
    let wanted = usize::from(arity.unsigned_abs());
    request.len() == wanted || (arity < 0 && request.len() > wanted)
}

/// The first arguments, and the others. The table's arity has made sure that there are enough.
pub(crate) fn split<const N: usize>(args: &[Bytes]) -> Result<(&[Bytes; N], &[Bytes]), Error> {
    args.split_first_chunk().ok_or(Error::SYNTAX)
}

/// The arguments after the name.
pub(crate) fn arguments(request: &[Bytes]) -> &[Bytes] {
    request.get(1..).unwrap_or_default()
}

/// An option or subcommand in lower case; empty if it is too long to be one.
pub(crate) fn word(argument: &[u8]) -> String {
    let short = Some(argument).filter(|argument| argument.len() <= MAX_NAME_BYTES);
    String::from_utf8_lossy(short.unwrap_or_default()).to_ascii_lowercase()
}

/// True for nothing, `SYNC` and `ASYNC`. A flush is always complete when it is answered.
pub(crate) fn is_flush_mode(args: &[Bytes]) -> bool {
    args.len() <= 1
        && args
            .iter()
            .all(|mode| matches!(word(mode).as_str(), "sync" | "async"))
}

/// The `KEYS` and `ARGV` of a script, from the arguments of `EVAL`.
pub(crate) fn script_arguments(args: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), Error> {
    let ([_, count], rest) = split(args)?;
    let count = usize::try_from(number::argument(count)?);
    let count = count.map_err(|_| Error::new("Number of keys can't be negative"))?;
    let parts = rest.split_at_checked(count);
    parts.ok_or_else(|| Error::new("Number of keys can't be greater than number of args"))
}

/// The keys and values of `MSETEX`, in turn, and its options.
pub(crate) fn counted_pairs(args: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), Error> {
    let ([count], rest) = split(args)?;
    let count = number::at_least(1, count, "invalid numkeys value")?;
    let parts = rest.split_at_checked(count.saturating_mul(2));
    parts.ok_or(Error::fixed("ERR wrong number of key-value pairs"))
}

impl Command {
    /// The keys among the arguments, without names that no key can have.
    pub(crate) fn keys_in<'a>(
        &self,
        args: &'a [Bytes],
    ) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        self.keys.select(args).filter(|key| is_key(key))
    }

    /// What it waits for if it finds nothing; none if it never blocks.
    pub(crate) fn blocking<'a>(&self, args: &'a [Bytes]) -> Option<Result<wait::Wait<'a>, Error>> {
        pops::wait(self.name, args).or_else(|| streams::wait(self.name, args))
    }

    /// What runs it in a transaction or a script, and whether that may write.
    pub(crate) fn function(&self) -> Option<(Function, bool)> {
        let function: Function = match self.action {
            Pure(function) | Read(function) | Write(function) => function,
            Session(SessionCommand::DbSize) => keyspace::dbsize,
            Session(SessionCommand::FlushDb) => keyspace::flushdb,
            Session(SessionCommand::Keys) => keyspace::keys,
            Session(SessionCommand::Scan) => keyspace::scan,
            Eval { .. } | EvalSha { .. } | Script | Session(_) => return None,
        };
        Some((function, self.writes()))
    }

    /// True if it needs the right to write.
    pub(crate) const fn writes(&self) -> bool {
        match self.action {
            Write(_) | Script | Session(SessionCommand::FlushDb) => true,
            Eval { may_write } | EvalSha { may_write } => may_write,
            Pure(_) | Read(_) | Session(_) => false,
        }
    }

    /// True if it needs the scripts, which the home's node keeps.
    pub(crate) const fn uses_lua(&self) -> bool {
        matches!(self.action, Eval { .. } | EvalSha { .. } | Script)
    }

    /// True if it needs the broker, and of its database only the right.
    pub(crate) fn uses_channels(&self) -> bool {
        matches!(self.name, "publish" | "spublish" | "pubsub")
    }

    /// True for the reads on any node that the leader can answer without reading a value.
    pub(crate) fn ignores_values(&self) -> bool {
        self.keys == Nothing || matches!(self.name, "exists" | "strlen" | "touch" | "type")
    }

    /// True if it runs on the node that leads the shard.
    pub(crate) fn needs_leader(&self) -> bool {
        !self.is_cacheable || self.writes() || self.uses_lua() || self.uses_channels()
    }

    /// Counts calls in the metrics.
    pub(crate) fn count(&self, calls: u64) {
        self.calls
            .get_or_init(|| metrics::get().redis.calls_of(self.name))
            .inc_by(calls);
    }
}

fn ping(_: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    match args {
        [] => Ok(Reply::status("PONG")),
        [message] => Ok(Reply::Bulk(message.clone())),
        _ => Err(Error::arity("ping")),
    }
}

fn time(store: &mut Store<'_>, _: &[Bytes]) -> Outcome {
    let now = store.unix_ms();
    let parts = [now / 1_000, now % 1_000 * 1_000];
    Ok(Reply::Array(
        parts.map(|part| Reply::bulk(part.to_string())).into(),
    ))
}
