//! Keeps a connection's commands and replies in order.
//!
//! Invariant: a pipeline has no holes. After a command that failed for a passing reason, none runs that the client sent
//! before it could see the error.

use std::{sync::Arc, time::Instant};

use super::{Blocked, Session, Tenant, transaction::Queued};
use crate::{
    auth::Charge,
    error::fault::Fault,
    frontend::redis::batch::{self, Failure},
    service::redis::{
        commands::{Command, SessionCommand},
        program::{Call, Program, Step, bytes_of},
        reply::{Cause, Error, Outcome, Reply},
    },
    telemetry::metrics,
};

/// A command that waits until the batch before it has run.
pub(super) enum Deferred {
    /// The batch had no room for it.
    Step(Step),
    Control(SessionCommand, Call),
    Pieces(Call),
    Blocking(Box<Blocked>),
    /// One with commands on the connection.
    Transaction(Queued),
    Fail(Error),
    Close(Error),
}

impl Deferred {
    /// The memory that its commands take.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Step(step) => step.bytes(),
            Self::Control(_, call) | Self::Pieces(call) => bytes_of(&call.request),
            Self::Transaction(queued) => queued.bytes(),
            Self::Blocking(blocked) => blocked.bytes(),
            Self::Fail(_) | Self::Close(_) => 0,
        }
    }
}

/// The error that the rest of a pipeline gets.
pub(super) struct Refusal {
    error: Error,
    has_followers: bool,
}

impl Session {
    /// False while there is work for [`Self::advance`] that no command can join.
    pub(in crate::frontend::redis) fn takes_commands(&self) -> bool {
        self.deferred.is_none()
            && self.blocked.is_none()
            && self.batch.is_open()
            && !self.muting.is_skipping()
            && !self.is_closing
    }

    /// True if [`Self::advance`] has something to run.
    pub(in crate::frontend::redis) const fn has_work(&self) -> bool {
        !self.batch.is_empty() || self.deferred.is_some()
    }

    /// Runs a part of the batch, or else what waits behind it. Replies are written between two calls.
    pub(in crate::frontend::redis) async fn advance(&mut self) {
        if !self.batch.is_empty() {
            return self.run_batch().await;
        }
        let Some((deferred, charge)) = self.deferred.take() else {
            return;
        };
        // This command may turn replies on, or push messages behind them.
        self.drop_muted_replies();
        let done = match deferred {
            Deferred::Step(step) => return self.batch.push(step, charge),
            Deferred::Control(SessionCommand::PubSub, call) => {
                let done = Box::pin(self.pubsub(&call)).await;
                self.keep_replies();
                done
            }
            Deferred::Control(what, call) => {
                let outcome = Box::pin(self.control(what, &call)).await;
                return self.answer(outcome);
            }
            Deferred::Pieces(call) => Box::pin(self.run_in_pieces(&call)).await,
            Deferred::Blocking(blocked) => {
                self.blocked = Some(blocked);
                Ok(())
            }
            Deferred::Transaction(queued) => Box::pin(self.exec_alone(queued)).await,
            Deferred::Fail(error) => Err(error),
            Deferred::Close(error) => return self.close_with(error),
        };
        if let Err(error) = done {
            self.answer(Err(error));
        }
    }

    /// Adds a reply behind those of all earlier commands.
    pub(in crate::frontend::redis) fn answer(&mut self, outcome: Outcome) {
        match outcome {
            Err(error) if error.is_transient() && !self.batch.is_empty() => {
                self.deferred = Some((Deferred::Fail(error), None));
            }
            Err(error) if error.is_transient() => {
                Reply::Error(error.clone()).encode(self.protocol, &mut self.replies);
                self.begin_refusal(error, false);
            }
            // A pool would keep a connection from before its user got the right, and be refused for ever.
            Err(error) if error.1 == Cause::NoPermission && self.has_other_tenant() => {
                self.close_with(error);
            }
            outcome => {
                let to = self.batch.tail().unwrap_or(&mut self.replies);
                Reply::from(outcome).encode(self.protocol, to);
            }
        }
    }

    /// True if a new login would get other databases.
    fn has_other_tenant(&self) -> bool {
        self.caller()
            .is_some_and(|caller| Tenant::of(caller).id != self.tenant.id)
    }

    /// Sends a last error, after the replies of the batch.
    pub(in crate::frontend::redis) fn close_with(&mut self, error: Error) {
        if self.batch.is_empty() {
            Reply::Error(error).encode(self.protocol, &mut self.replies);
            self.is_closing = true;
        } else {
            self.deferred = Some((Deferred::Close(error), None));
        }
    }

    pub(super) fn push(&mut self, step: Step, charge: Option<Charge>) {
        if self.batch.is_empty() || self.batch.has_room_for(&step) {
            self.batch.push(step, charge);
        } else {
            self.deferred = Some((Deferred::Step(step), charge));
        }
    }

