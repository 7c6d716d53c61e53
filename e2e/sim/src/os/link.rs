//! Packets on their way between two sockets.
//!
//! Invariant: as with TCP, a socket's packets arrive in order and without gaps. A cut only delays them.

use std::{ffi::c_int, time::Duration};

use rand::RngExt as _;

use super::{
    host::HostId,
    kernel::{Kernel, Timer},
    network::Phase,
};

/// How often a packet tries to cross a cut: Linux's shortest retransmission timeout.
const RETRANSMIT: Duration = Duration::from_millis(200);

/// One direction between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Packets take from half of this to all of it.
    Up(Duration),
    /// No packet passes.
    Cut,
    /// Only packets of connections that the receiver has opened pass, as behind a firewall.
    RepliesOnly,
}

pub(super) enum Packet {
    Syn,
    /// From the accepted socket.
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

impl Kernel {
    pub fn transmit(&mut self, from: c_int, packet: Packet) {
        let latency = self.latency(from).unwrap_or(RETRANSMIT);
        let due = self.now + self.rng.random_range(latency / 2..=latency);
        let in_flight = &mut self.socket(from).in_flight;
        in_flight.push_back((due, packet));
        if in_flight.len() == 1 {
            self.set_timer(due, Timer::Deliver(from));
        }
    }

    /// None while a socket's packets do not pass.
    fn latency(&mut self, from: c_int) -> Option<Duration> {
        let socket = self.socket(from);
        let (ends, is_accepted) = ([socket.local, socket.remote], socket.is_accepted);
        let [from, to] = ends.map(|end| {
            (0..self.hosts.len())
                .find(|host| HostId(*host).ip() == *end.ip() && self.hosts[*host].has_power)
        });
        match self.links[from?][to?] {
            Link::Up(latency) => Some(latency),
            Link::Cut => None,
            Link::RepliesOnly => is_accepted.then_some(Duration::from_millis(1)),
        }
    }

    /// Delivers a socket's packets that are due.
    pub fn deliver(&mut self, from: c_int) {
        while let Some(&(due, _)) = self.socket(from).in_flight.front() {
            let due = if self.latency(from).is_some() {
                due
            } else {
                self.now + RETRANSMIT
            };
            if due > self.now {
                self.set_timer(due, Timer::Deliver(from));
                return;
            }
            if let Some((_, packet)) = self.socket(from).in_flight.pop_front() {
                self.arrive(from, packet);
            }
        }
    }

    fn arrive(&mut self, from: c_int, packet: Packet) {
        let Some(to) = self.socket(from).peer else {
            return self.answer_syn(from);
        };
        let receiver = self.socket(to);
        match (packet, receiver.phase) {
            (Packet::SynAck | Packet::Data(_), Phase::Closed) => self.transmit(to, Packet::Reset),
            (Packet::Syn, _) | (_, Phase::Closed | Phase::Failed(_)) => {}
            (Packet::SynAck, _) => receiver.phase = Phase::Connected,
            (Packet::Data(bytes), _) => receiver.received.extend(bytes),
            (Packet::Fin, _) => receiver.has_fin = true,
            (Packet::Reset, Phase::Connecting) => {
                receiver.phase = Phase::Failed(libc::ECONNREFUSED)
            }
            (Packet::Reset, _) => receiver.phase = Phase::Failed(libc::ECONNRESET),
        }
        self.notify(to);
    }

    fn answer_syn(&mut self, from: c_int) {
        let dialer = self.socket(from);
        if dialer.phase != Phase::Connecting {
            return;
        }
        let (local, remote) = (dialer.remote, dialer.local);
        let listener = self.listeners.get(&local).copied();
        let process = self.socket(listener.unwrap_or(from)).process;
        let new = self.open_socket(process);
        self.socket(from).peer = Some(new);
        let socket = self.socket(new);
        (socket.local, socket.remote, socket.peer, socket.is_accepted) =
            (local, remote, Some(from), true);
        if let Some(listener) = listener {
            socket.phase = Phase::Connected;
            self.transmit(new, Packet::SynAck);
            self.socket(listener).backlog.push_back(new);
            self.notify(listener);
        } else {
            socket.phase = Phase::Closed;
            self.transmit(new, Packet::Reset);
        }
    }
}
