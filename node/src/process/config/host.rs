//! The name that DNS gives to this machine's own address, such as `lockstep-node-2`. In a container
//! that Docker Compose has scaled the host name is random, and only this name says which replica it
//! is.
//!
//! Invariant: an answer that cannot be parsed counts as no name.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket},
    time::Duration,
};

use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, TYPE, rdata::RData};

/// How long one answer of the resolver may take.
const ANSWER: Duration = Duration::from_secs(1);
/// Attempts before giving up: a resolver that starts together with the container may miss the first
/// request.
const TRIES: u32 = 5;
/// Largest answer over UDP without extensions (RFC 1035, section 4.2.1).
const MAX_ANSWER: usize = 512;
/// The identifier of the question. The answer is only taken from the resolver that was asked.
const QUESTION_ID: u16 = 0x10cb;

/// Why this machine's name is not known.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The host name leads to no address.
    #[error("this machine's own address cannot be found: {0}")]
    Address(io::Error),
    /// There is no network.
    #[error("this machine has no IPv4 address but loopback: connect it to a network")]
    NoAddress,
    /// There is no DNS.
    #[error("/etc/resolv.conf names no resolver")]
    NoResolver,
    /// DNS is silent.
    #[error("the resolver {resolver} does not answer: {error}")]
    Silent {
        /// The resolver's address.
        resolver: SocketAddr,
        /// What came instead.
        error: io::Error,
    },
    /// DNS does not know.
    #[error(
        "the resolver {resolver} has no name for {address}: set the names in the configuration"
    )]
    NoName {
        /// The resolver's address.
        resolver: SocketAddr,
        /// This machine's.
        address: Ipv4Addr,
    },
}

/// The first label of the name of this machine's own address.
///
/// # Errors
/// If this machine has no address, or its resolver has no name for it.
pub(super) fn name() -> Result<String, HostError> {
    let address = own_address()?;
    let resolver = resolver()?;
    let mut tries = 1;
    let answer = loop {
        match ask(resolver, address) {
            Ok(answer) => break answer,
            Err(error) if tries == TRIES => return Err(HostError::Silent { resolver, error }),
            Err(_) => tries += 1,
        }
    };
    first_label(&answer).ok_or(HostError::NoName { resolver, address })
}

/// A name without the number at its end: the part that `lockstep-node-2` shares with its siblings.
#[must_use]
pub(super) fn stem(name: &str) -> &str {
    name.trim_end_matches(|c: char| c.is_ascii_digit())
}

fn own_address() -> Result<Ipv4Addr, HostError> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").map_err(HostError::Address)?;
    let found = (name.trim(), 0_u16)
        .to_socket_addrs()
        .map_err(HostError::Address)?;
    let mut found = found.map(|address| address.ip());
    found
        .find_map(|ip| match ip {
            IpAddr::V4(ip) if !ip.is_loopback() => Some(ip),
            IpAddr::V4(_) | IpAddr::V6(_) => None,
        })
        .ok_or(HostError::NoAddress)
}

fn resolver() -> Result<SocketAddr, HostError> {
    let text = fs::read_to_string("/etc/resolv.conf").map_err(|_| HostError::NoResolver)?;
    text.lines()
        .filter_map(|line| line.trim().strip_prefix("nameserver"))
        .find_map(|address| address.trim().parse::<IpAddr>().ok())
        .map(|ip| SocketAddr::from((ip, 53)))
        .ok_or(HostError::NoResolver)
}

fn ask(resolver: SocketAddr, address: Ipv4Addr) -> io::Result<Vec<u8>> {
    let any: IpAddr = match resolver {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(resolver)?;
    socket.set_read_timeout(Some(ANSWER))?;
    socket.send(&question(address)?)?;
    let mut answer = vec![0; MAX_ANSWER];
    let length = socket.recv(&mut answer)?;
    answer.truncate(length);
    Ok(answer)
}

/// "Which name has this address?" (RFC 1035, section 3.5).
fn question(address: Ipv4Addr) -> io::Result<Vec<u8>> {
    let [a, b, c, d] = address.octets();
    let name = format!("{d}.{c}.{b}.{a}.in-addr.arpa");
    let name = Name::new_unchecked(&name);
    let mut packet = Packet::new_query(QUESTION_ID);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    packet.questions = vec![Question::new(
        name,
        TYPE::PTR.into(),
        CLASS::IN.into(),
        false,
    )];
    packet.build_bytes_vec().map_err(io::Error::other)
}

fn first_label(answer: &[u8]) -> Option<String> {
    let packet = Packet::parse(answer)
        .ok()
        .filter(|it| it.id() == QUESTION_ID)?;
    packet.answers.iter().find_map(|record| {
        let RData::PTR(name) = &record.rdata else {
            return None;
        };
        String::from_utf8(name.0.as_bytes().next()?.to_vec()).ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An answer: header, the question, and one record that points at `rdata`.
    fn answer(rdata: &[u8]) -> Vec<u8> {
        let mut bytes = question(Ipv4Addr::new(172, 18, 0, 3)).unwrap();
        bytes[7] = 1;
        bytes.extend([0xc0, 12, 0, 12, 0, 1, 0, 0, 2, 88, 0, rdata.len() as u8]);
        bytes.extend(rdata);
        bytes
    }

    #[test]
    fn the_first_label_is_the_containers_name() {
        let named = answer(b"\x0flockstep-node-2\x0fdistributed_net\x00");
        assert_eq!(first_label(&named).as_deref(), Some("lockstep-node-2"));
        assert_eq!(stem("lockstep-node-12"), "lockstep-node-");
        // By a pointer to the question's first label.
        assert_eq!(first_label(&answer(&[0xc0, 12])).as_deref(), Some("3"));
    }

    #[test]
    fn no_answer_of_any_length_or_loop_does_harm() {
        let whole = answer(b"\x0flockstep-node-2\x00");
        for length in 0..whole.len() {
            let _ = first_label(&whole[..length]);
        }
        let at = whole.len() - 17;
        let mut looped = whole[..at].to_vec();
        looped.extend([0xc0, at as u8]);
        assert_eq!(first_label(&looped), None);
        assert_eq!(first_label(&question(Ipv4Addr::LOCALHOST).unwrap()), None);
    }
}
