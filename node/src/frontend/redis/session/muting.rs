//! `CLIENT REPLY`: a client does without the replies to its next command, or to all.
//!
//! Commands run and answer as usual, and their replies are dropped before they are written.
//!
//! Invariant: messages, invalidations and the confirmations of subscriptions are never dropped.

use super::Session;
use crate::service::redis::{
    commands::word,
    reply::{Error, Outcome, Reply},
};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    On,
    Off,
    /// The next command gets no reply.
    SkipNext,
    /// That command is under way, and no other joins it.
    Skipping,
}

/// Of one connection.
#[derive(Default)]
pub(super) struct Muting {
    mode: Mode,
    /// So many bytes of the unsent replies go out in any mode.
    kept: usize,
}

impl Muting {
    pub(super) fn is_muted(&self) -> bool {
        self.mode != Mode::On
    }

    pub(super) fn is_skipping(&self) -> bool {
        self.mode == Mode::Skipping
    }

    pub(super) fn begin_command(&mut self) {
        if self.mode == Mode::SkipNext {
            self.mode = Mode::Skipping;
        }
    }
}

impl Session {
    /// Only `ON` gets its reply.
    pub(super) fn set_reply_mode(&mut self, mode: &[u8]) -> Outcome {
        self.muting.mode = match word(mode).as_str() {
            "on" => Mode::On,
            "skip" if self.muting.mode != Mode::Off => Mode::SkipNext,
            "off" | "skip" => Mode::Off,
            _ => return Err(Error::SYNTAX),
        };
        self.keep_replies();
        Ok(Reply::OK)
    }

    /// What waits to be written now will not be dropped.
    pub(in crate::frontend::redis) fn keep_replies(&mut self) {
        self.muting.kept = self.replies.len();
    }

    pub(super) fn drop_muted_replies(&mut self) {
        if self.muting.is_muted() {
            self.replies.truncate(self.muting.kept);
        }
    }

    /// Leaves only the replies that the client wants. They must be written before the next command is taken.
    pub(in crate::frontend::redis) fn finish_replies(&mut self) {
        self.drop_muted_replies();
        self.muting.kept = 0;
        if self.muting.is_skipping() && !self.has_work() && self.blocked.is_none() {
            self.muting.mode = Mode::On;
        }
    }
}
