//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! Invariant: a transaction of which any command was refused runs no command.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Deferred, Selected, Session, keyspace::database_number};
use crate::{
    auth::Charge,
    error::fault::Fault,
    frontend::redis::batch::{self, MAX_KEYS},
    service::{
        cache::entry::Caches,
        redis::{
            commands::{Action, SessionCommand, arguments, word},
            frames,
            program::{Call, Step, Watched, bytes_of, bytes_of_transaction},
            reply::{self, Error, MAX_REPLY_BYTES, Outcome, Reply},
        },
    },
};

/// The commands of a transaction: a log entry's worth of values, and room for their keys and options.
const MAX_TRANSACTION_BYTES: usize = 32 << 20;
/// The keys that a connection watches: some ten thousand.
const MAX_WATCHED_BYTES: usize = 8 << 20;
const TWO_DATABASES: Error =
    Error::fixed("ERR a transaction may watch and use keys of only one database: split it");

/// What a connection has watched and queued.
#[derive(Default)]
pub(super) struct Transaction {
    state: State,
    watched: BTreeMap<Bytes, Watched>,
    watched_bytes: usize,
    /// The database of the watched keys.
    database: Option<u8>,
    /// A `WATCH` has failed.
    is_unguarded: bool,
}

/// A transaction at its `EXEC`.
pub(super) struct Queued {
    database: u8,
    watched: Vec<Watched>,
    calls: Vec<Call>,
}

impl Queued {
    pub(super) fn bytes(&self) -> usize {
        bytes_of_transaction(&self.watched, &self.calls)
    }
}

/// The command, if it needs no key but the connection. It runs here, once the rest of its transaction is committed.
fn on_connection(call: &Call) -> Option<SessionCommand> {
    use SessionCommand::{Client, Command, Config, Function, Info, Role, Select, SlowLog, Wait};
    if let Action::Session(
        what @ (Client | Command | Config | Function | Info | Role | Select | SlowLog | Wait),
    ) = call.command.action
    {
        return Some(what);
    }
    None
}

const fn is_flush(call: &Call) -> bool {
    matches!(
        call.command.action,
        Action::Session(SessionCommand::FlushDb)
    )
}

#[derive(Default)]
enum State {
    #[default]
    Closed,
    Open {
        calls: Vec<Call>,
        bytes: usize,
    },
    /// A command was refused.
    Spoiled,
}

