//! Changing the size of a semaphore.
//!
//! Invariants: holders keep their permits, so a semaphore that has shrunk may be overdrawn; nothing is granted beyond
//! its size. Nobody waits for more permits than there are, because that would block the queue for ever.

use super::{
    Locks,
    lock::Lock,
    mode::{Mode, Usage},
    record::LockRecord,
    reply::{Kernel, LockRefusal, Refusal, Reply},
};
use crate::{codec::DecodeError, types::id::LockName};

fn too_few_permits(name: &LockName, size: u32) -> Refusal {
    let name = name.to_string();
    LockRefusal::TooFewPermits { name, size }.into()
}

impl Locks {
    pub(super) fn resize(
        &mut self,
        kernel: &mut Kernel,
        name: &LockName,
        size: u32,
    ) -> Result<Reply, Refusal> {
        if let Some(present) = self.table.get(name).and_then(Lock::usage)
            && !matches!(present, Usage::Semaphore { .. })
        {
            let name = name.to_string();
            return Err(LockRefusal::OtherUsage { name, present }.into());
        }
        self.put_record(name, LockRecord::Semaphore { size })?;
        self.apply_size(kernel, name, size);
        Ok(Reply::Done)
    }

    /// Brings the holders and waiters of a semaphore into line with its record.
    pub(super) fn apply_size(&mut self, kernel: &mut Kernel, name: &LockName, size: u32) {
        let Some(lock) = self.table.get_mut(name) else {
            return;
        };
        lock.resize(size);
        let too_large: Vec<_> = lock
            .queue()
            .filter(|waiter| matches!(waiter.mode, Mode::Permits { count, .. } if count > size))
            .map(|waiter| (waiter.session, waiter.serial))
            .collect();
        for (session, serial) in too_large {
            self.withdraw(kernel, session, serial);
            kernel.complete(session, serial, Reply::Refused(too_few_permits(name, size)));
        }
        self.changed.push_back(name.clone());
    }

    /// A requested mode, with the size that its semaphore was resized to.
    pub(super) fn resized(&self, name: &LockName, mode: Mode) -> Result<Mode, Refusal> {
        if let Mode::Permits { count, .. } = mode
            && let Some(&LockRecord::Semaphore { size }) = self.records.get(name)
        {
            if count > size {
                return Err(too_few_permits(name, size));
            }
            return Ok(Mode::Permits { count, of: size });
        }
        Ok(mode)
    }

    /// Checks the semaphores of a snapshot against the records, which come after them, and resizes their queues.
    pub(super) fn restore_sizes(&mut self) -> Result<(), DecodeError> {
        const MISMATCH: DecodeError = DecodeError::Inconsistent {
            what: "a lock in several uses or sizes",
        };
        for (name, record) in &self.records {
            if let LockRecord::Semaphore { size } = record
                && let Some(lock) = self.table.get_mut(name)
            {
                let written = lock.held.written_mode();
                lock.resize(*size);
                if lock.held.written_mode() != written {
                    return Err(MISMATCH);
                }
            }
        }
        let is_consistent = |lock: &Lock| {
            lock.queue().all(|waiter| {
                Some(waiter.mode.usage()) == lock.usage()
                    && !matches!(waiter.mode, Mode::Permits { count, of } if count > of)
            })
        };
        self.table
            .values()
            .all(is_consistent)
            .then_some(())
            .ok_or(MISMATCH)
    }
}
