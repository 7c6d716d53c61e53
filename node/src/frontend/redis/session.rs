//! The state of a connection, and the way of each command.
//!
//! Invariant: no command touches a key before its caller's right to the database was checked.

mod blocking;
mod client_list;
mod describe;
mod gets;
mod handshake;
mod info;
mod keyspace;
mod muting;
mod observer;
mod pipeline;
mod pubsub;
mod scripts;
mod slowlog;
mod tenant;
mod tracking;
mod transaction;

use std::{sync::Arc, time::Instant};

pub(super) use self::blocking::Blocked;
use self::{
    keyspace::Selected,
    muting::Muting,
    pipeline::{Deferred, Refusal},
    pubsub::Subscriptions,
    scripts::SeenScripts,
    tenant::Tenant,
    tracking::Tracking,
    transaction::Transaction,
};
use super::{batch::Batch, clients::Registration};
use crate::{
    auth::{Caller, Charge},
    net::transport::origin::Remote,
    process::memory::BufferCharge,
    service::{
        Services,
        cache::{
            entry::{self, Caches},
            program::Entry,
        },
        redis::{
            commands::{self, Action, Keys, SessionCommand, arguments},
            program::{Args, Call, Step, bytes_of},
            reply::{Error, MAX_REPLY_BYTES, Outcome, Protocol, Reply},
            reply_charge::ReplyCharge,
            store::Store,
        },
    },
};

pub(super) struct Session {
    services: Arc<Services>,
    remote: Remote,
    client: Registration,
    /// With the connection's place among the caller's streams.
    caller: Option<(Caller, Option<Charge>)>,
    protocol: Protocol,
    tenant: Tenant,
    selected: Selected,
    transaction: Transaction,
    scripts: SeenScripts,
    pub(super) subscriptions: Subscriptions,
    pub(super) tracking: Tracking,
    muting: Muting,
    batch: Batch,
    deferred: Option<(Deferred, Option<Charge>)>,
    /// For the connection to take, which alone sees its client leave.
    pub(super) blocked: Option<Box<Blocked>>,
    refusal: Option<Refusal>,
    /// Encoded, and not yet sent.
    pub(super) replies: Vec<u8>,
    /// For all that the connection buffers.
    pub(super) charge: BufferCharge,
    /// The connection ends after these replies.
    pub(super) is_closing: bool,
}

impl Session {
    pub(super) fn new(services: Arc<Services>, remote: Remote, client: Registration) -> Self {
        let buffers = services.entry.memory().buffers();
        Self {
            charge: buffers.charge(),
            services,
            remote,
            client,
            caller: None,
            protocol: Protocol::Resp2,
            tenant: Tenant::shared(),
            selected: Selected::new(&Tenant::shared(), 0),
            transaction: Transaction::default(),
            scripts: SeenScripts::new(&buffers),
            subscriptions: Subscriptions::default(),
            tracking: Tracking::default(),
            muting: Muting::default(),
            batch: Batch::default(),
            deferred: None,
            blocked: None,
            refusal: None,
            replies: Vec::new(),
            is_closing: false,
        }
    }

    pub(super) fn caller(&self) -> Option<&Caller> {
        self.caller.as_ref().map(|(caller, _)| caller)
    }

    /// The bytes of commands that are parsed, and have not run.
    pub(super) fn held(&self) -> usize {
        let deferred = self.deferred.as_ref().map_or(0, |(it, _)| it.bytes());
        let blocked = self.blocked.as_ref().map_or(0, |it| it.bytes());
        self.batch.bytes() + deferred + blocked + self.transaction.bytes()
    }

    /// Answers a command, adds it to the batch, or defers it. Only while [`Self::takes_commands`].
    pub(super) async fn handle(&mut self, request: Args) {
        self.muting.begin_command();
        if self.is_refusing() {
            return self.refuse_follower();
        }
        let command = match commands::find(&request) {
            Ok(command) => command,
            // A web page can make a browser send commands in the body of a request.
            Err(_) if request.first().is_some_and(|name| is_http(name)) => {
                return self
                    .close_with(Error::new("this port speaks the Redis protocol, not HTTP"));
            }
            Err(error) => {
                let command = request.first().and_then(|name| commands::named(name));
                if let Some((observer, command)) = self.observer_of_known().zip(command) {
                    observer.rejected(command);
                }
                return self.refuse(error);
            }
        };
        command.count(1);
        self.client.note_command(command.name);
        if self.caller.is_none()
            && !handshake::is_open_to_strangers(command)
            && let Err(error) = Box::pin(self.identify_by_certificate(command.name)).await
        {
            return self.refuse(error);
        }
        let call = Call { command, request };
        let admitted = self.admit(&call);
        match (self.observer_of_known(), &admitted) {
            (Some(observer), Ok(_)) => observer.admitted(&call),
            (Some(observer), Err(_)) => observer.rejected(command),
            (None, _) => {}
        }
        match admitted {
            Ok(charge) => self.dispatch(call, charge),
            Err(error) if command.name == "exec" => {
                // Clients take the transaction to be over, whatever the reply.
                self.transaction.unwatch();
                self.answer(Err(error));
            }
            Err(error) => self.refuse(error),
        }
    }

