//! The state of a connection, and the way of each command.
//!
//! Invariants: replies are in the order of their commands, so whatever is answered here first runs the batch that
//! waits. No command touches a key before its caller's right to the database was checked.

mod describe;
mod handshake;
mod keyspace;
mod transaction;

use std::sync::Arc;

use bytes::Bytes;

use self::{keyspace::Selected, transaction::Transaction};
use super::{
    batch::{self, Batch, Failure},
    commands::{self, Action, Keys, SessionCommand, arguments},
    program::{Call, Step},
    reply::{Error, MAX_REPLY_BYTES, Outcome, Protocol, Reply},
    request::Args,
    script::LoadedScripts,
    store::Store,
};
use crate::{
    auth::{Caller, Charge, Service, Verb},
    net::transport::origin::Remote,
    service::{
        Services,
        cache::program::{Entry, MAX_KEYS},
    },
};

/// Replies that may wait for one write. A batch that was split could have far more than any of its steps.
const MAX_UNSENT_BYTES: usize = 2 * MAX_REPLY_BYTES;

pub(super) struct Session {
    services: Arc<Services>,
    remote: Remote,
    id: u64,
    /// With the connection's place among the caller's streams.
    caller: Option<(Caller, Option<Charge>)>,
    name: Option<Bytes>,
    protocol: Protocol,
    selected: Selected,
    transaction: Transaction,
    scripts: LoadedScripts,
    batch: Batch,
    /// Encoded, and not yet sent.
    pub(super) replies: Vec<u8>,
    /// The connection ends after these replies.
    pub(super) is_closing: bool,
}

impl Session {
    pub(super) fn new(
        services: Arc<Services>,
        remote: Remote,
        id: u64,
        scripts: LoadedScripts,
    ) -> Self {
        Self {
            services,
            remote,
            id,
            caller: None,
            name: None,
            protocol: Protocol::Resp2,
            selected: Selected::new(0),
            transaction: Transaction::default(),
            scripts,
            batch: Batch::default(),
            replies: Vec::new(),
            is_closing: false,
        }
    }

    pub(super) fn caller(&self) -> Option<&Caller> {
        self.caller.as_ref().map(|(caller, _)| caller)
    }

    /// The bytes that it buffers between batches.
    pub(super) const fn held(&self) -> usize {
        self.replies.len() + self.transaction.bytes()
    }

    /// Sends a last error.
    pub(super) async fn close_with(&mut self, error: Error) {
        self.answer(Err(error)).await;
        self.is_closing = true;
    }

    /// Answers a command, or adds it to the batch.
    pub(super) async fn handle(&mut self, request: Args) {
        let command = match commands::find(&request) {
            Ok(command) => command,
            // A web page can make a browser send commands in the body of a request.
            Err(_) if request.first().is_some_and(|name| is_http(name)) => {
                return self
                    .close_with(Error::new("this port speaks the Redis protocol, not HTTP"))
                    .await;
            }
            Err(error) => return self.refuse(error).await,
        };
        command.count();
        if self.caller.is_none()
            && !handshake::is_open_to_strangers(command)
            && let Err(error) = Box::pin(self.identify_by_certificate(command.name)).await
        {
            return self.refuse(error).await;
        }
        let call = Call { command, request };
        let charge = match self.admit(&call) {
            Ok(charge) => charge,
            Err(error) if command.name == "exec" => {
                // Clients take the transaction to be over, whatever the reply.
                self.transaction.unwatch();
                return self.answer(Err(error)).await;
            }
            Err(error) => return self.refuse(error).await,
        };
        if self.transaction.queues(command) {
            let queued = self.transaction.queue(&call);
            return self.answer(queued).await;
        }
        if let Action::Session(what) = command.action {
            self.run_batch().await;
            if let Some(outcome) = Box::pin(self.control(what, &call, charge))
                .await
                .transpose()
            {
                self.answer(outcome).await;
            }
        } else if let Some(reply) = self.run_at_once(&call) {
            reply.encode(self.protocol, &mut self.replies);
        } else if call.request.len() > MAX_KEYS + 1 && command.keys == Keys::All {
            self.run_batch().await;
            if let Err(error) = Box::pin(self.run_in_pieces(&call)).await {
                self.answer(Err(error)).await;
            }
        } else {
            self.push(Step::Single(call), charge).await;
        }
    }

    /// Checks a command's keys, and its caller's rights and limits.
    fn admit(&self, call: &Call) -> Result<Option<Charge>, Error> {
        let Some(caller) = self
            .caller()
            .filter(|_| !handshake::is_open_to_strangers(call.command))
        else {
            return Ok(None);
        };
        // If these were refused, the rest of a pipeline would run outside its transaction, or on another database.
        if matches!(
            call.command.action,
            Action::Session(
                SessionCommand::Multi | SessionCommand::Discard | SessionCommand::Select
            )
        ) {
            return Ok(None);
        }
        let charge = caller.charge_bytes(batch::bytes_of(&call.request))?;
        if call.command.keys == Keys::Nothing && !call.command.uses_lua() {
            caller.check_proof()?;
        } else {
            self.may(call.command.name, call.command.writes())?;
        }
        call.command.check_keys(arguments(&call.request))?;
        Ok(charge)
    }

