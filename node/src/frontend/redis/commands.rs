//! The table of commands: their arity, their keys, and what runs them.
//!
//! Invariant: a command on keys is a function of a [`Store`] and its arguments, so it means the same alone, in a
//! transaction and in a script. Its [`Action`] decides the right that it needs.

mod expiry;
mod hashes;
mod keys;
pub(super) mod scan;
mod strings;
mod unserved;

use std::sync::{LazyLock, OnceLock};

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;

use self::{
    Action::{Eval, EvalSha, Pure, Read, Script, Session, Write},
    Keys::{All, Counted, First, Nothing, Pairs},
    expiry::Unit::{Millis, Seconds, UnixMillis, UnixSeconds},
};
use super::{
    number,
    reply::{Error, Outcome, Reply},
    store::{Store, check_key},
};
use crate::telemetry::metrics;

/// Longest name of a command, with a margin.
const MAX_NAME_BYTES: usize = 24;

/// Takes the arguments after the command's name.
pub(super) type Function = fn(&mut Store<'_>, &[Bytes]) -> Outcome;

/// What runs a command.
#[derive(Clone, Copy)]
pub(super) enum Action {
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

/// A command that cannot be part of a transaction or a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionCommand {
    Auth,
    Client,
    Command,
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
    Quit,
    Reset,
    Scan,
    Select,
    Unwatch,
    Watch,
}

/// Which arguments are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    Nothing,
    First,
    All,
    /// Every other one.
    Pairs,
    /// The second argument says how many follow.
    Counted,
}

pub(super) struct Command {
    pub(super) name: &'static str,
    /// With the name; if negative, at least that many.
    pub(super) arity: i8,
    pub(super) keys: Keys,
    pub(super) action: Action,
    calls: OnceLock<Counter>,
}