impl Transaction {
    pub(super) const fn bytes(&self) -> usize {
        match self.state {
            State::Open { bytes, .. } => self.watched_bytes + bytes,
            State::Closed | State::Spoiled => self.watched_bytes,
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        !matches!(self.state, State::Closed)
    }

    /// Answers `MULTI`, `DISCARD` and what waits for `EXEC`. None of these waits for the commands before it.
    pub(super) fn take(&mut self, call: &Call) -> Option<Outcome> {
        use SessionCommand::{Discard, Exec, Multi, Quit, Reset, Watch};
        match (call.command.action, self.is_open()) {
            (Action::Session(Multi), _) => Some(self.begin()),
            (Action::Session(Discard), _) => Some(self.discard()),
            (Action::Session(Exec | Quit | Reset | Watch), _) | (_, false) => None,
            (_, true) => Some(self.queue(call)),
        }
    }

    fn begin(&mut self) -> Outcome {
        if self.is_open() {
            return Err(Error::new("MULTI calls can not be nested"));
        }
        self.state = State::Open {
            calls: Vec::new(),
            bytes: 0,
        };
        Ok(Reply::OK)
    }

    fn queue(&mut self, call: &Call) -> Outcome {
        use SessionCommand::{Auth, FlushAll, Hello, PubSub};
        // These would run after the commands that they are meant for.
        let is_mode = |args: &[Bytes]| match args {
            [name, mode] if word(name) == "reply" => word(mode) == "skip",
            [name, ..] => matches!(word(name).as_str(), "tracking" | "caching"),
            [] => false,
        };
        if matches!(
            call.command.action,
            Action::Session(Auth | FlushAll | Hello | PubSub)
        ) || (call.command.name == "client" && is_mode(arguments(&call.request)))
        {
            self.spoil();
            return Err(Error::NOT_IN_TRANSACTION);
        }
        if let State::Open { calls, bytes } = &mut self.state {
            *bytes += bytes_of(&call.request);
            if *bytes > MAX_TRANSACTION_BYTES {
                self.spoil();
                return Err(Error::new(format_args!(
                    "a transaction may have {MAX_TRANSACTION_BYTES} bytes: split it"
                )));
            }
            // Copied, or a small command would keep a whole read buffer.
            let request = call
                .request
                .iter()
                .map(|part| Bytes::copy_from_slice(part))
                .collect();
            calls.push(Call { request, ..*call });
        }
        Ok(Reply::status("QUEUED"))
    }

    pub(super) fn spoil(&mut self) {
        if self.is_open() {
            self.state = State::Spoiled;
        }
    }

    fn discard(&mut self) -> Outcome {
        if !self.is_open() {
            return Err(Error::new("DISCARD without MULTI"));
        }
        Ok(self.unwatch())
    }

    /// Forgets everything. Inside a transaction, `UNWATCH` is queued instead.
    pub(super) fn unwatch(&mut self) -> Reply {
        *self = Self::default();
        Reply::OK
    }
}

impl Session {
    pub(super) async fn watch(&mut self, call: &Call) -> Outcome {
        if self.transaction.is_open() {
            return Err(Error::new("WATCH inside MULTI is not allowed"));
        }
        let keys = call.command.keys_in(arguments(&call.request));
        let keys: Vec<Bytes> = keys.cloned().collect();
        for keys in keys.chunks(MAX_KEYS) {
            if let Err(error) = self.watch_keys(keys).await {
                // A pipeline goes on to its `EXEC`, which must not run unguarded.
                self.transaction.is_unguarded |= !error.is_transient();
                return Err(error);
            }
        }
        Ok(Reply::OK)
    }

    async fn watch_keys(&mut self, keys: &[Bytes]) -> Result<(), Error> {
        let number = self.selected.number;
        if self.transaction.database.is_some_and(|it| it != number) {
            return Err(TWO_DATABASES);
        }
        let is_new = |key: &&Bytes| !self.transaction.watched.contains_key(*key);
        let keys: Vec<&[u8]> = keys.iter().filter(is_new).map(|key| &key[..]).collect();
        let mut view = match self.existing_database().await? {
            Some(database) => database.watch(&keys).await?,
            None => batch::empty_view(&keys),
        };
        self.transaction.database = Some(number);
        for key in keys {
            if self.transaction.watched_bytes > MAX_WATCHED_BYTES {
                return Err(Error::new(format_args!(
                    "a connection may watch {MAX_WATCHED_BYTES} bytes of keys: watch fewer"
                )));
            }
            let entry = view.get(key).map_err(Error::new)?;
            let key = Bytes::copy_from_slice(key);
            self.transaction.watched_bytes += key.len() + size_of::<Watched>();
            let watched = Watched {
                key: key.clone(),
                version: entry.version,
                had_value: entry.value.is_some(),
            };
            self.transaction.watched.insert(key, watched);
        }
        Ok(())
    }

