//! The CPU time of the running script.
//!
//! Invariant: once a check has failed, all fail until the next script, so `pcall` cannot keep a script alive.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use crate::service::redis::store::cpu_time;

/// Writes to a script's database wait while it runs. CPU time, so that a starved node stops no harmless script.
pub(super) const MAX_TIME: Duration = Duration::from_secs(1);
/// Reading a clock costs more than a turn of a loop. But one step may copy megabytes, so few share a reading.
const STEPS_PER_READING: u8 = 16;

#[derive(Default)]
pub(super) struct Deadline {
    cpu: Cell<Duration>,
    /// Reading the CPU clock is a system call, so it waits until the wall clock says that the time may be up.
    not_before: Cell<Option<Instant>>,
    steps: Cell<u8>,
    has_passed: Cell<bool>,
    /// The limit for which the script was stopped early.
    pub(super) reason: Cell<Option<String>>,
}

impl Deadline {
    pub(super) fn restart(&self) {
        self.cpu.set(cpu_time() + MAX_TIME);
        self.not_before.set(Some(Instant::now() + MAX_TIME));
        self.has_passed.set(false);
    }

    /// Stops the script at its next step.
    pub(super) fn expire(&self) {
        self.has_passed.set(true);
    }

    /// Stops the script for a limit that Redis lacks.
    pub(super) fn stop(&self, reason: String) -> mlua::Error {
        let error = mlua::Error::runtime(&reason);
        self.reason.set(Some(reason));
        self.expire();
        error
    }

    pub(super) const fn has_passed(&self) -> bool {
        self.has_passed.get()
    }

    /// Counts a call, a turn of a loop, or a value that a library handles.
    pub(super) fn step(&self) -> mlua::Result<()> {
        self.steps.set((self.steps.get() + 1) % STEPS_PER_READING);
        if self.steps.get() == 0 && self.not_before.get().is_some_and(|it| it <= Instant::now()) {
            match self.cpu.get().checked_sub(cpu_time()) {
                Some(left) => self.not_before.set(Some(Instant::now() + left)),
                None => self.expire(),
            }
        }
        if self.has_passed() {
            return Err(mlua::Error::runtime("out of time"));
        }
        Ok(())
    }
}