    /// Answers a batch that only reads, if this node's replica can do that at once. False if it is left as it is.
    pub(in crate::frontend::redis) fn read_at_once(&mut self) -> bool {
        let Some(steps) = self.batch.direct_reads().filter(|_| !self.tracking.is_on()) else {
            return false;
        };
        let (began, database) = (Instant::now(), self.selected.fresh());
        let Some(replies) = database.and_then(|it| it.run_local(steps, self.protocol)) else {
            return false;
        };
        let (observer, time) = (self.observer(), began.elapsed());
        observer.answered(steps, Some(&replies));
        observer.ran(steps, time);
        self.batch.answer(replies, &mut self.replies);
        metrics::get().redis.ran(true, time);
        true
    }

    async fn run_batch(&mut self) {
        let mut batch = std::mem::take(&mut self.batch);
        let part = batch.take_part();
        let (count, ran) = (part.len(), self.run(Arc::clone(&part)).await);
        // The first step runs again after a split.
        self.tracking.is_marked &= matches!(ran, Err(Failure::TooMuch(_))) && count > 1;
        match ran {
            Ok(replies) => batch.answer(replies, &mut self.replies),
            Err(Failure::TooMuch(_)) if count > 1 => batch.split(&part),
            Err(failure) => {
                let error = Error::from(failure);
                batch.fail(&error, &mut self.replies);
                if error.is_transient() {
                    self.begin_refusal(error, count > 1 || !batch.is_empty());
                }
            }
        }
        if let Some(refusal) = &self.refusal {
            while !batch.is_empty() {
                batch.fail(&refusal.error, &mut self.replies);
            }
            if self.deferred.take().is_some() {
                self.refuse_follower();
            }
        }
        self.batch = batch;
    }

    /// Runs steps together on the selected database, and returns their replies.
    pub(super) async fn run(&mut self, steps: Arc<[Step]>) -> Result<Vec<u8>, Failure> {
        let (timing, is_alone) = (self.observer().time(&steps), steps.len() == 1);
        let ran = self.run_program(steps).await;
        // Otherwise they run again, in parts.
        if is_alone || !matches!(ran, Err(Failure::TooMuch(_))) {
            timing.answered(ran.as_deref().ok());
        }
        ran
    }

    async fn run_program(&mut self, steps: Arc<[Step]>) -> Result<Vec<u8>, Failure> {
        if self.tracking.is_on() {
            Box::pin(self.track(&steps)).await;
        }
        let mut program = Program::new(steps, self.protocol, None);
        let uses_lua = program.has(Command::uses_lua);
        // Only its publisher tells a program the number of its database.
        let needs_scope = program.has(|it| it.uses_channels() || it.name == "copy");
        if uses_lua || needs_scope || self.tracking.skips_own() {
            let context = self.services.entry.context()?;
            Box::pin(context.broker.wait_for_snapshots()).await;
            program.publisher = Some(self.publisher(&context.broker));
        }
        match uses_lua {
            true => Box::pin(self.run_scripts(&program)).await,
            false => self.run_resolved(&program).await,
        }
    }

    pub(super) async fn run_resolved(&mut self, program: &Program) -> Result<Vec<u8>, Failure> {
        let needs_keys = program.steps.iter().any(Step::needs_keys);
        let mut may_reopen = needs_keys;
        loop {
            if needs_keys && self.selected.fresh().is_none() {
                Box::pin(self.open_for(program)).await?;
            }
            let database = self.selected.opened().filter(|_| needs_keys);
            match batch::run(program, database, &mut self.charge).await {
                Err(Failure::Gone(_)) if std::mem::take(&mut may_reopen) => self.selected.forget(),
                ran => return ran,
            }
        }
    }

    /// Opens the selected database. Only programs that may write create it, and scripts, which run at its leader.
    async fn open_for(&mut self, program: &Program) -> Result<(), Fault> {
        match program.has(|it| it.writes() || it.uses_lua()) {
            true => self.database().await.map(drop),
            false => self.existing_database().await.map(drop),
        }
    }

    fn begin_refusal(&mut self, error: Error, has_followers: bool) {
        // A `MULTI` may have been answered behind the command that failed.
        self.transaction.spoil();
        self.refusal = Some(Refusal {
            error: error.for_followers(),
            has_followers,
        });
    }

    pub(in crate::frontend::redis) const fn is_refusing(&self) -> bool {
        self.refusal.is_some()
    }

    pub(super) fn refuse_follower(&mut self) {
        if let Some(refusal) = &mut self.refusal {
            refusal.has_followers = true;
            Reply::Error(refusal.error.clone()).encode(self.protocol, &mut self.replies);
        }
    }

    /// Only the connection of a lone command goes on: more of a pipeline may be on its way.
    pub(in crate::frontend::redis) fn end_refusal(&mut self, has_more: bool) {
        let refusal = self.refusal.take();
        self.is_closing |= has_more || refusal.is_some_and(|refusal| refusal.has_followers);
    }
}
