//! Reads a connection's commands, and writes their replies.
//!
//! Invariants: no command runs while earlier replies wait for the client, so replies cannot pile up. Input is still
//! read meanwhile, because many clients send a whole pipeline before they read. What a connection buffers counts
//! against its caller's limit and the node's.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::BytesMut;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf, copy, sink, split},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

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

struct Link {
    reader: ReadHalf<Connection>,
    writer: WriteHalf<Connection>,
    input: BytesMut,
    parser: Parser,
    session: Session,
    node_buffers: Arc<Semaphore>,
    held: Option<(OwnedSemaphorePermit, Option<Charge>)>,
}

/// Serves a connection to its end.
pub(super) async fn serve(
    mut stream: Connection,
    session: Session,
    node_buffers: Arc<Semaphore>,
    stop: CancellationToken,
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
    };
    link.session.begin().await;
    if let Err(error) = link.converse(stop).await {
        tracing::debug!(%error, "a Redis connection failed");
    } else if link.session.is_closing {
        let parting = async {
            link.writer.shutdown().await?;
            copy(&mut link.reader, &mut sink()).await
        };
        let _late = timeout(LINGER, parting).await;
    }
}

impl Link {
    async fn converse(&mut self, stop: CancellationToken) -> io::Result<()> {
        let mut stopped = pin!(stop.cancelled());
        loop {
            let needs_input = self.execute().await;
            let has_read = tokio::select! {
                biased;
                sent = self.send() => sent?,
                () = &mut stopped => return Ok(()),
            };
            if self.session.is_closing || (!needs_input && stop.is_cancelled()) {
                return Ok(());
            }
            if let Err(error) = self.account() {
                self.session.close_with(error).await;
            } else if needs_input && !has_read {
                self.make_room();
                tokio::select! {
                    biased;
                    () = &mut stopped => return Ok(()),
                    read = self.reader.read_buf(&mut self.input) => if read? == 0 {
                        return Ok(());
                    },
                }
            }
        }
    }

    /// Runs commands until there are enough replies to write. True if the input ran out first.
    async fn execute(&mut self) -> bool {
        let mut needs_input = false;
        while self.session.replies.len() < WRITE_BYTES && !self.session.is_closing && !needs_input {
            let (limits, hint) = match self.session.caller() {
                Some(_) => (Limits::CLIENT, ""),
                None => (Limits::STRANGER, " before AUTH"),
            };
            match self.parser.next(&mut self.input, limits) {
                Ok(Some(request)) => self.session.handle(request).await,
                Ok(None) => needs_input = true,
                Err(error) => {
                    let error = Error::new(format_args!("Protocol error: {error}{hint}"));
                    self.session.close_with(error).await;
                }
            }
        }
        self.session.run_batch().await;
        needs_input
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
            let reading = async {
                input.reserve(READ_BYTES);
                reader.read_buf(input).await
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
                read = reading, if is_open && has_room => {
                    is_open = read? > 0;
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

    fn make_room(&mut self) {
        if self.input.capacity() - self.input.len() < READ_BYTES / 4 {
            self.input.reserve(READ_BYTES);
        }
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
