//! A connection whose command waits for an element.
//!
//! Invariant: no attempt begins once the timeout, the client's disconnection or the node's stop has been seen. An attempt
//! that has begun, here or at the home, is answered even after the timeout, because it may have taken an element.

use std::{future::pending, io, time::Duration};

use tokio::time::{sleep, sleep_until};

use super::{LARGE_BYTES, Link, MAX_AHEAD_BYTES, receive, too_slow};
use crate::{frontend::redis::session::Blocked, service::redis::reply::Reply};

/// How long the first attempt goes on after the input has ended: `echo BLPOP ... | nc` still reads its reply.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(250);
/// An attempt counts as so many commands: `XREAD` first asks for the last id of each stream.
const ATTEMPT_COMMANDS: usize = 3;

impl Link {
    /// Returns once the command has its reply, or the connection is to be closed.
    pub(super) async fn block(&mut self, mut blocked: Blocked) -> io::Result<()> {
        let mut grace = Some(HALF_CLOSE_GRACE);
        while self.attempt(&mut blocked, grace.take()).await {
            // Its permit counts it from here on.
            self.session.is_closing |= !self.may_keep_buffers();
            let has_expired = self.wait(&mut blocked).await?;
            if self.session.end_wait(&mut blocked).await || self.session.is_closing {
                break;
            }
            if has_expired {
                self.session.answer(Ok(Reply::NilArray));
                break;
            }
        }
        Ok(())
    }

    /// True if there was no element. During a failover this takes seconds, in which many clients give up.
    async fn attempt(&mut self, blocked: &mut Blocked, grace: Option<Duration>) -> bool {
        let bytes = self.bytes_with(ATTEMPT_COMMANDS * blocked.bytes());
        let (reader, input) = (&mut self.reader, &mut self.input);
        let disconnected = async {
            while receive(reader, input).await.is_ok_and(|read| read > 0) {
                if input.len() > LARGE_BYTES {
                    pending::<()>().await;
                }
            }
            if let Some(grace) = grace {
                sleep(grace).await;
            }
        };
        tokio::select! {
            biased;
            () = disconnected => {}
            is_answered = self.session.try_pop(blocked, bytes) => return !is_answered,
        }
        self.session.is_closing = true;
        false
    }

    /// Waits until the command is woken, or the connection is to be closed. True if its timeout has passed first.
    async fn wait(&mut self, blocked: &mut Blocked) -> io::Result<bool> {
        while !self.session.is_closing {
            let deadline = blocked.deadline;
            let expired = async {
                match deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                () = super::stopping(&self.is_stopping) => self.session.is_closing = true,
                () = expired => return Ok(true),
                read = receive(&mut self.reader, &mut self.input) => {
                    let is_flooded = self.input.len() > MAX_AHEAD_BYTES || !self.may_keep_buffers();
                    self.session.is_closing = read? == 0 || is_flooded;
                }
                // After the read: it tells the home that the client is connected.
                () = blocked.woken() => break,
                () = self.session.subscriptions.ready() => {
                    self.session.take_pushes().await;
                    self.send().await?;
                }
                () = self.session.tracking.ready() => {
                    self.session.push_invalidations();
                    self.send().await?;
                }
                () = self.session.charge.overstay() => return Err(too_slow()),
            }
        }
        Ok(false)
    }
}
