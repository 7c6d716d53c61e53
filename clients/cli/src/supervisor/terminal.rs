//! The terminal that a command may read from.
//!
//! Invariant: whoever gives the terminal away takes it back, because the shell would otherwise find
//! it without a foreground process. Signals are blocked meanwhile: a background process would be
//! stopped for either step.

use std::{io::IsTerminal as _, os::fd::OwnedFd};

use nix::unistd::{Pid, tcgetpgrp, tcsetpgrp};

/// A terminal that was given to a command's process group.
#[derive(Debug)]
pub(super) struct Terminal {
    input: OwnedFd,
    holder: Pid,
}

impl Terminal {
    /// Gives the terminal to a group, if there is one and it is the holder's to give.
    pub(super) fn give_to(group: Pid, holder: Pid, input: OwnedFd) -> Option<Self> {
        if !input.is_terminal() || tcgetpgrp(&input) != Ok(holder) {
            return None;
        }
        tcsetpgrp(&input, group).ok()?;
        Some(Self { input, holder })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _terminal_is_gone = tcsetpgrp(&self.input, self.holder);
    }
}
