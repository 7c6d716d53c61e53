//! Who publishes what.
//!
//! Invariant: a scenario is the same for every service.

use std::{fmt, str::FromStr};

/// Producers that share a connection, as the requests that one busy program handles at a time.
const PRODUCERS_PER_CONNECTION: usize = 64;
/// Connections where messages come at a rate.
const CONNECTIONS_AT_A_RATE: usize = 8;
/// Bytes of a message if nothing else is said.
const DEFAULT_BYTES: usize = 1_024;
/// The least that holds the time and the number of a message.
pub const MIN_BYTES: usize = 16;
/// The most that all services take by default.
const MAX_BYTES: usize = 1 << 19;

/// What is published. Written as `producers:512`, `rate:2000`, or with the bytes of a message
/// `producers:64:16384`, or with the number of queues as well `producers:512:1024:16`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Who makes the load.
    pub load: Load,
    /// Of each message.
    pub bytes: usize,
    /// Over how many queues the load is spread.
    pub queues: usize,
}

/// Who makes the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// So many producers, each of which publishes its next message as soon as the last one is confirmed.
    Producers(usize),
    /// So many messages a second, whether or not earlier ones are confirmed.
    Rate(usize),
}

impl Scenario {
    /// Connections that publish; as many consume. Every queue has the same number.
    #[must_use]
    pub const fn connections(self) -> usize {
        let least = match self.load {
            Load::Producers(producers) => producers.div_ceil(PRODUCERS_PER_CONNECTION),
            Load::Rate(_) => CONNECTIONS_AT_A_RATE,
        };
        least.next_multiple_of(self.queues)
    }

    /// What it is, for people.
    #[must_use]
    pub fn title(self) -> String {
        let size = match self.queues {
            1 => size(self.bytes),
            queues => format!("{}, {queues} queues", size(self.bytes)),
        };
        match self.load {
            Load::Producers(1) => format!("1 producer, {size}"),
            Load::Producers(producers) => format!("{producers} producers, {size}"),
            Load::Rate(rate) => format!("{rate} messages a second, {size}"),
        }
    }

    /// What its figures' names begin with, after the service's.
    #[must_use]
    pub fn figure_prefix(self) -> String {
        let load = match self.load {
            Load::Producers(producers) => producers.to_string(),
            Load::Rate(rate) => format!("rate_{rate}"),
        };
        match (self.bytes, self.queues) {
            (DEFAULT_BYTES, 1) => load,
            (bytes, 1) => format!("{load}_of_{bytes}"),
            (bytes, queues) => format!("{load}_of_{bytes}_in_{queues}"),
        }
    }
}

fn size(bytes: usize) -> String {
    if bytes.is_multiple_of(1_024) {
        format!("{} KiB", bytes / 1_024)
    } else {
        format!("{bytes} B")
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.load {
            Load::Producers(producers) => write!(f, "producers:{producers}")?,
            Load::Rate(rate) => write!(f, "rate:{rate}")?,
        }
        match (self.bytes, self.queues) {
            (DEFAULT_BYTES, 1) => Ok(()),
            (bytes, 1) => write!(f, ":{bytes}"),
            (bytes, queues) => write!(f, ":{bytes}:{queues}"),
        }
    }
}

impl FromStr for Scenario {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(':');
        let kind = parts.next();
        let number = parts.next().and_then(|number| number.parse().ok());
        let number = number.filter(|number| (1..=1_000_000).contains(number));
        let bytes = parts
            .next()
            .map_or(Some(DEFAULT_BYTES), |bytes| bytes.parse().ok());
        let bytes = bytes.filter(|bytes| (MIN_BYTES..=MAX_BYTES).contains(bytes));
        let load = match (kind, number) {
            (Some("producers"), Some(number)) => Some(Load::Producers(number)),
            (Some("rate"), Some(number)) => Some(Load::Rate(number)),
            _ => None,
        };
        let queues = parts.next().map_or(Some(1), |queues| queues.parse().ok());
        match (load, bytes, queues, parts.next()) {
            (Some(load), Some(bytes), Some(queues @ 1..), None) => Ok(Self {
                load,
                bytes,
                queues,
            }),
            _ => Err(format!(
                "write producers:COUNT or rate:PER_SECOND, and :BYTES ({MIN_BYTES} to {MAX_BYTES}) after it \
                 for messages of another size than {DEFAULT_BYTES}, then :QUEUES for several"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_are_read_as_they_are_written() {
        for text in ["producers:1", "producers:512:16384", "rate:2000:1024:16"] {
            assert_eq!(text.parse::<Scenario>().unwrap().to_string(), text);
        }
        for text in [
            "producers",
            "producers:0",
            "rate:x",
            "rate:1:8",
            "rate:1:99:0",
        ] {
            assert!(text.parse::<Scenario>().is_err(), "{text}");
        }
    }

    #[test]
    fn figures_of_other_sizes_have_other_names() {
        let prefix = |text: &str| text.parse::<Scenario>().unwrap().figure_prefix();
        assert_eq!(prefix("producers:64"), "64");
        assert_eq!(prefix("producers:64:16384"), "64_of_16384");
        assert_eq!(prefix("rate:2000"), "rate_2000");
    }
}
