//! Acknowledgements that wait for another command's log entry, so that a message costs one entry instead of two.
//!
//! Invariant: waiting that was in vain is not repeated for a while. A consumer that awaits each acknowledgement, on a
//! shard where nothing else happens, is so hardly slowed down.

use std::time::Duration;

use lockstep_model::{Command, QueueCommand, queue::command::Settlement};

/// How long they wait at most.
pub(super) const PATIENCE: Duration = Duration::from_millis(2);
/// Most batches of acknowledgements that go at once after a wait in vain. Their number doubles with each.
const MAX_PAUSE: u32 = 256;

/// Whether waiting has paid lately.
#[derive(Debug, Default)]
pub(super) struct Riding {
    /// How many go at once after the next wait in vain.
    pause: u32,
    /// How many are still to.
    left: u32,
}

/// True if it only acknowledges deliveries. Whatever else it leads to is worth a batch by itself.
pub(super) fn is_ack(command: &Command) -> bool {
    let Command::Queue(QueueCommand::Settle { verdicts, .. }) = command else {
        return false;
    };
    verdicts
        .iter()
        .all(|verdict| verdict.settlement == Settlement::Ack)
}

impl Riding {
    /// True if a batch of acknowledgements alone is to wait.
    pub(super) const fn waits(&mut self) -> bool {
        let waits = self.left == 0;
        self.left = self.left.saturating_sub(1);
        waits
    }

    /// A wait has ended.
    pub(super) fn waited(&mut self, in_vain: bool) {
        if in_vain {
            self.left = self.pause;
            self.pause = (2 * self.pause).clamp(1, MAX_PAUSE);
        } else {
            self.pause = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of so many batches wait.
    fn waits(riding: &mut Riding, batches: usize, in_vain: bool) -> usize {
        let waits = |_: &usize| {
            let waits = riding.waits();
            if waits {
                riding.waited(in_vain);
            }
            waits
        };
        (0..batches).filter(waits).count()
    }

    #[test]
    fn waiting_in_vain_becomes_rare_and_waiting_that_pays_comes_back() {
        let mut riding = Riding::default();
        assert_eq!(waits(&mut riding, 100, false), 100);
        assert!(waits(&mut riding, 10_000, true) < 50);
        assert!(waits(&mut riding, 1_000, false) >= 1_000 - MAX_PAUSE as usize);
    }
}
