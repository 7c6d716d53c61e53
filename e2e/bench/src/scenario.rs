//! What the clients of one measurement want.
//!
//! Invariant: a scenario is the same for every peer; if a peer lacks something, the peer says what
//! it does instead.

use std::{fmt, num::NonZeroUsize, str::FromStr, time::Duration};

use crate::peer::{Access, Lock};

/// Of so many turns one is a writer's.
const TURNS_PER_WRITE: u64 = 10;
/// Clients' turns at writing are apart by this, so that they do not all write at once. Coprime with
/// [`TURNS_PER_WRITE`].
const WRITE_STRIDE: u64 = 7;

/// Who wants what. Written as `distinct:256`, `hot:16`, `rw:64`, `paced:256:5000` or `half:256`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// So many clients, each with locks that no other wants.
    Distinct(usize),
    /// So many clients that all want the same lock.
    Hot(usize),
    /// So many clients that all want the same lock, nine times of ten for reading only.
    ReadersWriters(usize),
    /// So many clients, each with locks that no other wants, that together begin so many pairs a second, however long
    /// the earlier ones take.
    Paced(usize, NonZeroUsize),
    /// As [`Self::Paced`], at half of the rate that the peer has just reached in [`Self::Distinct`] with as many.
    HalfOfPeak(usize),
}

impl Scenario {
    /// How many clients it has.
    #[must_use]
    pub const fn clients(self) -> usize {
        match self {
            Self::Distinct(clients)
            | Self::Hot(clients)
            | Self::ReadersWriters(clients)
            | Self::Paced(clients, _)
            | Self::HalfOfPeak(clients) => clients,
        }
    }

    /// When a client is to begin one of its turns, counted from when all begin; none if it is as soon as it can,
    /// or no rate is known.
    #[must_use]
    pub fn due(self, client: usize, turn: u64) -> Option<Duration> {
        match self {
            Self::Distinct(_) | Self::Hot(_) | Self::ReadersWriters(_) | Self::HalfOfPeak(_) => {
                None
            }
            Self::Paced(clients, rate) => {
                let before = client as f64 + turn as f64 * clients as f64;
                Some(Duration::from_secs_f64(before / rate.get() as f64))
            }
        }
    }

    /// What it is, for people.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Distinct(_) => "distinct locks",
            Self::Hot(_) => "one hot lock",
            Self::ReadersWriters(_) => "one lock, 9 read : 1 writes",
            Self::Paced(..) => "at a fixed rate",
            Self::HalfOfPeak(_) => "at half of its peak rate",
        }
    }

    /// What its figures' names begin with, after the peer's.
    #[must_use]
    pub fn figure_prefix(self) -> String {
        match self {
            Self::Distinct(clients) => clients.to_string(),
            Self::Hot(clients) => format!("hot_{clients}"),
            Self::ReadersWriters(clients) => format!("rw_{clients}"),
            Self::Paced(clients, rate) => format!("paced_{clients}_{rate}"),
            Self::HalfOfPeak(clients) => format!("half_{clients}"),
        }
    }

    /// What a client asks for in one of its turns.
    #[must_use]
    pub const fn wanted(self, client: usize, turn: u64) -> (Lock, Access) {
        match self {
            Self::Distinct(_) | Self::Paced(..) | Self::HalfOfPeak(_) => {
                (Lock::Own(turn), Access::Exclusive)
            }
            Self::Hot(_) => (Lock::Hot, Access::Exclusive),
            Self::ReadersWriters(_) => {
                let place = turn.wrapping_add(WRITE_STRIDE.wrapping_mul(client as u64));
                match place % TURNS_PER_WRITE {
                    0 => (Lock::Hot, Access::Exclusive),
                    _ => (Lock::Hot, Access::Shared),
                }
            }
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Distinct(clients) => write!(f, "distinct:{clients}"),
            Self::Hot(clients) => write!(f, "hot:{clients}"),
            Self::ReadersWriters(clients) => write!(f, "rw:{clients}"),
            Self::Paced(clients, rate) => write!(f, "paced:{clients}:{rate}"),
            Self::HalfOfPeak(clients) => write!(f, "half:{clients}"),
        }
    }
}

impl FromStr for Scenario {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, numbers) = text.split_once(':').unwrap_or((text, ""));
        let numbers = numbers.split(':').map(str::parse::<NonZeroUsize>);
        let numbers = numbers.collect::<Result<Vec<_>, _>>().unwrap_or_default();
        let parsed = match (kind, numbers.as_slice()) {
            ("distinct", [clients]) => Some(Self::Distinct(clients.get())),
            ("hot", [clients]) => Some(Self::Hot(clients.get())),
            ("rw", [clients]) => Some(Self::ReadersWriters(clients.get())),
            ("paced", [clients, rate]) => Some(Self::Paced(clients.get(), *rate)),
            ("half", [clients]) => Some(Self::HalfOfPeak(clients.get())),
            _ => None,
        };
        parsed.ok_or_else(|| {
            "write distinct:CLIENTS, hot:CLIENTS, rw:CLIENTS, half:CLIENTS or paced:CLIENTS:PAIRS_PER_SECOND, with one client or more"
                .to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_are_read_as_they_are_written() {
        for text in [
            "distinct:1",
            "hot:16",
            "rw:64",
            "paced:256:5000",
            "half:256",
        ] {
            assert_eq!(text.parse::<Scenario>().unwrap().to_string(), text);
        }
        for text in [
            "hot",
            "hot:0",
            "cold:1",
            "hot:-1",
            "hot:1:1",
            "paced:1",
            "paced:1:0",
        ] {
            assert!(text.parse::<Scenario>().is_err(), "{text}");
        }
    }

    #[test]
    fn turns_at_a_fixed_rate_are_evenly_spread() {
        let scenario: Scenario = "paced:4:1000".parse().unwrap();
        let due = |client, turn| scenario.due(client, turn).unwrap();
        assert_eq!(due(0, 0), Duration::ZERO);
        assert_eq!(due(3, 0), Duration::from_millis(3));
        assert_eq!(due(1, 250), Duration::from_millis(1_001));
        assert_eq!(Scenario::Distinct(4).due(1, 1), None);
    }

    #[test]
    fn one_turn_in_ten_writes_and_clients_do_not_write_in_step() {
        let scenario = Scenario::ReadersWriters(10);
        let writes = |client, turn| scenario.wanted(client, turn).1 == Access::Exclusive;
        for client in 0..10 {
            assert_eq!((0..100).filter(|turn| writes(client, *turn)).count(), 10);
        }
        for turn in 0..10 {
            assert_eq!((0..10).filter(|client| writes(*client, turn)).count(), 1);
        }
    }
}
