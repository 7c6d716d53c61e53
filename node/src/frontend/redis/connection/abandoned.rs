//! Drops the commands of a client that has given up. It may have written the same keys through another node since.
//!
//! The end of its input alone does not say that: a client may send commands and close at once, and expect them to run.
//!
//! Invariant: commands are dropped only if the input has ended, and they are late.

use std::time::Duration;

use futures::future::poll_immediate;
use tokio::time::{Instant, timeout};

use super::{
    Link,
    input::{READ_BYTES, end_within},
};
use crate::{
    frontend::redis::stalls::BACKLOG,
    process::crash::{self, Fix},
};

/// A batch that takes longer is late, as during a failover.
const LATE: Duration = Duration::from_secs(1);
/// How far behind the commands the end of the input is looked for: more than the buffers of two sockets hold.
const MAX_LOOKAHEAD_BYTES: usize = 16 << 20;
/// How long a connection waits for more input, once after a stall. The runtime reads a new socket before it has polled it,
/// and so learns of the end only in its next turn.
const SETTLING: Duration = Duration::from_millis(10);

impl Link {
    /// Does one piece of the session's work, or ends the connection. True if input was read meanwhile.
    pub(super) async fn advance_unless_abandoned(&mut self) -> bool {
        if crash::reverts(Fix::AbandonedCommands) {
            self.session.advance().await;
            return false;
        }
        let (now, unread) = (Instant::now(), self.input.len());
        if self.stalls.is_recent(now) && self.has_input_ended(now).await {
            self.session.is_closing = true;
            return false;
        }
        let has_room = self.lookahead();
        let (reader, input) = (&mut self.reader, &mut self.input);
        let mut late = self.late.as_mut();
        late.as_mut().reset(now + LATE);
        let abandoned = async {
            late.await;
            end_within(reader, input, has_room).await;
        };
        tokio::select! {
            biased;
            // A program that is dropped is not sent again, and leaves its queue.
            () = abandoned => self.session.is_closing = true,
            () = self.session.advance() => {}
        }
        self.input.len() > unread
    }

    async fn has_input_ended(&mut self, now: Instant) -> bool {
        let mut has_room = self.lookahead();
        if self.settled.is_some_and(|at| now - at < BACKLOG) {
            let ended = end_within(&mut self.reader, &mut self.input, has_room);
            return poll_immediate(ended).await.is_some();
        }
        self.settled = Some(now);
        loop {
            let unread = self.input.len();
            let ended = end_within(&mut self.reader, &mut self.input, &mut has_room);
            if timeout(SETTLING, ended).await.is_ok() {
                return true;
            }
            if self.input.len() < unread + READ_BYTES {
                return false;
            }
        }
    }

    /// Says whether input of a length may be read further, and charges the pool for what was added. The first read needs
    /// no room, so a full node still sees the end behind a single command.
    fn lookahead(&self) -> impl FnMut(usize) -> bool + use<> {
        let (unread, mut charge) = (self.input.len(), self.session.charge.buffers().charge());
        move |length| {
            let added = length - unread;
            added == 0 || (length < MAX_LOOKAHEAD_BYTES && charge.try_grow(added).is_ok())
        }
    }
}
