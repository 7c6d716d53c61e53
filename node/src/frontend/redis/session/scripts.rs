//! Looks up the scripts that a client calls by their SHA-1.
//!
//! Clients load a script once for a connection or a pool, and call it inside `MULTI`, where `NOSCRIPT` would leave the rest
//! of the transaction applied. Here connections outlive leaders and reach different nodes. So every node's broker keeps all
//! sources, and the client's node sends them along if the leader lacks one.
//!
//! Invariant: a transaction that calls an unknown script runs no command.

use std::collections::HashSet;

use bytes::Bytes;
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::Session;
use crate::{
    auth::Verb,
    frontend::redis::batch::Failure,
    process::memory::{Buffers, Permit, PermitKind},
    service::{
        broker::{Broker, Databases, MAX_SOURCE_BYTES, Sha},
        redis::{
            commands::{self, Action, arguments, is_flush_mode, word},
            lru::Lru,
            program::{Call, Program, Step},
            reply::{Cause, Error},
            script::{NO_SCRIPT, Script, parse_sha, sha1},
        },
    },
};

/// Twice the scripts that Redis 7.4 keeps of those that `EVAL` brought.
const MAX_SCRIPTS: usize = 1_000;
/// So many of those are part of what any connection takes.
const FREE_SCRIPTS: usize = 16;
/// What each takes in the two maps that remember it.
const SEEN_BYTES: usize = 160;
/// The source of an `EVAL` up to this size travels every time: it takes less than the rest of its request.
const MAX_SHORT_BYTES: usize = 256;

/// New scripts that are compiled at once. Each takes a thread, and many times the memory of its source.
static COMPILING: Semaphore = Semaphore::const_new(4);

/// The latest scripts that a connection has found loaded, each with the number of flushes until then.
pub(super) struct SeenScripts {
    latest: Lru<Sha, u64>,
    permit: Permit,
}

impl SeenScripts {
    pub(super) fn new(buffers: &Buffers) -> Self {
        Self {
            latest: Lru::new(MAX_SCRIPTS),
            permit: buffers.permit_anyway(PermitKind::SeenScripts, 0),
        }
    }

    /// Forgets the oldest if the node has no memory for one more.
    fn remember(&mut self, sha: Sha, flushes: u64) {
        self.latest.insert(sha, flushes, 1);
        let charged = self.latest.count().saturating_sub(FREE_SCRIPTS);
        if self.permit.resize(charged * SEEN_BYTES).is_err() {
            self.latest.remove_oldest();
        }
    }
}

/// How a program names its scripts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Naming {
    /// By their SHA-1, unless they are new or short. A leader that lacks one runs nothing.
    Sha,
    /// It needs no script of the leader's.
    Source,
}

fn script_call(name: &'static str, script: Bytes, rest: &[Bytes]) -> Result<Call, Failure> {
    let request: Vec<Bytes> = [Bytes::from(name), script]
        .iter()
        .chain(rest)
        .cloned()
        .collect();
    let command = commands::find(&request).map_err(Failure::Other)?;
    Ok(Call { command, request })
}

fn eval(may_write: bool, source: Bytes, rest: &[Bytes]) -> Result<Call, Failure> {
    script_call(if may_write { "eval" } else { "eval_ro" }, source, rest)
}

fn evalsha(may_write: bool, sha: Sha, rest: &[Bytes]) -> Result<Call, Failure> {
    let name = if may_write { "evalsha" } else { "evalsha_ro" };
    script_call(name, hex::encode(sha).into(), rest)
}

const fn is_script(call: &Call) -> bool {
    matches!(call.command.action, Action::Script)
}

impl Session {
    /// Runs steps that use Lua.
    pub(super) async fn run_scripts(&mut self, program: &Program) -> Result<Vec<u8>, Failure> {
        let (steps, publisher) = (&program.steps, &program.publisher);
        let with =
            |steps: Vec<Step>| Program::new(steps.into(), program.protocol, publisher.clone());
        // `SCRIPT` has its effect here, and only once.
        if !steps.iter().flat_map(Step::calls).any(is_script) {
            let resolved = with(self.resolve_scripts(steps, Naming::Sha).await?);
            let ran = self.run_resolved(&resolved).await;
            if !matches!(&ran, Err(Failure::TooMuch(Error(_, Cause::NoScript)))) {
                return ran;
            }
        }
        let resolved = with(self.resolve_scripts(steps, Naming::Source).await?);
        self.run_resolved(&resolved).await
    }

