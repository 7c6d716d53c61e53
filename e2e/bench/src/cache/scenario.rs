//! What the clients of one measurement do.
//!
//! Invariant: a scenario and a seed make the same requests for every store.

use std::{fmt, str::FromStr};

use rand::{RngExt, rngs::StdRng};

/// Most nodes that clients spread over.
pub const MAX_NODES: usize = 9;
/// Keys that are read without being written: few enough for every node to have all.
const READ_KEYS: usize = 1_000;
/// Keys that all clients write.
const HOT_KEYS: usize = 16;
/// Keys of the mixes.
const MIXED_KEYS: usize = 10_000;
/// Keys of the uniform mix: so many that most reads of a short run are first reads.
const UNIFORM_KEYS: usize = 100_000;
/// How unevenly the mixes use their keys: what YCSB has, after Gray et al., "Quickly Generating Billion-Record
/// Synthetic Databases", SIGMOD 1994.
const SKEW: f64 = 0.99;

/// Who does what. Written as `reads:64/3`: the mix, the clients, and over how many nodes they spread; with
/// `@5000` behind it, so many requests a second are due, whether or not earlier ones are answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// What they ask for.
    pub mix: Mix,
    /// The number of clients.
    pub clients: usize,
    /// Over how many nodes, and so connections, they spread.
    pub nodes: usize,
    /// Requests a second of all together; `None`: each client asks when it has its answer.
    pub rate: Option<u64>,
}

/// What clients ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    /// Only to read.
    Reads,
    /// Only to write, and all the same few keys.
    Writes,
    /// Only to write, and all one key.
    Hot,
    /// 95 reads to 5 writes, some keys far more often than others.
    Mostly,
    /// As many reads as writes, some keys far more often than others.
    Half,
    /// 95 reads to 5 writes, of many keys alike.
    Uniform,
    /// Only to write, many keys alike.
    Puts,
}

/// One request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Read this key.
    Get(usize),
    /// Write this key.
    Put(usize),
}

/// Which keys are asked for how often.
#[derive(Clone, Debug)]
pub struct Keys {
    reads: f64,
    /// The share of all keys up to each.
    shares: Vec<f64>,
}

impl Mix {
    const ALL: [Self; 7] = [
        Self::Reads,
        Self::Writes,
        Self::Hot,
        Self::Mostly,
        Self::Half,
        Self::Uniform,
        Self::Puts,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Reads => "reads",
            Self::Writes => "writes",
            Self::Hot => "hot",
            Self::Mostly => "mix95",
            Self::Half => "mix50",
            Self::Uniform => "uniform95",
            Self::Puts => "puts",
        }
    }

    /// What it is, for people.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Reads => "reads",
            Self::Writes => "writes of 16 keys",
            Self::Hot => "writes of one key",
            Self::Mostly => "95 reads : 5 writes, zipf",
            Self::Half => "50 reads : 50 writes, zipf",
            Self::Uniform => "95 reads : 5 writes, 100,000 keys",
            Self::Puts => "writes of 100,000 keys",
        }
    }

    /// Its keys.
    #[must_use]
    pub fn keys(self) -> Keys {
        let (reads, count, skew) = match self {
            Self::Reads => (1.0, READ_KEYS, 0.0),
            Self::Writes => (0.0, HOT_KEYS, 0.0),
            Self::Hot => (0.0, 1, 0.0),
            Self::Mostly => (0.95, MIXED_KEYS, SKEW),
            Self::Half => (0.5, MIXED_KEYS, SKEW),
            Self::Uniform => (0.95, UNIFORM_KEYS, 0.0),
            Self::Puts => (0.0, UNIFORM_KEYS, 0.0),
        };
        let weights = (1..=count).map(|rank| (rank as f64).powf(-skew));
        let sums = weights.scan(0.0, |sum, weight| {
            *sum += weight;
            Some(*sum)
        });
        let sums: Vec<f64> = sums.collect();
        let all = sums.last().copied().unwrap_or(1.0);
        Keys {
            reads,
            shares: sums.into_iter().map(|sum| sum / all).collect(),
        }
    }
}

impl Keys {
    /// How many there are.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.shares.len()
    }

    /// The next request.
    pub fn request(&self, random: &mut StdRng) -> Request {
        let place: f64 = random.random();
        let key = self.shares.partition_point(|share| *share < place);
        let key = key.min(self.count().saturating_sub(1));
        if random.random_bool(self.reads) {
            Request::Get(key)
        } else {
            Request::Put(key)
        }
    }
}

impl Scenario {
    /// What its figures' names hold, after the store's.
    #[must_use]
    pub fn figure_prefix(self) -> String {
        let rate = self
            .rate
            .map_or(String::new(), |rate| format!("_at_{rate}"));
        let name = self.mix.name();
        format!("{name}_{}_nodes_{}{rate}", self.clients, self.nodes)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}/{}", self.mix.name(), self.clients, self.nodes)?;
        self.rate.map_or(Ok(()), |rate| write!(f, "@{rate}"))
    }
}

impl FromStr for Scenario {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (name, rest) = text.split_once(':')?;
            let mix = Mix::ALL.into_iter().find(|mix| mix.name() == name)?;
            let (rest, rate) = match rest.split_once('@') {
                Some((rest, rate)) => (rest, Some(rate.parse().ok().filter(|rate| *rate > 0)?)),
                None => (rest, None),
            };
            let (clients, nodes) = rest.split_once('/')?;
            Some(Self {
                mix,
                clients: clients.parse().ok().filter(|clients| *clients > 0)?,
                nodes: nodes
                    .parse()
                    .ok()
                    .filter(|nodes| (1..=MAX_NODES).contains(nodes))?,
                rate,
            })
        };
        let help = "write MIX:CLIENTS/NODES or MIX:CLIENTS/NODES@RATE; MIX is reads, writes, hot, mix95, mix50, uniform95 or puts, and \
                    NODES 1 to 9";
        parse().ok_or_else(|| help.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn scenarios_are_read_as_they_are_written() {
        for text in ["reads:1/1", "writes:64/3", "mix95:64/3@5000"] {
            assert_eq!(text.parse::<Scenario>().unwrap().to_string(), text);
        }
        for text in [
            "reads",
            "reads:1",
            "reads:0/1",
            "reads:1/10",
            "mix:1/1",
            "mix50:1/1@0",
        ] {
            assert!(text.parse::<Scenario>().is_err(), "{text}");
        }
    }

    #[test]
    fn mixes_write_as_often_as_they_say_and_prefer_some_keys() {
        let mut random = StdRng::seed_from_u64(7);
        let keys = Mix::Mostly.keys();
        let all: Vec<_> = (0..100_000).map(|_| keys.request(&mut random)).collect();
        let count = |which: &dyn Fn(&Request) -> bool| all.iter().filter(|one| which(one)).count();
        let writes = count(&|one| matches!(one, Request::Put(_)));
        assert!((4_500..5_500).contains(&writes), "{writes}");
        // Of a zipf distribution over 10,000 keys the first has about a tenth, twice as much as the second.
        let first = count(&|one| matches!(one, Request::Get(0) | Request::Put(0)));
        let second = count(&|one| matches!(one, Request::Get(1) | Request::Put(1)));
        assert!((9_000..11_500).contains(&first), "{first}");
        assert!((4_500..5_800).contains(&second), "{second}");
    }
}
