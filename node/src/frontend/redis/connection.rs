//! Reads a connection's commands, and writes their replies.
//!
//! Invariants: no command runs while earlier replies wait for the client, so replies cannot pile up. Input is still
//! read meanwhile, because many clients send a whole pipeline before they read. What a connection buffers counts
//! against its caller's limit and the node's pool. A connection that the node ends first gets the replies of all commands that
//! have begun, and begins no others.

mod abandoned;
mod blocked;
mod input;

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use bytes::BytesMut;
use tokio::{
    io::{AsyncWriteExt as _, ReadHalf, WriteHalf, split},
    time::{Instant, Sleep, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};

use self::input::{READ_BYTES, receive, receive_arrived};
use super::{
    batch::MAX_WAIT,
    request::{Limits, Parser},
    session::Session,
    stalls::Stalls,
};
use crate::{
    auth::{Charge, Urgency},
    error::fault::Fault,
    frontend::buffered::REQUEST_COPIES,
    net::transport::Connection,
    service::redis::reply::Error,
};

/// What a connection may buffer without a charge to the node's pool.
const FREE_BYTES: usize = 16 << 10;
/// Its charge grows in such steps.
const STEP_BYTES: usize = 16 << 10;
/// What it may buffer without a charge to its caller. A larger argument gets a buffer of its own.
const LARGE_BYTES: usize = 128 << 10;
/// Room for replies that an idle connection keeps.
const KEPT_BYTES: usize = 512;
/// Commands that a client may send ahead while it reads no replies.
const MAX_AHEAD_BYTES: usize = 64 << 20;
/// Replies that are written before more commands run.
const WRITE_BYTES: usize = 64 << 10;
/// How long a client may neither read its replies nor send.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same once no more may be read from it: it probably waits for us, as we do for it.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long input is discarded before closing. Unread input would reset the connection, and lose the last reply.
const LINGER: Duration = Duration::from_secs(1);
/// The silence that ends that sooner when the node sends everybody away. Idle clients never close their side.
const PARTING_SILENCE: Duration = Duration::from_millis(250);
/// How long a running command may take once the node sends its clients away: enough for a change of leader.
const GRACE: Duration = Duration::from_secs(3);
/// The silence after which a pipeline is taken to be complete.
const PIPELINE_GAP: Duration = Duration::from_millis(50);
/// For how long the rest of a failed pipeline is read. A shared connection is never silent.
const MAX_REFUSAL_TIME: Duration = Duration::from_secs(1);
/// The same in bytes of errors: those of about 100,000 commands.
const MAX_REFUSAL_BYTES: usize = 16 << 20;

struct Link {
    reader: ReadHalf<Connection>,
    writer: WriteHalf<Connection>,
    input: BytesMut,
    parser: Parser,
    session: Session,
    /// Against the caller's limit.
    held: Option<Charge>,
    /// The input may be the rest of a large buffer.
    was_large: bool,
    stalls: Arc<Stalls>,
    /// When it last waited for the end of its input after a stall.
    settled: Option<Instant>,
    /// When the work under way is late. Moving a timer costs far less than starting one.
    late: Pin<Box<Sleep>>,
    is_stopping: Arc<AtomicBool>,
}

/// Returns once the node sends its clients away. [`serve`] is woken then, so this need not register for it.
fn stopping(is_stopping: &AtomicBool) -> impl Future<Output = ()> {
    poll_fn(|_| match is_stopping.load(Relaxed) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
}

/// Serves a connection to its end. `running` keeps the node from stopping before the last reply is written.
///
/// Every idle connection keeps this future. An `async fn` would hold the arguments in it beside their moved copies.
pub(super) fn serve(
    mut stream: Connection,
    session: Session,
    stalls: Arc<Stalls>,
    stop: CancellationToken,
    running: TaskTrackerToken,
) -> impl Future<Output = ()> {
    stream.allow_idle();
    let (reader, writer) = split(stream);
    let is_stopping = Arc::<AtomicBool>::default();
    let mut link = Link {
        reader,
        writer,
        input: BytesMut::new(),
        parser: Parser::default(),
        session,
        held: None,
        was_large: false,
        stalls,
        settled: None,
        late: Box::pin(sleep(Duration::ZERO)),
        is_stopping: Arc::clone(&is_stopping),
    };
    async move {
        let overdue = async {
            stop.cancelled().await;
            is_stopping.store(true, Relaxed);
            sleep(GRACE).await;
        };
        let ended = tokio::select! {
            biased;
            () = overdue => Ok(()),
            ended = link.converse() => ended,
        };
        drop(running);
        if let Err(error) = ended {
            tracing::debug!(%error, "a Redis connection failed");
        } else {
            // Boxed for the same reason: it takes the whole link.
            let _late = timeout(LINGER, Box::pin(link.close())).await;
        }
    }
}

/// Why a slow client is disconnected.
fn too_slow() -> io::Error {
    io::Error::other("the client is slow, and others lack the room that its buffers take")
}

impl Link {
    async fn converse(&mut self) -> io::Result<()> {
        Box::pin(self.session.begin()).await;
        loop {
            self.session.leased(Urgency::Vital).await;
            let needs_input = self.execute().await;
            if self.session.is_refusing() {
                Box::pin(self.refuse_pipeline()).await?;
            }
            self.session.finish_replies();
            self.session.take_pushes().await;
            let has_read = self.send().await?;
            if self.session.is_closing || self.is_stopping.load(Relaxed) {
                return Ok(());
            }
            if let Err(error) = self.account() {
                self.session.close_with(error);
            } else if let Some(blocked) = self.session.blocked.take() {
                Box::pin(self.block(*blocked)).await?;
            } else if needs_input && !has_read && !self.wait_for_work().await? {
                return Ok(());
            }
        }
    }

    /// Waits for room for the command that is arriving, then for input or a message. False if the connection is over.
    async fn wait_for_work(&mut self) -> io::Result<bool> {
        let needed = self.bytes_with(self.parser.awaited());
        tokio::select! {
            biased;
            () = stopping(&self.is_stopping) => return Ok(false),
            resized = self.session.charge.resize(needed, MAX_WAIT) => if let Err(full) = resized {
                self.session.close_with(Fault::from(full).into());
                return Ok(true);
            },
        }
        let awaited = self.parser.awaited();
        if awaited > LARGE_BYTES.max(self.input.capacity()) {
            let mut whole = BytesMut::with_capacity(awaited);
            whole.extend_from_slice(&self.input);
            self.input = whole;
        }
        let read = tokio::select! {
            biased;
            () = stopping(&self.is_stopping) => return Ok(false),
            read = receive(&mut self.reader, &mut self.input) => read?,
            () = self.session.subscriptions.ready() => return Ok(true),
            () = self.session.tracking.ready() => return Ok(true),
            () = self.session.charge.overstay() => return Err(too_slow()),
        };
        self.session.charge.progress(read);
        if read > 0 && self.input.len() >= READ_BYTES / 2 && self.session.caller().is_some() {
            self.read_ahead().await;
        }
        Ok(read > 0)
    }

    /// Takes more of a long pipeline, as far as it has arrived and the pool has room. Commands that are read together
    /// share a log entry.
    async fn read_ahead(&mut self) {
        while self.input.len() + self.commands() + READ_BYTES <= LARGE_BYTES {
            let needed = self.bytes_with(self.input.len() + READ_BYTES);
            if self.session.charge.try_grow(needed).is_err() {
                return;
            }
            match receive_arrived(&mut self.reader, &mut self.input).await {
                0 => return,
                read => self.session.charge.progress(read),
            }
        }
    }

    /// Takes in commands until there is work, and does one piece of it. True if nothing is left but to read.
    async fn execute(&mut self) -> bool {
        // The reply of a blocking command goes out first: what follows it may take long.
        if !self.session.replies.is_empty() || self.session.is_closing {
            return false;
        }
        // A client that has seen a write acknowledged, and then sends a command, has the invalidation before the reply.
        self.session.push_invalidations();
        self.session.keep_replies();
        if !self.parser.is_inside_command() && self.session.answer_gets(&mut self.input).await {
            return self.input.is_empty();
        }
        let mut has_input = true;
        while has_input && self.session.takes_commands() && self.session.replies.len() < WRITE_BYTES
        {
            has_input = self.take_command().await;
        }
        if self.session.has_work() && !self.session.read_at_once() {
            // Commands that have arrived run without a turn: only that frees their memory.
            self.session.charge.set(self.needed());
            has_input |= Box::pin(self.advance_unless_abandoned()).await;
        }
        !has_input && self.session.takes_commands()
    }

    /// False if the input has no whole command.
    async fn take_command(&mut self) -> bool {
        let (limits, hint) = match self.session.caller() {
            Some(_) => (Limits::CLIENT, ""),
            None => (Limits::STRANGER, " before AUTH"),
        };
        match self.parser.next(&mut self.input, limits) {
            Ok(Some(request)) => self.session.handle(request).await,
            Ok(None) => return false,
            Err(error) => {
                let error = Error::new(format_args!("Protocol error: {error}{hint}"));
                self.session.close_with(error);
            }
        }
        true
    }

    /// Refuses all that the client has sent behind a command that failed for a passing reason.
    ///
    /// The error is held back meanwhile, so what arrives cannot be a retry. Closing at once would do too, but many
    /// clients then send the whole pipeline again, with the part that was applied.
    async fn refuse_pipeline(&mut self) -> io::Result<()> {
        let began = Instant::now();
        while self.session.takes_commands() && self.session.replies.len() < MAX_REFUSAL_BYTES {
            if self.take_command().await {
                continue;
            }
            if began.elapsed() > MAX_REFUSAL_TIME || !self.may_keep_buffers() {
                break;
            }
            let reading = receive(&mut self.reader, &mut self.input);
            if timeout(PIPELINE_GAP, reading).await.unwrap_or(Ok(0))? == 0 {
                break;
            }
        }
        let has_more = !self.input.is_empty() || self.parser.is_inside_command();
        self.session.end_refusal(has_more);
        Ok(())
    }

    async fn close(mut self) -> io::Result<()> {
        drop(self.session);
        self.input.clear();
        let silence = match self.is_stopping.load(Relaxed) {
            true => PARTING_SILENCE,
            false => LINGER,
        };
        self.writer.shutdown().await?;
        while timeout(silence, receive(&mut self.reader, &mut self.input)).await?? > 0 {
            self.input.clear();
        }
        Ok(())
    }

    /// Writes all replies. True if input was read meanwhile.
    async fn send(&mut self) -> io::Result<bool> {
        let (mut sent, mut has_read, mut is_open) = (0, false, self.session.caller().is_some());
        while !self.session.replies.is_empty() {
            if !self.session.is_closing {
                self.account().map_err(|error| io::Error::other(error.0))?;
            }
            let has_room = self.input.len() < MAX_AHEAD_BYTES;
            let needed = self.needed();
            let charge = &mut self.session.charge;
            let rest = self.session.replies.get(sent..).unwrap_or_default();
            let (writer, reader, input) = (&mut self.writer, &mut self.reader, &mut self.input);
            let writing = async {
                if rest.is_empty() {
                    return writer.flush().await.map(|()| None);
                }
                writer.write(rest).await.map(Some)
            };
            let stalled = async {
                sleep(if has_room {
                    STALL_TIMEOUT
                } else {
                    DEADLOCK_TIMEOUT
                })
                .await;
            };
            // Replies that the socket takes at once are never charged, and so never dropped.
            let evicted = async {
                if charge.cover(needed).is_ok() {
                    charge.overstay().await;
                }
            };
            let written = tokio::select! {
                biased;
                written = writing => written?,
                () = evicted => return Err(too_slow()),
                read = receive(reader, input), if is_open && has_room => {
                    let read = read?;
                    self.session.charge.progress(read);
                    is_open = read > 0;
                    has_read |= is_open;
                    continue;
                }
                () = stalled => return Err(io::Error::other("the client does not read its replies")),
            };
            match written {
                Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                Some(count) => {
                    sent += count;
                    self.session.charge.progress(count);
                }
                None => self.session.replies.clear(),
            }
        }
        self.session.replies.shrink_to(KEPT_BYTES);
        let kept = self.needed().min(self.session.charge.bytes());
        self.session.charge.set(kept);
        Ok(has_read)
    }

    /// The charge for what the connection buffers now. It keeps the room that it was given for the next argument.
    fn needed(&self) -> usize {
        let whole = self.bytes_with(self.parser.awaited());
        let arrived = self.bytes_with(0);
        arrived.max(whole.min(self.session.charge.bytes()))
    }

    /// The charge once so many bytes of the next argument are there.
    fn bytes_with(&self, argument: usize) -> usize {
        let commands = self.commands() + argument;
        let ahead = self.input.len().saturating_sub(argument);
        let bytes = REQUEST_COPIES * commands + ahead + self.session.replies.len();
        match bytes > FREE_BYTES {
            true => bytes.next_multiple_of(STEP_BYTES),
            false => 0,
        }
    }

    /// The bytes of commands that have left the input.
    fn commands(&self) -> usize {
        self.parser.held() + self.session.held()
    }

    /// Charges input that was read ahead. False if the caller or the node has no room for it.
    fn may_keep_buffers(&mut self) -> bool {
        self.account().is_ok() && self.session.charge.cover(self.needed()).is_ok()
    }

    /// Counts what the connection buffers against its caller's limit.
    fn account(&mut self) -> Result<(), Error> {
        let bytes = self.input.len() + self.commands() + self.session.replies.len();
        self.held = None;
        if bytes > LARGE_BYTES {
            self.was_large = true;
            let caller = self.session.caller();
            self.held = caller.map_or(Ok(None), |it| it.hold_arriving(bytes))?;
        } else if std::mem::take(&mut self.was_large) {
            self.input = BytesMut::from(&self.input[..]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size_of_task<A, B, C, D, E, F>(_: impl Fn(A, B, C, D, E) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn the_task_of_an_idle_connection_is_small() {
        let bytes = size_of_task(serve);
        assert!(bytes <= 2_048, "{bytes}");
    }
}
