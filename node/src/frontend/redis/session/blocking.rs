//! `BLPOP` and its relatives: the form that does not block is tried, and then left with the keys' home.
//!
//! Invariant: a command that the home may have run is neither tried again nor answered with nil.

use std::future::pending;

use bytes::Bytes;
use lockstep_model::{cache::id::Kind, codec::encode_versioned};
use tokio::time::Instant;

use super::Session;
use crate::{
    auth::{Right, Service},
    frontend::redis::{
        commands::arguments,
        frames,
        program::{self, Call, Step},
        reply::Error,
        store::is_key,
    },
    service::cache::coherence::{
        agent::CALL_TIMEOUT,
        waiters::{Ending, Waiter},
    },
};

/// The home has not said in time whether the command has run.
const UNKNOWN: Error = Error::fixed(
    "ERR UNKNOWN_OUTCOME the shard's leader was lost while the command waited, and it may have taken an element",
);

/// A blocking command that has no reply yet.
pub(in crate::frontend::redis) struct Blocked {
    call: Call,
    keys: Vec<Bytes>,
    kind: Kind,
    /// None if it waits for ever. An attempt that finds nothing does not move it.
    pub(in crate::frontend::redis) deadline: Option<Instant>,
    /// None before its first attempt.
    waiter: Option<Waiter>,
    right: Right,
}

impl Blocked {
    /// None for other commands, and for bad arguments: running the command reports those.
    pub(super) fn of(call: &Call) -> Option<Box<Self>> {
        let wait = call.command.blocking(arguments(&call.request))?.ok()?;
        Some(Box::new(Self {
            call: call.clone(),
            keys: wait
                .keys
                .iter()
                .filter(|key| is_key(key))
                .cloned()
                .collect(),
            kind: wait.kind,
            deadline: wait.timeout.and_then(|it| Instant::now().checked_add(it)),
            waiter: None,
            right: Right::default(),
        }))
    }

    /// Waits until it is served, or another attempt may succeed or would be refused. Cancel safe.
    pub(in crate::frontend::redis) async fn woken(&mut self) {
        let Some(waiter) = &self.waiter else {
            return pending().await;
        };
        tokio::select! {
            () = waiter.woken() => {}
            _ = Box::pin(self.right.lapsed()) => {}
        }
    }
}

impl Session {
    /// True if the command is answered. Otherwise it now waits to be woken.
    pub(in crate::frontend::redis) async fn try_pop(&mut self, blocked: &mut Blocked) -> bool {
        match self.pop_or_wait(blocked).await {
            Ok(Some(reply)) => self.replies.extend(reply),
            Ok(None) => return false,
            Err(error) => self.answer(Err(error)),
        }
        true
    }

    /// Takes the command back from its home. True if it is answered, because it has run there.
    pub(in crate::frontend::redis) async fn end_wait(&mut self, blocked: &mut Blocked) -> bool {
        let Some(waiter) = blocked.waiter.as_ref().filter(|it| it.has_command) else {
            return false;
        };
        match waiter.leave(CALL_TIMEOUT).await {
            Ending::Served(reply) => self.replies.extend_from_slice(&reply),
            Ending::Unknown if blocked.call.command.writes() => self.answer(Err(UNKNOWN)),
            Ending::Woken | Ending::Unknown => return false,
        }
        true
    }

    async fn pop_or_wait(&mut self, blocked: &mut Blocked) -> Result<Option<Vec<u8>>, Error> {
        let name = blocked.call.command.name;
        if let Some(caller) = self.caller() {
            let access = caller.access(Service::Cache, name);
            blocked.right = Right::to_use(&access, [&*self.selected.namespace]);
        }
        // The right may have been taken away during the wait.
        self.may(name, true)?;
        let steps = [Step::Single(blocked.call.clone())];
        let reply = self.run(&steps).await?;
        if !frames::is_nil(&reply) {
            return Ok(Some(reply));
        }
        let database = self.database().await?;
        let code = program::encode(&steps, self.protocol, None);
        let command = (code.into(), encode_versioned(&blocked.kind).into());
        let earlier = blocked.waiter.take();
        blocked.waiter = Some(database.wait(&blocked.keys, blocked.kind, command, earlier)?);
        Ok(None)
    }
}
