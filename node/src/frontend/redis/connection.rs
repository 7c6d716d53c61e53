//! Reads a connection's commands, and writes their replies.
//!
//! Invariants: no command runs while earlier replies wait for the client, so replies cannot pile up. Input is still
//! read meanwhile, because many clients send a whole pipeline before they read. What a connection buffers counts
//! against its caller's limit and the node's. A connection that the node ends first gets the replies of all commands that
//! have begun, and begins no others.

mod blocked;

use std::{io, sync::Arc, time::Duration};

use bytes::BytesMut;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf, split},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};

use super::{
    reply::Error,
    request::{Limits, Parser},
    session::Session,
};
use crate::{auth::Charge, net::transport::Connection};

/// What all connections may buffer beyond their [`FREE_BYTES`].
pub(super) const MAX_NODE_BUFFER_BYTES: usize = 512 << 20;
/// What a connection may buffer without being counted.
const FREE_BYTES: usize = 128 << 10;
/// Commands that a client may send ahead while it reads no replies.
const MAX_AHEAD_BYTES: usize = 64 << 20;
/// Replies that are written before more commands run.
const WRITE_BYTES: usize = 64 << 10;
/// Room for one read.
const READ_BYTES: usize = 16 << 10;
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
    node_buffers: Arc<Semaphore>,
    held: Option<(OwnedSemaphorePermit, Option<Charge>)>,
    stop: CancellationToken,
}

/// Serves a connection to its end. `running` keeps the node from stopping before the last reply is written.
pub(super) async fn serve(
    mut stream: Connection,
    session: Session,
    node_buffers: Arc<Semaphore>,
    stop: CancellationToken,
    running: TaskTrackerToken,
) {
    stream.allow_idle();
    let (reader, writer) = split(stream);
    let mut link = Link {
        reader,
        writer,
        input: BytesMut::new(),
        parser: Parser::default(),
        session,
        node_buffers,
        held: None,
        stop: stop.clone(),
    };
    let overdue = async {
        stop.cancelled().await;
        sleep(GRACE).await;
    };
    let ended = tokio::select! {
        biased;
        ended = link.converse() => ended,
        () = overdue => Ok(()),
    };
    drop(running);
    if let Err(error) = ended {
        tracing::debug!(%error, "a Redis connection failed");
    } else {
        let _late = timeout(LINGER, link.close()).await;
    }
}

/// Reads more input. False at its end. Cancel safe.
async fn receive(reader: &mut ReadHalf<Connection>, input: &mut BytesMut) -> io::Result<bool> {
    if input.capacity() - input.len() < READ_BYTES / 4 {
        input.reserve(READ_BYTES);
    }
    Ok(reader.read_buf(input).await? > 0)
}

impl Link {
    async fn converse(&mut self) -> io::Result<()> {
        self.session.begin().await;
        loop {
            let needs_input = self.execute().await;
            if self.session.is_refusing() {
                Box::pin(self.refuse_pipeline()).await?;
            }
            self.session.take_pushes();
            let has_read = self.send().await?;
            if self.session.is_closing || self.stop.is_cancelled() {
                return Ok(());
            }
            if let Err(error) = self.account() {
                self.session.close_with(error);
            } else if let Some(blocked) = self.session.blocked.take() {
                Box::pin(self.block(*blocked)).await?;
            } else if needs_input && !has_read {
                tokio::select! {
                    biased;
                    () = self.stop.cancelled() => return Ok(()),
                    read = receive(&mut self.reader, &mut self.input) => if !read? {
                        return Ok(());
                    },
                    () = self.session.subscriptions.ready() => {}
                }
            }
        }
    }

    /// Takes in commands until there is work, and does one piece of it. True if nothing is left but to read.
    async fn execute(&mut self) -> bool {
        // The reply of a blocking command goes out first: what follows it may take long.
        if !self.session.replies.is_empty() || self.session.is_closing {
            return false;
        }
        if !self.parser.is_inside_command() && self.session.answer_gets(&mut self.input).await {
            return self.input.is_empty();
        }
        let mut has_input = true;
        while has_input && self.session.takes_commands() && self.session.replies.len() < WRITE_BYTES
        {
            has_input = self.take_command().await;
        }
        self.session.advance().await;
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
            if began.elapsed() > MAX_REFUSAL_TIME || self.account().is_err() {
                break;
            }
            let reading = receive(&mut self.reader, &mut self.input);
            if !timeout(PIPELINE_GAP, reading).await.unwrap_or(Ok(false))? {
                break;
            }
        }
        let has_more = !self.input.is_empty() || self.parser.is_inside_command();
        self.session.end_refusal(has_more);
        Ok(())
    }

    async fn close(mut self) -> io::Result<()> {
        drop(self.session);
        let silence = match self.stop.is_cancelled() {
            true => PARTING_SILENCE,
            false => LINGER,
        };
        self.writer.shutdown().await?;
        while timeout(silence, receive(&mut self.reader, &mut self.input)).await?? {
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
            let written = tokio::select! {
                biased;
                written = writing => written?,
                read = receive(reader, input), if is_open && has_room => {
                    is_open = read?;
                    has_read |= is_open;
                    continue;
                }
                () = stalled => return Err(io::Error::other("the client does not read its replies")),
            };
            match written {
                Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                Some(count) => sent += count,
                None => self.session.replies.clear(),
            }
        }
        self.session.replies.shrink_to(FREE_BYTES);
        Ok(has_read)
    }

    /// Counts what the connection buffers.
    fn account(&mut self) -> Result<(), Error> {
        let bytes = self.input.len() + self.parser.held() + self.session.held();
        let was_large = self.held.take().is_some();
        if bytes <= FREE_BYTES {
            if was_large {
                // A large command must not leave a large buffer behind.
                self.input = BytesMut::from(&self.input[..]);
            }
            return Ok(());
        }
        let charge = self
            .session
            .caller()
            .map(|caller| caller.hold_arriving(bytes))
            .transpose()?;
        let beyond = u32::try_from(bytes - FREE_BYTES).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.node_buffers)
            .try_acquire_many_owned(beyond)
            .map_err(|_| {
                Error::new(format_args!(
                    "this node buffers {MAX_NODE_BUFFER_BYTES} bytes for Redis clients: try again"
                ))
            })?;
        self.held = Some((permit, charge.flatten()));
        Ok(())
    }
}
