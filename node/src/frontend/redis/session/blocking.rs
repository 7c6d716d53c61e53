//! `BLPOP` and its relatives: the form that does not block, run again whenever the keys' home says that it may succeed.
//!
//! Invariant: an element leaves its key only in an ordinary program, whose reply goes to this client.

use std::future::pending;

use bytes::Bytes;
use lockstep_model::cache::id::Kind;
use tokio::time::Instant;

use super::Session;
use crate::{
    auth::{Right, Service},
    frontend::redis::{
        commands::arguments,
        frames,
        program::{Call, Step},
        reply::Error,
        store::is_key,
    },
    service::cache::coherence::waiters::Waiter,
};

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

    /// Waits until another attempt may succeed, or would be refused. Cancel safe.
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

    async fn pop_or_wait(&mut self, blocked: &mut Blocked) -> Result<Option<Vec<u8>>, Error> {
        let name = blocked.call.command.name;
        if let Some(caller) = self.caller() {
            let access = caller.access(Service::Cache, name);
            blocked.right = Right::to_use(&access, [&*self.selected.namespace]);
        }
        // The right may have been taken away during the wait.
        self.may(name, true)?;
        let reply = self.run(&[Step::Single(blocked.call.clone())]).await?;
        if !frames::is_nil(&reply) {
            return Ok(Some(reply));
        }
        let database = self.database().await?;
        blocked.waiter = Some(database.wait(&blocked.keys, blocked.kind, blocked.waiter.take())?);
        Ok(None)
    }
}