    /// Checks the right to the selected database.
    fn may(&self, command: &'static str, writes: bool) -> Result<(), Error> {
        let access = self
            .caller()
            .ok_or(handshake::NO_AUTH)?
            .access(Service::Cache, command);
        let verb = if writes { Verb::Use } else { Verb::Read };
        Ok(access.may(verb, [self.selected.namespace.as_str()])?)
    }

    /// The fast path: a command that needs no key, or reads one that this node has cached.
    fn run_at_once(&self, call: &Call) -> Option<Reply> {
        let args = arguments(&call.request);
        let (function, entry) = match (call.command.action, call.command.keys, args) {
            _ if !self.batch.is_empty() || call.command.needs_leader() => return None,
            (Action::Pure(function), _, _) => (function, Entry::default()),
            (Action::Read(function), Keys::First, [key, ..])
            | (Action::Read(function), Keys::All, [key]) => {
                (function, self.selected.fresh()?.hit(key)?)
            }
            _ => return None,
        };
        let reply = Reply::from(function(&mut Store::of_hit(entry), args));
        Some(bounded(reply))
    }

    /// Runs a command on the connection or on all keys. Nothing, if its reply comes with the batch.
    async fn control(
        &mut self,
        what: SessionCommand,
        call: &Call,
        charge: Option<Charge>,
    ) -> Result<Option<Reply>, Error> {
        let args = arguments(&call.request);
        let outcome = match what {
            SessionCommand::Auth => self.auth(args).await,
            SessionCommand::Client => self.client(args),
            SessionCommand::Command => describe::command(args),
            SessionCommand::DbSize => self.dbsize().await,
            SessionCommand::Discard => self.transaction.discard(),
            SessionCommand::Exec => return self.exec(charge).await.map(|()| None),
            SessionCommand::FlushAll => self.flush(args, true).await,
            SessionCommand::FlushDb => self.flush(args, false).await,
            SessionCommand::Function => describe::function(args),
            SessionCommand::Hello => self.hello(args).await,
            SessionCommand::Info => Ok(describe::info(args)),
            SessionCommand::Keys => self.keys(args).await,
            SessionCommand::Multi => self.transaction.begin(),
            SessionCommand::Quit => {
                self.is_closing = true;
                Ok(Reply::OK)
            }
            SessionCommand::Reset => Ok(self.reset().await),
            SessionCommand::Scan => self.scan(args).await,
            SessionCommand::Select => self.select(args),
            SessionCommand::Unwatch => Ok(self.transaction.unwatch()),
            SessionCommand::Watch => self.watch(args).await,
        };
        outcome.map(|reply| Some(bounded(reply)))
    }

    /// Answers with an error, which also spoils an open transaction.
    async fn refuse(&mut self, error: Error) {
        self.transaction.spoil();
        self.answer(Err(error)).await;
    }

    async fn answer(&mut self, outcome: Outcome) {
        self.run_batch().await;
        Reply::from(outcome).encode(self.protocol, &mut self.replies);
    }

    async fn push(&mut self, mut step: Step, charge: Option<Charge>) {
        if let Err(error) = self.scripts.expand(step.calls_mut()) {
            return self.close_with(error).await;
        }
        if !self.batch.has_room_for(&step) {
            self.run_batch().await;
        }
        self.batch.push(step, charge);
    }

    /// Runs the commands that wait, and adds their replies.
    pub(super) async fn run_batch(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let batch = std::mem::take(&mut self.batch);
        let mut parts = vec![&batch.steps[..]];
        while let Some(steps) = parts.pop() {
            let ran = if self.replies.len() < MAX_UNSENT_BYTES {
                Box::pin(self.run(steps)).await
            } else {
                Err(Failure::Other(Error::reply_too_large()))
            };
            match ran {
                Ok(replies) if self.replies.is_empty() => self.replies = replies,
                Ok(replies) => self.replies.extend(replies),
                Err(Failure::TooMuch(_)) if steps.len() > 1 => {
                    let (first, second) = steps.split_at(steps.len() / 2);
                    parts.extend([second, first]);
                }
                Err(failure) => {
                    let reply = Reply::Error(failure.into());
                    steps
                        .iter()
                        .for_each(|_| reply.encode(self.protocol, &mut self.replies));
                }
            }
        }
    }

    async fn run(&mut self, steps: &[Step]) -> Result<Vec<u8>, Failure> {
        let protocol = self.protocol;
        if !steps.iter().any(batch::needs_database) {
            return batch::run(steps, None, protocol).await;
        }
        let ran = batch::run(steps, Some(&self.database().await?), protocol).await;
        let Err(Failure::Gone(_)) = ran else {
            return ran;
        };
        self.selected.forget();
        batch::run(steps, Some(&self.database().await?), protocol).await
    }
}

fn bounded(reply: Reply) -> Reply {
    if reply.size() > MAX_REPLY_BYTES {
        Reply::Error(Error::reply_too_large())
    } else {
        reply
    }
}

fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}
