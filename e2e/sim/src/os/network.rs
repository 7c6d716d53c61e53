//! Non-blocking TCP sockets and edge-triggered epoll, as far as tokio uses them.
//!
//! Invariant: a sender is at most one window ahead of its reader, so backpressure reaches the application.

use std::{
    collections::VecDeque,
    ffi::c_int,
    io::Read as _,
    mem,
    net::{Ipv4Addr, SocketAddrV4},
    ops::Range,
    time::Duration,
};

use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};

use super::{
    host::{HostId, ProcessId},
    kernel::Kernel,
    link::Packet,
};

/// Simulated descriptors begin here, far above the real ones.
pub(super) const FIRST_DESCRIPTOR: c_int = 1 << 24;

/// The error is an `errno`.
pub(super) type SysResult<T> = Result<T, c_int>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Also of listeners, and of the descriptors that stand for an eventfd or epoll.
    Unconnected,
    Connecting,
    Connected,
    /// With this `errno`.
    Failed(c_int),
    Closed,
}

pub(super) struct Socket {
    pub process: ProcessId,
    pub phase: Phase,
    /// What epoll reports it by.
    pub token: Option<u64>,
    pub local: SocketAddrV4,
    pub remote: SocketAddrV4,
    pub peer: Option<c_int>,
    pub is_accepted: bool,
    /// Connections that a listener has not accepted yet.
    pub backlog: VecDeque<c_int>,
    /// Each with its earliest arrival.
    pub in_flight: VecDeque<(Duration, Packet)>,
    pub received: VecDeque<u8>,
    pub has_fin: bool,
    /// Bytes that it has sent and its peer has not read.
    unread: usize,
}

impl Kernel {
    pub fn socket(&mut self, descriptor: c_int) -> &mut Socket {
        &mut self.sockets[(descriptor - FIRST_DESCRIPTOR) as usize]
    }

    fn descriptors(&self) -> Range<c_int> {
        FIRST_DESCRIPTOR..FIRST_DESCRIPTOR + self.sockets.len() as c_int
    }

    pub fn open_socket(&mut self, process: ProcessId) -> c_int {
        let descriptor = self.descriptors().end;
        let ephemeral_port = descriptor as u16 | 1 << 15;
        self.sockets.push(Socket {
            process,
            phase: Phase::Unconnected,
            token: None,
            local: SocketAddrV4::new(self.processes[process.0].host.ip(), ephemeral_port),
            remote: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            peer: None,
            is_accepted: false,
            backlog: VecDeque::new(),
            in_flight: VecDeque::new(),
            received: VecDeque::new(),
            has_fin: false,
            unread: 0,
        });
        descriptor
    }

    pub fn connect(&mut self, descriptor: c_int, to: SocketAddrV4) {
        let socket = self.socket(descriptor);
        (socket.remote, socket.phase) = (to, Phase::Connecting);
        self.transmit(descriptor, Packet::Syn);
    }

    pub fn send<'a>(
        &mut self,
        descriptor: c_int,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> SysResult<usize> {
        let window = self.window;
        let socket = self.socket(descriptor);
        let room = window - socket.unread;
        match socket.phase {
            Phase::Connected if room > 0 => {}
            Phase::Connected | Phase::Connecting => return Err(libc::EAGAIN),
            Phase::Unconnected | Phase::Failed(_) | Phase::Closed => return Err(libc::EPIPE),
        }
        let mut bytes = Vec::new();
        for part in parts {
            bytes.extend_from_slice(&part[..part.len().min(room - bytes.len())]);
        }
        let count = bytes.len();
        socket.unread += count;
        self.trace.update(&bytes);
        self.transmit(descriptor, Packet::Data(bytes));
        Ok(count)
    }

    pub fn receive(
        &mut self,
        descriptor: c_int,
        buffer: &mut [u8],
        peeks: bool,
    ) -> SysResult<usize> {
        let socket = self.socket(descriptor);
        if socket.received.is_empty() {
            return match socket.phase {
                _ if socket.has_fin => Ok(0),
                Phase::Failed(errno) => Err(errno),
                _ => Err(libc::EAGAIN),
            };
        }
        let (first, second) = socket.received.as_slices();
        let count = buffer.len().min(socket.received.len());
        first
            .chain(second)
            .read_exact(&mut buffer[..count])
            .map_err(|_| libc::EIO)?;
        if !peeks && let Some(peer) = socket.peer {
            socket.received.drain(..count);
            let was_full = self.socket(peer).unread == self.window;
            self.socket(peer).unread -= count;
            if was_full {
                self.notify(peer);
            }
        }
        Ok(count)
    }

    pub fn close(&mut self, descriptor: c_int) {
        self.listeners.retain(|_, listener| *listener != descriptor);
        while let Some(unaccepted) = self.socket(descriptor).backlog.pop_front() {
            self.close(unaccepted);
        }
        let socket = self.socket(descriptor);
        socket.token = None;
        let has_read_all = mem::take(&mut socket.received).is_empty();
        if mem::replace(&mut socket.phase, Phase::Closed) == Phase::Connected {
            self.transmit(
                descriptor,
                if has_read_all {
                    Packet::Fin
                } else {
                    Packet::Reset
                },
            );
        }
    }

    /// Without power, peers learn of it only when they send to the host after its restart.
    pub fn close_all(&mut self, process: ProcessId) {
        let has_power = self.hosts[self.processes[process.0].host.0].has_power;
        for descriptor in self.descriptors() {
            if self.socket(descriptor).process == process {
                self.close(descriptor);
                self.socket(descriptor).in_flight.retain(|_| has_power);
            }
        }
    }

    pub fn reset_all(&mut self, host: HostId) {
        for descriptor in self.descriptors() {
            let socket = self.socket(descriptor);
            if *socket.local.ip() == host.ip() && socket.phase == Phase::Connected {
                socket.phase = Phase::Failed(libc::ECONNRESET);
                socket.in_flight.clear();
                self.transmit(descriptor, Packet::Reset);
                self.notify(descriptor);
            }
        }
    }

    /// Tells epoll what a socket is ready for.
    pub fn notify(&mut self, descriptor: c_int) {
        let window = self.window;
        let socket = self.socket(descriptor);
        let conditions = [
            (
                !socket.received.is_empty() || !socket.backlog.is_empty(),
                EPOLLIN,
            ),
            (socket.has_fin, EPOLLIN | EPOLLRDHUP),
            (
                socket.phase == Phase::Connected && socket.unread < window,
                EPOLLOUT,
            ),
            (
                matches!(socket.phase, Phase::Failed(_)),
                EPOLLIN | EPOLLOUT | EPOLLERR | EPOLLHUP,
            ),
        ];
        for (_, events) in conditions.into_iter().filter(|(holds, _)| *holds) {
            self.post(descriptor, events);
        }
    }

    pub fn post(&mut self, descriptor: c_int, events: c_int) {
        let socket = self.socket(descriptor);
        let (Some(_), process) = (socket.token, socket.process) else {
            return;
        };
        let process = &mut self.processes[process.0];
        *process.events.entry(descriptor).or_default() |= events;
        if let Some(poller) = process.poller {
            self.wake(poller);
        }
    }

    /// The running process's next event.
    pub fn take_event(&mut self) -> Option<libc::epoll_event> {
        loop {
            let (descriptor, events) = self.process().events.pop_first()?;
            if let Some(token) = self.socket(descriptor).token {
                return Some(libc::epoll_event {
                    events: events as u32,
                    u64: token,
                });
            }
        }
    }
}