    /// Adds the transaction to the batch, or defers it.
    pub(super) fn exec(&mut self, charge: Option<Charge>) -> Result<(), Error> {
        if !self.transaction.is_open() {
            return Err(Error::new("EXEC without MULTI"));
        }
        let ended = std::mem::take(&mut self.transaction);
        let (State::Open { calls, .. }, false) = (ended.state, ended.is_unguarded) else {
            return Err(Error::fixed(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        };
        let database = self.database_of(&calls, ended.database)?;
        let watched = ended.watched.into_values().collect();
        let is_plain = |call: &Call| on_connection(call).is_none() && !is_flush(call);
        if database == self.selected.number && calls.iter().all(is_plain) {
            let step = Step::Transaction { watched, calls };
            self.may_exec(&step)?;
            self.push(step, charge);
        } else {
            let queued = Queued {
                database,
                watched,
                calls,
            };
            self.deferred = Some((Deferred::Transaction(queued), charge));
        }
        Ok(())
    }

    /// The one database whose keys a transaction uses.
    fn database_of(&self, calls: &[Call], mut used: Option<u8>) -> Result<u8, Error> {
        let mut selected = self.selected.number;
        for call in calls {
            if on_connection(call) == Some(SessionCommand::Select) {
                selected = database_number(arguments(&call.request)).unwrap_or(selected);
            } else if call.needs_database() && *used.get_or_insert(selected) != selected {
                return Err(TWO_DATABASES);
            }
        }
        Ok(used.unwrap_or(self.selected.number))
    }

    /// The right may have been taken away since the commands were queued, or be that to another database.
    fn may_exec(&self, step: &Step) -> Result<(), Error> {
        if !step.needs_database() {
            return Ok(());
        }
        let writes = |call: &Call| call.command.writes();
        let writes = step.calls().iter().any(writes);
        match step.needs_keys() {
            true => self.may("exec", writes),
            false => self.may_use_channels("exec", writes),
        }
    }

    /// Runs a transaction that cannot join a batch.
    pub(super) async fn exec_alone(&mut self, queued: Queued) -> Result<(), Error> {
        let Queued {
            database,
            watched,
            calls: all,
        } = queued;
        let calls = all.iter().filter(|call| on_connection(call).is_none());
        let step = Step::Transaction {
            watched,
            calls: calls.cloned().collect(),
        };
        let before = std::mem::replace(&mut self.selected, Selected::new(&self.tenant, database));
        let reply = self.run_audited(step).await;
        self.selected = before;
        let reply = reply?;
        let (b'*', Some(_), mut items) = frames::header(&reply) else {
            self.replies.extend(reply);
            return Ok(());
        };
        reply::header(b'*', all.len(), &mut self.replies);
        for call in &all {
            let Some(what) = on_connection(call) else {
                self.replies.extend_from_slice(frames::next(&mut items));
                continue;
            };
            // As in Redis, `CLIENT REPLY OFF` cuts the array short. Redisson counts on that.
            self.drop_muted_replies();
            let outcome = match self.replies.len() < 2 * MAX_REPLY_BYTES {
                true => Box::pin(self.control(what, call)).await,
                false => Err(Error::reply_too_large()),
            };
            Reply::from(outcome).encode(self.protocol, &mut self.replies);
        }
        Ok(())
    }

    async fn run_audited(&mut self, step: Step) -> Result<Vec<u8>, Error> {
        self.may_exec(&step)?;
        let flusher = self.caller().filter(|_| step.calls().iter().any(is_flush));
        let audit = flusher
            .map(|caller| Caches::audit_flush(caller, "flushdb", &[&self.selected.namespace]));
        let reply = self.run([step].into()).await?;
        if let Some(audit) = audit {
            audit.finish(&Ok::<(), Fault>(()));
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::cache::id::Version;

    use super::*;

    #[test]
    fn watched_keys_are_charged_wherever_their_transaction_waits() {
        let key = Watched {
            key: vec![0; 1_000].into(),
            version: Version::NONE,
            had_value: true,
        };
        let watched = || vec![key.clone(); 100];
        let step = || Step::Transaction {
            watched: watched(),
            calls: Vec::new(),
        };
        let alone = Queued {
            database: 0,
            watched: watched(),
            calls: Vec::new(),
        };
        let mut batch = batch::Batch::default();
        batch.push(step(), None);
        let deferred = [Deferred::Step(step()), Deferred::Transaction(alone)];
        let charged = [batch.bytes(), deferred[0].bytes(), deferred[1].bytes()];
        assert_eq!(charged, [100 * (1_000 + size_of::<Watched>()); 3]);
    }
}