type Row = (&'static str, i8, Keys, Action);

#[rustfmt::skip]
const ROWS: &[Row] = &[
    ("auth", -2, Nothing, Session(SessionCommand::Auth)),
    ("client", -2, Nothing, Session(SessionCommand::Client)),
    ("command", -1, Nothing, Session(SessionCommand::Command)),
    ("echo", 2, Nothing, Pure(ping)),
    ("hello", -1, Nothing, Session(SessionCommand::Hello)),
    ("info", -1, Nothing, Session(SessionCommand::Info)),
    ("ping", -1, Nothing, Pure(ping)),
    ("quit", -1, Nothing, Session(SessionCommand::Quit)),
    ("reset", 1, Nothing, Session(SessionCommand::Reset)),
    ("select", 2, Nothing, Session(SessionCommand::Select)),
    ("time", 1, Nothing, Pure(time)),

    ("append", 3, First, Write(strings::append)),
    ("decr", 2, First, Write(|store, args| strings::increment(store, args, -1))),
    ("decrby", 3, First, Write(strings::decrby)),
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
    ("msetnx", -3, Pairs, Write(strings::msetnx)),
    ("psetex", 4, First, Write(|store, args| strings::setex(store, args, Millis, "psetex"))),
    ("set", -3, First, Write(strings::set)),
    ("setex", 4, First, Write(|store, args| strings::setex(store, args, Seconds, "setex"))),
    ("setnx", 3, First, Write(strings::msetnx)),
    ("setrange", 4, First, Write(strings::setrange)),
    ("strlen", 2, First, Read(strings::strlen)),
    ("substr", 4, First, Read(strings::getrange)),

    ("dbsize", 1, Nothing, Session(SessionCommand::DbSize)),
    ("del", -2, All, Write(keys::del)),
    ("exists", -2, All, Read(keys::exists)),
    ("expire", -3, First, Write(|store, args| expiry::expire(store, args, Seconds, "expire"))),
    ("expireat", -3, First, Write(|store, args| expiry::expire(store, args, UnixSeconds, "expireat"))),
    ("expiretime", 2, First, Read(|store, args| expiry::ttl(store, args, UnixSeconds))),
    ("flushall", -1, Nothing, Session(SessionCommand::FlushAll)),
    ("flushdb", -1, Nothing, Session(SessionCommand::FlushDb)),
    ("keys", 2, Nothing, Session(SessionCommand::Keys)),
    ("persist", 2, First, Write(expiry::persist)),
    ("pexpire", -3, First, Write(|store, args| expiry::expire(store, args, Millis, "pexpire"))),
    ("pexpireat", -3, First, Write(|store, args| expiry::expire(store, args, UnixMillis, "pexpireat"))),
    ("pexpiretime", 2, First, Read(|store, args| expiry::ttl(store, args, UnixMillis))),
    ("pttl", 2, First, Read(|store, args| expiry::ttl(store, args, Millis))),
    ("rename", 3, All, Write(|store, args| keys::rename(store, args, true).map(|_| Reply::OK))),
    ("renamenx", 3, All, Write(|store, args| keys::rename(store, args, false).map(Reply::flag))),
    ("scan", -2, Nothing, Session(SessionCommand::Scan)),
    ("touch", -2, All, Read(keys::exists)),
    ("ttl", 2, First, Read(|store, args| expiry::ttl(store, args, Seconds))),
    ("type", 2, First, Read(keys::kind)),
    ("unlink", -2, All, Write(keys::del)),

    ("hdel", -3, First, Write(hashes::hdel)),
    ("hexists", 3, First, Read(hashes::hexists)),
    ("hget", 3, First, Read(hashes::hget)),
    ("hgetall", 2, First, Read(hashes::hgetall)),
    ("hincrby", 4, First, Write(hashes::hincrby)),
    ("hincrbyfloat", 4, First, Write(hashes::hincrbyfloat)),
    ("hkeys", 2, First, Read(hashes::hkeys)),
    ("hlen", 2, First, Read(hashes::hlen)),
    ("hmget", -3, First, Read(hashes::hmget)),
    ("hmset", -4, First, Write(|store, args| hashes::hset(store, args, "hmset").map(|_| Reply::OK))),
    ("hscan", -3, First, Read(hashes::hscan)),
    ("hset", -4, First, Write(|store, args| hashes::hset(store, args, "hset"))),
    ("hsetnx", 4, First, Write(hashes::hsetnx)),
    ("hstrlen", 3, First, Read(hashes::hstrlen)),
    ("hvals", 2, First, Read(hashes::hvals)),

    ("discard", 1, Nothing, Session(SessionCommand::Discard)),
    ("exec", 1, Nothing, Session(SessionCommand::Exec)),
    ("multi", 1, Nothing, Session(SessionCommand::Multi)),
    ("unwatch", 1, Nothing, Session(SessionCommand::Unwatch)),
    ("watch", -2, All, Session(SessionCommand::Watch)),

    ("eval", -3, Counted, Eval { may_write: true }),
    ("eval_ro", -3, Counted, Eval { may_write: false }),
    ("evalsha", -3, Counted, EvalSha { may_write: true }),
    ("evalsha_ro", -3, Counted, EvalSha { may_write: false }),
    ("function", -2, Nothing, Session(SessionCommand::Function)),
    ("script", -2, Nothing, Script),
];

/// All commands, by name.
pub(super) static COMMANDS: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let command = |&(name, arity, keys, action): &Row| Command {
        name,
        arity,
        keys,
        action,
        calls: OnceLock::new(),
    };
    let mut commands: Vec<Command> = ROWS.iter().map(command).collect();
    commands.sort_by_key(|command| command.name);
    commands
});

/// The command of this name, in any case.
pub(super) fn named(name: &[u8]) -> Option<&'static Command> {
    let mut buffer = [0; MAX_NAME_BYTES];
    let lower = buffer.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    let found =
        COMMANDS.binary_search_by(|command| command.name.bytes().cmp(lower.iter().copied()));
    COMMANDS.get(found.ok()?)
}