    fn dispatch(&mut self, call: Call, charge: Option<Charge>) {
        let command = call.command;
        if self.batch.is_empty() && !self.transaction.is_open() && command.name != "client" {
            self.tracking.begin_step();
        }
        if let Some(outcome) = self.in_subscribed_mode(&call) {
            self.answer(outcome);
        } else if let Some(outcome) = self.transaction.take(&call) {
            self.answer(outcome);
        } else if let Action::Session(SessionCommand::Exec) = command.action {
            if let Err(error) = self.exec(charge) {
                self.answer(Err(error));
            }
        } else if let Action::Session(what) = command.action {
            self.deferred = Some((Deferred::Control(what, call), charge));
        } else if let Some(reply) = self.run_at_once(&call) {
            if matches!(reply, Reply::Error(_)) {
                self.observer().failed(command);
            }
            reply.encode(self.protocol, &mut self.replies);
        } else if let Some(blocked) = Blocked::of(&call) {
            self.deferred = Some((Deferred::Blocking(blocked), charge));
        } else if keyspace::runs_in_pieces(&call) {
            self.deferred = Some((Deferred::Pieces(call), charge));
        } else {
            self.push(Step::Single(call), charge);
        }
    }

    /// RESP2 cannot tell replies from messages, so a subscriber has few commands. None if it runs as usual.
    fn in_subscribed_mode(&self, call: &Call) -> Option<Outcome> {
        if self.protocol == Protocol::Resp3 || self.subscriptions.count() == 0 {
            return None;
        }
        let pong = |text| Some(Ok(Reply::Array(vec![Reply::bulk("pong"), text])));
        match (call.command.name, arguments(&call.request)) {
            ("ping", []) => pong(Reply::bulk("")),
            ("ping", [text]) => pong(Reply::Bulk(text.clone())),
            ("ping" | "quit" | "reset", _) => None,
            (name, _) if name.ends_with("subscribe") => None,
            (name, _) => Some(Err(Error::new(format_args!(
                "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
            )))),
        }
    }

    /// Checks the caller's rights and limits.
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
        let (name, writes) = (call.command.name, call.command.writes());
        let command = match call.command.uses_channels() {
            true => Some(self.on_channels(name, writes)),
            false => call
                .needs_database()
                .then(|| self.on_selected(name, writes)),
        };
        Ok(Caches::admit(caller, bytes_of(&call.request), command)?)
    }

    /// Checks the right to the selected database.
    fn may(&self, command: &'static str, writes: bool) -> Result<(), Error> {
        let caller = self.caller().ok_or(handshake::NO_AUTH)?;
        Ok(Caches::authorize(
            caller,
            self.on_selected(command, writes),
        )?)
    }

    fn on_selected(&self, name: &'static str, writes: bool) -> entry::Command<'_> {
        entry::Command {
            name,
            namespace: &self.selected.namespace,
            writes,
        }
    }

    /// The fast path: a command that needs no key, or reads one that this node has cached. None also if the reply
    /// has to wait for room.
    fn run_at_once(&mut self, call: &Call) -> Option<Reply> {
        let args = arguments(&call.request);
        let (function, entry) = match (call.command.action, call.command.keys, args) {
            _ if !self.batch.is_empty() || call.command.needs_leader() => return None,
            (Action::Pure(function), _, _) => (function, Entry::default()),
            _ if self.tracking.is_on() => return None,
            (Action::Read(function), Keys::First, [key, ..])
            | (Action::Read(function), Keys::All, [key]) => {
                (function, self.selected.fresh()?.hit(key)?)
            }
            _ => return None,
        };
        let base = self.charge.bytes();
        let mut store = Store::of_hit(entry, ReplyCharge::of_connection(&mut self.charge, base));
        let reply = Reply::from(function(&mut store, args));
        if store.room.encode(reply.size()).is_err() {
            self.charge.set(base);
            return None;
        }
        Some(bounded(reply))
    }

    /// Runs a command on the connection or on all keys.
    async fn control(&mut self, what: SessionCommand, call: &Call) -> Outcome {
        let (args, began) = (arguments(&call.request), Instant::now());
        let observer = self.observer_of_known().cloned();
        let outcome = match what {
            SessionCommand::Auth => self.auth(args).await,
            SessionCommand::Client => self.client(args).await,
            SessionCommand::Command => describe::command(args),
            SessionCommand::Config => self.config(args).await,
            SessionCommand::DbSize => self.dbsize().await,
            SessionCommand::FlushAll => self.flush(args, true).await,
            SessionCommand::FlushDb => self.flush(args, false).await,
            SessionCommand::Function => describe::function(args),
            SessionCommand::Hello => self.hello(args).await,
            SessionCommand::Info => Ok(self.info(args).await),
            SessionCommand::Keys => self.keys(args).await,
            SessionCommand::Quit => {
                self.is_closing = true;
                Ok(Reply::OK)
            }
            SessionCommand::Reset => Ok(self.reset().await),
            SessionCommand::Role => Ok(info::role()),
            SessionCommand::Scan => self.scan(args).await,
            SessionCommand::Select => {
                let outcome = self.select(args);
                self.follow_selected().await;
                outcome
            }
            SessionCommand::SlowLog => Box::pin(self.slowlog(args)).await,
            SessionCommand::Unwatch => Ok(self.transaction.unwatch()),
            SessionCommand::Wait => self.wait(args),
            SessionCommand::Watch => self.watch(call).await,
            // These have ways of their own, and are never queued.
            SessionCommand::Discard
            | SessionCommand::Exec
            | SessionCommand::Multi
            | SessionCommand::PubSub => Err(Error::NOT_IN_TRANSACTION),
        };
        if let Some(observer) = observer {
            observer.ran_alone(call, began.elapsed(), outcome.is_err());
        }
        outcome.map(bounded)
    }

    /// Answers with an error, which also spoils an open transaction.
    fn refuse(&mut self, error: Error) {
        self.transaction.spoil();
        self.answer(Err(error));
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