    /// Loads and flushes what the steps say, checks that the caller knows their scripts, and returns them as they are sent.
    async fn resolve_scripts(
        &mut self,
        steps: &[Step],
        naming: Naming,
    ) -> Result<Vec<Step>, Failure> {
        let is_alone = steps.len() == 1;
        if !is_alone && steps.iter().flat_map(Step::calls).any(is_script) {
            // If the batch were split later, the steps before this one would see its effect.
            return Err(Failure::TooMuch(Error::new("SCRIPT runs by itself")));
        }
        let context = self.services.entry.context()?;
        let broker = &context.broker;
        let (mut steps, mut sent) = (steps.to_vec(), HashSet::new());
        for step in &mut steps {
            let is_transaction = matches!(step, Step::Transaction { .. });
            for call in step.calls_mut() {
                match (call.command.action, arguments(&call.request)) {
                    (Action::Eval { may_write }, [source, rest @ ..]) => {
                        let known = self.load_script(broker, source, false).await;
                        let is_long = naming == Naming::Sha && source.len() > MAX_SHORT_BYTES;
                        if let Some(sha) = known.filter(|_| is_long) {
                            *call = evalsha(may_write, sha, rest)?;
                        }
                    }
                    (Action::Script, _) => {
                        sent.clear();
                        self.script_command(broker, call).await?;
                    }
                    (Action::EvalSha { may_write }, [name, rest @ ..])
                        if sent.insert(name.clone()) =>
                    {
                        match parse_sha(name).and_then(|sha| self.source(broker, sha)) {
                            Some(_) if naming == Naming::Sha => {}
                            Some(source) => *call = eval(may_write, source, rest)?,
                            None if is_alone => {
                                return Err(Failure::Other(self.unknown_script(broker, name)));
                            }
                            None => return Err(Failure::TooMuch(NO_SCRIPT)),
                        }
                    }
                    _ => {}
                }
            }
            if is_transaction {
                // It may be aborted before it has compiled its scripts.
                sent.clear();
            }
        }
        Ok(steps)
    }

    /// The leader still gives the reply, because that may belong inside a transaction's.
    async fn script_command(&mut self, broker: &Broker, call: &mut Call) -> Result<(), Failure> {
        let ([name], args) = commands::split(arguments(&call.request)).map_err(Failure::Other)?;
        match (word(name).as_str(), args) {
            ("load", [source]) => {
                self.load_script(broker, source, true).await;
            }
            ("flush", _) if is_flush_mode(args) => {
                broker.flush_scripts(self.scope(Verb::Use)).await;
            }
            ("exists", [_, ..]) => {
                let found = args
                    .iter()
                    .map(|name| parse_sha(name).and_then(|sha| self.source(broker, sha)));
                let flags: String = found
                    .map(|it| if it.is_some() { "1," } else { "0," })
                    .collect();
                *call = eval(false, format!("return {{{flags}}}").into(), &["0".into()])?;
            }
            _ => {}
        }
        Ok(())
    }

    /// A source may hold secrets, so it takes the right to a database in which it was loaded.
    fn source(&mut self, broker: &Broker, sha: Sha) -> Option<Bytes> {
        let flushes = broker.script_flushes();
        let (source, databases) = broker.script(self.tenant.id, &sha)?;
        let is_visible = databases.overlaps(Databases::only(self.selected.number.into()))
            || databases.overlaps(self.scope(Verb::Read).allowed);
        is_visible.then(|| {
            self.scripts.remember(sha, flushes);
            source
        })
    }

    /// Returns its SHA-1 if it was loaded before.
    async fn load_script(
        &mut self,
        broker: &Broker,
        source: &Bytes,
        is_pinned: bool,
    ) -> Option<Sha> {
        let (sha, selected) = (sha1(source), Databases::only(self.selected.number.into()));
        let flushes = broker.script_flushes();
        let known = broker
            .script(self.tenant.id, &sha)
            .map(|(_, databases)| databases);
        if known.is_none() {
            let turn = COMPILING.acquire().await;
            let source = source.clone();
            let compiles = spawn_blocking(move || {
                let _turn = turn;
                Script::compile(&source).is_ok()
            });
            if !compiles.await.unwrap_or(false) {
                return None;
            }
        }
        // `SCRIPT LOAD` always goes out: another node may have evicted what this one still has.
        if is_pinned || !known.is_some_and(|databases| databases.includes(selected)) {
            broker
                .load_script(self.tenant.id, &sha, source, selected, is_pinned)
                .await;
        }
        self.scripts.remember(sha, flushes);
        known.map(|_| sha)
    }

    /// Ends the connection if the script was evicted: clients such as ioredis load it again only on a new one.
    fn unknown_script(&mut self, broker: &Broker, name: &[u8]) -> Error {
        if parse_sha(name).and_then(|sha| self.scripts.latest.get(sha))
            != Some(broker.script_flushes())
        {
            return NO_SCRIPT;
        }
        self.is_closing = true;
        Error::new(format_args!(
            "this node keeps {MAX_SOURCE_BYTES} bytes of scripts, and has dropped one that this connection loaded: \
             connect again, and load it"
        ))
    }
}
