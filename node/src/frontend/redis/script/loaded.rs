//! The scripts that a connection has loaded.
//!
//! In Redis a failover ends the connection, so clients such as ioredis load a script once for each, and call it by its
//! SHA-1 inside `MULTI`, where `NOSCRIPT` leaves the rest of the transaction applied. Here the connection outlives the
//! leader that compiled the script, so its own node keeps the source and sends it along.
//!
//! Invariant: a connection that calls one of its latest [`MAX_SCRIPTS`] scripts gets no `NOSCRIPT`, unless it has flushed
//! them itself. If its node has dropped the source, the connection ends before the command runs.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{ENTRY_BYTES, MAX_CACHED_BYTES, MAX_SCRIPT_BYTES, Sha, parse_sha, sha1};
use crate::frontend::redis::{
    commands::{self, Action, arguments, is_flush_mode, word},
    lru::Lru,
    program::Call,
    reply::Error,
};

/// Twice the scripts that Redis 7.4 keeps of those that `EVAL` brought.
const MAX_SCRIPTS: usize = 1_000;

/// The sources that a node's connections have loaded. Most connections load the same ones.
pub(in crate::frontend::redis) struct Sources(Mutex<Lru<Sha, Bytes>>);

impl Default for Sources {
    fn default() -> Self {
        Self(Mutex::new(Lru::new(MAX_CACHED_BYTES)))
    }
}

/// Those of one connection. It never gets at a source that it has not sent itself.
pub(in crate::frontend::redis) struct LoadedScripts {
    sources: Arc<Sources>,
    own: Lru<Sha, ()>,
}

impl LoadedScripts {
    pub(in crate::frontend::redis) fn new(sources: Arc<Sources>) -> Self {
        let own = Lru::new(MAX_SCRIPTS);
        Self { sources, own }
    }

    /// Moves them out, and leaves none.
    pub(in crate::frontend::redis) fn take(&mut self) -> Self {
        let none = Self::new(Arc::clone(&self.sources));
        std::mem::replace(self, none)
    }

    /// Notes what the calls load and flush, and turns the first `EVALSHA` of each loaded script into `EVAL`. The calls
    /// must run together or not at all.
    pub(in crate::frontend::redis) fn expand(&mut self, calls: &mut [Call]) -> Result<(), Error> {
        let mut sent = HashSet::new();
        for call in calls {
            match (call.command.action, arguments(&call.request)) {
                (Action::Eval { .. }, [source, ..]) => self.remember(source),
                (Action::Script, [name, rest @ ..]) => match (word(name).as_str(), rest) {
                    ("load", [source]) => self.remember(source),
                    ("flush", _) if is_flush_mode(rest) => self.own.remove_if(|_| true),
                    _ => {}
                },
                (Action::EvalSha { may_write }, [name, rest @ ..]) => {
                    if let Some(sha) = parse_sha(name)
                        && self.own.get(sha).is_some()
                        && sent.insert(sha)
                    {
                        *call = eval(may_write, self.source(sha)?, rest)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn remember(&mut self, source: &[u8]) {
        if source.len() > MAX_SCRIPT_BYTES {
            return;
        }
        let sha = sha1(source);
        self.own.insert(sha, (), 1);
        let mut sources = self.sources.0.lock();
        if sources.get(sha).is_none() {
            // Copied, or it would keep a whole read buffer.
            let copy = Bytes::copy_from_slice(source);
            sources.insert(sha, copy, source.len() + ENTRY_BYTES);
        }
    }

    fn source(&self, sha: Sha) -> Result<Bytes, Error> {
        self.sources.0.lock().get(sha).ok_or_else(|| {
            Error::new(format_args!(
                "this node keeps {MAX_CACHED_BYTES} bytes of scripts, and has dropped one that this connection loaded: \
                 connect again, and load it"
            ))
        })
    }
}

fn eval(may_write: bool, source: Bytes, rest: &[Bytes]) -> Result<Call, Error> {
    let name = Bytes::from_static(if may_write { b"eval" } else { b"eval_ro" });
    let request: Vec<Bytes> = [name, source].iter().chain(rest).cloned().collect();
    let command = commands::find(&request)?;
    Ok(Call { command, request })
}
