//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! Invariant: a transaction of which any command was refused runs no command.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Session;
use crate::{
    auth::Charge,
    frontend::redis::{
        batch::{self, too_many_keys},
        commands::{Action, Command, SessionCommand},
        program::{Call, Step, Watched},
        reply::{Error, Outcome, Reply},
    },
    service::cache::program::MAX_KEYS,
};

/// The commands of a transaction: a log entry's worth of values, and room for their keys.
const MAX_TRANSACTION_BYTES: usize = 20 << 20;

/// What a connection has watched and queued.
#[derive(Default)]
pub(super) struct Transaction {
    state: State,
    watched: BTreeMap<Bytes, Watched>,
    watched_bytes: usize,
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

    const fn is_open(&self) -> bool {
        !matches!(self.state, State::Closed)
    }

    pub(super) fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    /// True if the command waits for `EXEC`.
    pub(super) const fn queues(&self, command: &Command) -> bool {
        use SessionCommand::{Discard, Exec, Multi, Quit, Reset, Watch};
        self.is_open()
            && !matches!(
                command.action,
                Action::Session(Discard | Exec | Multi | Quit | Reset | Watch)
            )
    }

    pub(super) fn begin(&mut self) -> Outcome {
        if self.is_open() {
            return Err(Error::new("MULTI calls can not be nested"));
        }
        self.state = State::Open {
            calls: Vec::new(),
            bytes: 0,
        };
        Ok(Reply::OK)
    }

    pub(super) fn queue(&mut self, call: &Call) -> Outcome {
        if matches!(call.command.action, Action::Session(what) if what != SessionCommand::Unwatch) {
            self.spoil();
            return Err(Error::NOT_IN_TRANSACTION);
        }
        if let State::Open { calls, bytes } = &mut self.state {
            *bytes += batch::bytes_of(&call.request);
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

    pub(super) fn discard(&mut self) -> Outcome {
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
    pub(super) async fn watch(&mut self, keys: &[Bytes]) -> Outcome {
        if self.transaction.is_open() {
            return Err(Error::new("WATCH inside MULTI is not allowed"));
        }
        let is_new = |key: &&Bytes| !self.transaction.watched.contains_key(*key);
        let keys: Vec<&[u8]> = keys.iter().filter(is_new).map(|key| &key[..]).collect();
        if self.transaction.watched.len() + keys.len() > MAX_KEYS {
            return Err(too_many_keys());
        }
        let view = self.database().await?.read(&keys).await?;
        for key in keys {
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
        Ok(Reply::OK)
    }

    /// Adds the transaction to the batch.
    pub(super) async fn exec(&mut self, charge: Option<Charge>) -> Result<(), Error> {
        if !self.transaction.is_open() {
            return Err(Error::new("EXEC without MULTI"));
        }
        let Transaction { state, watched, .. } = std::mem::take(&mut self.transaction);
        let State::Open { calls, .. } = state else {
            return Err(Error::fixed(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        };
        let writes = calls.iter().any(|call| call.command.writes());
        let watched = watched.into_values().collect();
        let step = Step::Transaction { watched, calls };
        // The right may have been taken away since the commands were queued.
        if batch::needs_database(&step) {
            self.may("exec", writes)?;
        }
        self.push(step, charge).await;
        Ok(())
    }
}
