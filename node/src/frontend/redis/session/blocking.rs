//! `BLPOP`, `XREAD BLOCK` and their relatives: the form that does not block is tried, and then left with the keys' home.
//!
//! Invariant: a command that the home may have run is neither tried again nor answered with nil.

use std::future::pending;

use bytes::Bytes;
use tokio::time::Instant;

use super::Session;
use crate::{
    auth::{Right, Service, Urgency, Verb},
    error::fault::Fault,
    frontend::redis::batch::MAX_WAIT,
    service::{
        cache::coherence::{
            agent::CALL_TIMEOUT,
            waiters::{Ending, Waiter},
        },
        redis::{
            commands::{self, arguments, open_positions},
            frames,
            program::{Call, Program, Step, bytes_of},
            reply::{Cause, Error},
        },
    },
};

/// The home has not said in time whether the command has run.
const UNKNOWN: Error = Error::caused(
    Cause::UnknownOutcome,
    "ERR UNKNOWN_OUTCOME the shard's leader was lost while the command waited, and it may have taken an element",
);

/// What looking up one `$` of an `XREAD` takes: its command, that command's encoding, and its reply.
const POSITION_BYTES: usize = 768;
/// So many lookups need no charge.
const FREE_POSITIONS: usize = 16;

/// A blocking command that has no reply yet.
pub(in crate::frontend::redis) struct Blocked {
    call: Call,
    /// None if it waits for ever. An attempt that finds nothing does not move it.
    pub(in crate::frontend::redis) deadline: Option<Instant>,
    /// None before its first attempt.
    waiter: Option<Waiter>,
    right: Right,
}

/// The id of the first entry in an encoded array of entries; `0` if it is empty, and none if it is an error.
fn first_id(entries: &[u8]) -> Option<&[u8]> {
    match frames::header(entries) {
        (b'*', Some(0), _) => Some(b"0"),
        (b'*', _, entry) => frames::bulks(frames::header(entry).2).next(),
        _ => None,
    }
}

impl Blocked {
    /// None for other commands, and for bad arguments: running the command reports those.
    pub(super) fn of(call: &Call) -> Option<Box<Self>> {
        let wait = call.command.blocking(arguments(&call.request))?.ok()?;
        Some(Box::new(Self {
            call: call.clone(),
            deadline: wait.timeout.and_then(|it| Instant::now().checked_add(it)),
            waiter: None,
            right: Right::default(),
        }))
    }

    /// The memory that its command takes.
    pub(in crate::frontend::redis) fn bytes(&self) -> usize {
        bytes_of(&self.call.request)
    }

    /// Waits until it is served, or another attempt may succeed or would be refused. Cancel safe.
    pub(in crate::frontend::redis) async fn woken(&mut self) {
        let Some(waiter) = &self.waiter else {
            return pending().await;
        };
        let mut watched = self.right.clone();
        tokio::select! {
            () = waiter.woken(|| self.right.holds()) => {}
            _ = Box::pin(watched.lapsed()) => {}
        }
    }
}

impl Session {
    /// True if the command is answered. Otherwise it now waits to be woken. The attempt needs a charge of so many bytes.
    pub(in crate::frontend::redis) async fn try_pop(
        &mut self,
        blocked: &mut Blocked,
        bytes: usize,
    ) -> bool {
        let attempt = match self.charge.resize(bytes, MAX_WAIT).await {
            Ok(()) => self.pop_or_wait(blocked).await,
            Err(full) => Err(Fault::from(full).into()),
        };
        match attempt {
            Ok(Some(reply)) => self.replies.extend(reply),
            Ok(None) => return false,
            Err(error) => self.answer(Err(error)),
        }
        true
    }

    /// Takes the command back from its home. True if it is answered, because it has run there.
    pub(in crate::frontend::redis) async fn end_wait(&mut self, blocked: &mut Blocked) -> bool {
        let Some(waiter) = &blocked.waiter else {
            return false;
        };
        let (is_closing, writes) = (self.is_closing, blocked.call.command.writes());
        let may_take = || !is_closing && blocked.right.holds();
        match waiter.leave(CALL_TIMEOUT, may_take).await {
            // The home asks only about those that take something. A reader without its right tries again, and is refused.
            Ending::Served(reply) if writes || blocked.right.holds() => {
                self.replies.extend_from_slice(&reply);
            }
            Ending::Unknown if writes => self.answer(Err(UNKNOWN)),
            Ending::Served(_) | Ending::Woken | Ending::Unknown => return false,
        }
        true
    }

    async fn pop_or_wait(&mut self, blocked: &mut Blocked) -> Result<Option<Vec<u8>>, Error> {
        let (name, writes) = (blocked.call.command.name, blocked.call.command.writes());
        if let Some(caller) = self.caller() {
            let access = caller.access(Service::Cache, name);
            let verb = if writes { Verb::Use } else { Verb::Read };
            blocked.right = Right::on_names(&access, verb, [&*self.selected.namespace]);
        }
        // The right may have been taken away during the wait.
        self.leased(Urgency::Vital).await;
        self.may(name, writes)?;
        if name == "xread"
            && let Some(refusal) = Box::pin(self.fix_positions(blocked)).await?
        {
            return Ok(Some(refusal));
        }
        let program = Program::new(
            [Step::Single(blocked.call.clone())].into(),
            self.protocol,
            None,
        );
        let reply = self.run(program.steps.clone()).await?;
        if !frames::is_nil(&reply) {
            return Ok(Some(reply));
        }
        let database = self.database().await?;
        let wait = blocked
            .call
            .command
            .blocking(arguments(&blocked.call.request));
        let (keys, cohorts) = wait.ok_or(Error::SYNTAX)??.cohorts();
        let command = (program.encode().into_boxed_slice().into(), cohorts);
        // It keeps its place.
        let since = blocked
            .waiter
            .take()
            .map_or_else(Instant::now, |it| it.since);
        blocked.waiter = Some(database.wait(keys, command, since)?);
        Ok(None)
    }

    /// Replaces each `$` with the id of its stream's last entry. Returns the encoded error if a key is no stream.
    async fn fix_positions(&mut self, blocked: &mut Blocked) -> Result<Option<Vec<u8>>, Error> {
        let Call { command, request } = &mut blocked.call;
        let (mut steps, mut positions) = (Vec::new(), Vec::new());
        let open = open_positions(command.name, arguments(request));
        if open.len() > FREE_POSITIONS {
            let wanted = self.charge.bytes() + open.len() * POSITION_BYTES;
            let resized = self.charge.resize(wanted, MAX_WAIT).await;
            resized.map_err(Fault::from)?;
        }
        for (key, at) in open {
            let mut request = vec![Bytes::from("xrevrange"), key.clone()];
            request.extend(["+", "-", "count", "1"].map(Bytes::from));
            let command = commands::find(&request)?;
            steps.push(Step::Single(Call { command, request }));
            positions.push(at);
        }
        if steps.is_empty() {
            return Ok(None);
        }
        let replies = self.run(steps.into()).await?;
        let mut rest = replies.as_slice();
        for at in positions {
            let reply = frames::next(&mut rest);
            let Some((id, argument)) = first_id(reply).zip(request.get_mut(1 + at)) else {
                return Ok(Some(reply.to_vec()));
            };
            *argument = Bytes::copy_from_slice(id);
        }
        Ok(None)
    }
}
