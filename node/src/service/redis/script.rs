//! `EVAL`, `EVALSHA` and `SCRIPT`, and the compiled scripts that this node keeps.
//!
//! Invariant: a compiled script is known only in the database that loaded it, and may be forgotten at any time. Clients do
//! not notice, because their node then sends the source (`session::scripts`).

mod builder;
mod convert;
mod deadline;
mod dialect;
mod heap;
mod json;
mod msgpack;
mod sandbox;

use std::sync::Arc;

use bytes::Bytes;
use lockstep_model::cache::id::NamespaceId;
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

pub(crate) use self::sandbox::Stopped;
use super::{
    commands::{is_flush_mode, script_arguments, split, word},
    lru::Lru,
    reply::{Cause, Error, Outcome, Reply, quote},
    store::Store,
};
use crate::{process::memory::Buffers, service::broker::Sha};

/// Longest script. Compiling cannot be interrupted, so this bounds its time.
const MAX_SCRIPT_BYTES: usize = 128 << 10;
/// All compiled scripts of a node.
const MAX_CACHED_BYTES: usize = 16 << 20;
/// The same on the smallest nodes: a thousand ordinary scripts.
const MIN_CACHED_BYTES: usize = 4 << 20;
/// Between the two, the cache takes this fraction of the size of the pool of buffers: 1 % of the node's memory.
const POOL_DIVISOR: usize = 12;
/// What a cached script costs beside its bytecode.
const ENTRY_BYTES: usize = 256;
/// The least that it counts for. So at most 4,096 are kept, and a program that generates scripts soon reaches that bound.
const MIN_WEIGHT: usize = 4 << 10;

pub(crate) const NO_SCRIPT: Error = Error::caused(
    Cause::NoScript,
    "NOSCRIPT No matching script. Please use EVAL.",
);

pub(crate) fn sha1(bytes: &[u8]) -> Sha {
    let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    sum.as_ref().try_into().unwrap_or_default()
}

pub(crate) fn parse_sha(text: &[u8]) -> Option<Sha> {
    let mut sha = Sha::default();
    hex::decode_to_slice(text, &mut sha).ok().map(|()| sha)
}

pub(crate) fn check_size(source: &[u8]) -> Result<(), Error> {
    if source.len() > MAX_SCRIPT_BYTES {
        return Err(Error::new(format_args!(
            "a script may have {MAX_SCRIPT_BYTES} bytes"
        )));
    }
    Ok(())
}

/// A compiled script.
pub(crate) struct Script {
    sha: Sha,
    bytecode: Vec<u8>,
    may_write: bool,
}

impl Script {
    pub(crate) fn compile(source: &[u8]) -> Result<Self, Error> {
        check_size(source)?;
        let (may_write, body) = if source.starts_with(b"#!") {
            let end =
                memchr::memchr(b'\n', source).ok_or(Error::fixed("ERR Invalid script shebang"))?;
            let (shebang, body) = source.split_at(end);
            (
                shebang_allows_writes(&String::from_utf8_lossy(shebang))?,
                body,
            )
        } else {
            (true, source)
        };
        Ok(Self {
            sha: sha1(source),
            bytecode: sandbox::compile(body)?,
            may_write,
        })
    }

    pub(crate) const fn sha(&self) -> Sha {
        self.sha
    }

    /// Runs it with the arguments of `EVAL`.
    pub(crate) fn run(
        &self,
        store: &mut Store<'_>,
        args: &[Bytes],
        may_write: bool,
    ) -> Result<Reply, Stopped> {
        match script_arguments(args) {
            Ok((keys, values)) => {
                sandbox::run(self, store, keys, values, may_write && self.may_write)
            }
            Err(error) => Ok(Reply::Error(error)),
        }
    }
}

fn shebang_allows_writes(shebang: &str) -> Result<bool, Error> {
    let unexpected = |what: &str, text: &str| {
        Err(Error::new(format_args!(
            "{what}: {}",
            quote(text.as_bytes())
        )))
    };
    let mut words = shebang.split_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return unexpected("Unexpected engine in script shebang", engine);
    }
    let mut may_write = true;
    for option in words {
        let Some(flags) = option.strip_prefix("flags=") else {
            return unexpected("Unknown lua shebang option", option);
        };
        for flag in flags.split(',') {
            match flag {
                "no-writes" => may_write = false,
                // They are about states that a node is never in.
                "" | "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                other => return unexpected("Unexpected flag in script shebang", other),
            }
        }
    }
    Ok(may_write)
}

/// The scripts of the databases whose home is this node.
pub(crate) struct Scripts(Mutex<Lru<(NamespaceId, Sha), Arc<Script>>>);

impl Default for Scripts {
    fn default() -> Self {
        Self(Mutex::new(Lru::new(MAX_CACHED_BYTES)))
    }
}

impl Scripts {
    /// Sized for the node that has this pool.
    pub(crate) fn beside(buffers: &Buffers) -> Self {
        let bytes = (buffers.capacity() / POOL_DIVISOR).clamp(MIN_CACHED_BYTES, MAX_CACHED_BYTES);
        Self(Mutex::new(Lru::new(bytes)))
    }

    /// Compiles a script, unless it is known.
    pub(crate) fn load(&self, database: NamespaceId, source: &[u8]) -> Result<Arc<Script>, Error> {
        let key = (database, sha1(source));
        if let Some(known) = self.0.lock().get(key) {
            return Ok(known);
        }
        let script = Arc::new(Script::compile(source)?);
        let weight = MIN_WEIGHT.max(script.bytecode.len() + ENTRY_BYTES);
        self.0.lock().insert(key, Arc::clone(&script), weight);
        Ok(script)
    }

    /// By its SHA-1 in hex.
    pub(crate) fn find(&self, database: NamespaceId, name: &[u8]) -> Result<Arc<Script>, Error> {
        let found = parse_sha(name).and_then(|sha| self.0.lock().get((database, sha)));
        found.ok_or(NO_SCRIPT)
    }

    /// The command `SCRIPT`.
    pub(crate) fn command(&self, database: NamespaceId, args: &[Bytes]) -> Outcome {
        let ([name], args) = split(args)?;
        match (word(name).as_str(), args) {
            ("load", [source]) => Ok(Reply::bulk(hex::encode(self.load(database, source)?.sha))),
            ("exists", [_, ..]) => {
                let known = args
                    .iter()
                    .map(|name| Reply::flag(self.find(database, name).is_ok()));
                Ok(Reply::Array(known.collect()))
            }
            ("flush", _) if is_flush_mode(args) => {
                self.0.lock().remove_if(|(of, _)| *of == database);
                Ok(Reply::OK)
            }
            ("flush", _) => Err(Error::new("SCRIPT FLUSH only support SYNC|ASYNC option")),
            // A script ends, or is stopped, before the next command of its database runs.
            ("kill", []) => Err(Error::fixed("NOTBUSY No scripts in execution right now.")),
            _ => Err(Error::subcommand("SCRIPT", name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    #[test]
    fn a_small_node_keeps_fewer_compiled_scripts() {
        let (scripts, database) = (
            Scripts::beside(&Memory::using(10).buffers()),
            NamespaceId(1),
        );
        let load = |nth: usize| {
            let source = format!("return {nth}");
            assert!(scripts.load(database, source.as_bytes()).is_ok());
            hex::encode(sha1(source.as_bytes()))
        };
        let names: Vec<_> = (0..=MIN_CACHED_BYTES / MIN_WEIGHT).map(load).collect();
        let has = |nth: usize| scripts.find(database, names[nth].as_bytes()).is_ok();
        assert_eq!([has(0), has(1)], [false, true]);
    }
}