/// The command that a request names, if it has the right number of arguments.
pub(super) fn find(request: &[Bytes]) -> Result<&'static Command, Error> {
    let ([name], args) = split(request)?;
    let command = named(name).ok_or_else(|| unserved::refusal(name, args))?;
    let wanted = usize::from(command.arity.unsigned_abs());
    if request.len() == wanted || (command.arity < 0 && request.len() > wanted) {
        return Ok(command);
    }
    Err(Error::arity(command.name))
}

/// The first arguments, and the others. The table's arity has made sure that there are enough.
pub(super) fn split<const N: usize>(args: &[Bytes]) -> Result<(&[Bytes; N], &[Bytes]), Error> {
    args.split_first_chunk().ok_or(Error::SYNTAX)
}

/// The arguments after the name.
pub(super) fn arguments(request: &[Bytes]) -> &[Bytes] {
    request.get(1..).unwrap_or_default()
}

/// An option or subcommand in lower case; empty if it is too long to be one.
pub(super) fn word(argument: &[u8]) -> String {
    let short = Some(argument).filter(|argument| argument.len() <= MAX_NAME_BYTES);
    String::from_utf8_lossy(short.unwrap_or_default()).to_ascii_lowercase()
}

/// True for nothing, `SYNC` and `ASYNC`. A flush is always complete when it is answered.
pub(super) fn is_flush_mode(args: &[Bytes]) -> bool {
    args.len() <= 1
        && args
            .iter()
            .all(|mode| matches!(word(mode).as_str(), "sync" | "async"))
}

/// The `KEYS` and `ARGV` of a script, from the arguments of `EVAL`.
pub(super) fn script_arguments(args: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), Error> {
    let ([_, count], rest) = split(args)?;
    let count = usize::try_from(number::argument(count)?);
    let count = count.map_err(|_| Error::new("Number of keys can't be negative"))?;
    let parts = rest.split_at_checked(count);
    parts.ok_or_else(|| Error::new("Number of keys can't be greater than number of args"))
}

impl Command {
    /// The keys among the arguments.
    pub(super) fn keys_in<'a>(
        &self,
        args: &'a [Bytes],
    ) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let (keys, step) = match self.keys {
            Nothing => (None, 1),
            First => (args.get(..1), 1),
            All => (Some(args), 1),
            Pairs => (Some(args), 2),
            Counted => (script_arguments(args).ok().map(|(keys, _)| keys), 1),
        };
        // Some scripts pass other things as keys, which matters only if they use them.
        let is_lenient = self.keys == Counted;
        let keys = keys.unwrap_or_default().iter().step_by(step);
        keys.filter(move |key| !is_lenient || check_key(key).is_ok())
    }

    pub(super) fn check_keys(&self, args: &[Bytes]) -> Result<(), Error> {
        self.keys_in(args).try_for_each(|key| check_key(key))
    }

    /// True if it needs the right to write.
    pub(super) const fn writes(&self) -> bool {
        match self.action {
            Write(_) | Script => true,
            Eval { may_write } | EvalSha { may_write } => may_write,
            Pure(_) | Read(_) | Session(_) => false,
        }
    }

    /// True if it needs the scripts, which the home's node keeps.
    pub(super) const fn uses_lua(&self) -> bool {
        matches!(self.action, Eval { .. } | EvalSha { .. } | Script)
    }

    /// True if it runs on the node that leads the shard. Other nodes only estimate a TTL.
    pub(super) fn needs_leader(&self) -> bool {
        let reads_ttl = matches!(self.name, "ttl" | "pttl" | "expiretime" | "pexpiretime");
        reads_ttl || self.writes() || self.uses_lua()
    }

    /// Counts a call in the metrics.
    pub(super) fn count(&self) {
        self.calls
            .get_or_init(|| metrics::get().redis.calls_of(self.name))
            .inc();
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
