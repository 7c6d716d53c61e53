//! The faults of the drill `gray`, and what a node should report under each.

use std::fmt;

use clap::ValueEnum as _;
use lockstep_proto::cluster::v1::HealthProblemKind as Kind;

use crate::drill::{Cut, scale::FOUNDERS};

/// What `--fault` selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum GrayFault {
    /// One node's syncs do not return.
    StalledDisk,
    /// They take a second, and `leader transfer` is run on the node.
    SlowDisk,
    /// Another file leaves 20 MiB free on its volume.
    LowDisk,
    /// It leaves nothing.
    FullDisk,
    /// A leak takes 90 % of its memory.
    LowMemory,
    /// Two nodes cannot reach each other; both reach the third.
    Cut,
    /// What one node sends to another is lost.
    CutOneWay,
    /// The last two for every pair and direction.
    EveryCut,
    /// A node reaches no other; its clients reach it.
    Isolated,
    /// Bits flip in its files.
    FlippedBits,
    /// It restarts on an old image of its disk, and its network comes up late.
    OldImage,
    /// All nodes' syncs take 0.4 s.
    AllSlow,
    /// All volumes are nearly full.
    AllFull,
    /// Each of the above in turn.
    All,
    /// All round trips between nodes take 0.6 s: alone, with a restart, and with a kill.
    SlowLinks,
    /// All syncs take 0.5 s, in the same three ways.
    SlowSyncs,
    /// Each node is held to a tenth of a core, in the same three ways.
    SlowCpu,
}

/// One fault, with its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    StalledDisk(usize),
    SlowDisk(usize),
    LowDisk(usize),
    FullDisk(usize),
    LowMemory(usize),
    Cut(Cut),
    FlippedBits(usize),
    OldImage(usize),
    AllSlow,
    AllFull,
}

impl GrayFault {
    pub(super) fn expand(self, victim: usize, nodes: usize) -> Vec<Fault> {
        let next = |node| (node + 1) % nodes;
        let one = match self {
            Self::StalledDisk => Fault::StalledDisk(victim),
            Self::SlowDisk => Fault::SlowDisk(victim),
            Self::LowDisk => Fault::LowDisk(victim),
            Self::FullDisk => Fault::FullDisk(victim),
            Self::LowMemory => Fault::LowMemory(victim),
            Self::Cut => Fault::Cut(Cut::Pair(victim, next(victim))),
            Self::CutOneWay => Fault::Cut(Cut::OneWay(victim, next(victim))),
            Self::Isolated => Fault::Cut(Cut::Isolate(victim)),
            Self::FlippedBits => Fault::FlippedBits(victim),
            Self::OldImage => Fault::OldImage(victim),
            Self::AllSlow => Fault::AllSlow,
            Self::AllFull => Fault::AllFull,
            // They run on a cluster of their own.
            Self::SlowLinks | Self::SlowSyncs | Self::SlowCpu => return Vec::new(),
            Self::EveryCut => {
                let pairs = (0..nodes).map(|a| (a, next(a)));
                let cuts = |(a, b)| [Cut::Pair(a, b), Cut::OneWay(a, b), Cut::OneWay(b, a)];
                return pairs.flat_map(cuts).map(Fault::Cut).collect();
            }
            Self::All => {
                let each = Self::value_variants().iter();
                let each = each.filter(|it| !matches!(it, Self::Cut | Self::CutOneWay | Self::All));
                return each.flat_map(|it| it.expand(victim, nodes)).collect();
            }
        };
        vec![one]
    }
}

impl Fault {
    /// What its figures begin with.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::StalledDisk(_) => "stalled_disk",
            Self::SlowDisk(_) => "slow_disk",
            Self::LowDisk(_) => "low_disk",
            Self::FullDisk(_) => "full_disk",
            Self::LowMemory(_) => "low_memory",
            Self::Cut(Cut::Pair(..)) => "cut",
            Self::Cut(Cut::OneWay(..)) => "cut_one_way",
            Self::Cut(Cut::Isolate(_) | Cut::Mute(_) | Cut::Deafen(_)) => "isolated",
            Self::FlippedBits(_) => "flipped_bits",
            Self::OldImage(_) => "old_image",
            Self::AllSlow => "all_slow",
            Self::AllFull => "all_full",
        }
    }

    /// The nodes that should report it.
    pub(super) fn nodes(self) -> Vec<usize> {
        match self {
            Self::StalledDisk(at)
            | Self::SlowDisk(at)
            | Self::LowDisk(at)
            | Self::FullDisk(at)
            | Self::LowMemory(at)
            | Self::Cut(Cut::Isolate(at) | Cut::Mute(at) | Cut::Deafen(at))
            | Self::FlippedBits(at)
            | Self::OldImage(at) => vec![at],
            Self::Cut(Cut::Pair(a, b) | Cut::OneWay(a, b)) => vec![a, b],
            Self::AllSlow | Self::AllFull => (0..FOUNDERS).collect(),
        }
    }

    /// Each of them should report one of these.
    pub(super) const fn problems(self) -> &'static [Kind] {
        match self {
            Self::StalledDisk(_) => &[Kind::DiskStalled],
            Self::SlowDisk(_) | Self::AllSlow => &[Kind::DiskSlow],
            Self::LowDisk(_) | Self::AllFull => &[Kind::DiskLow],
            Self::FullDisk(_) => &[Kind::DiskLow, Kind::DiskStalled],
            Self::LowMemory(_) => &[Kind::MemoryLow],
            Self::Cut(_) => &[Kind::PeerUnreachable],
            Self::FlippedBits(_) | Self::OldImage(_) => &[Kind::Damage],
        }
    }

    /// False if its node may repair it faster than it would report it.
    pub(super) const fn lasts(self) -> bool {
        !matches!(self, Self::FlippedBits(_) | Self::OldImage(_))
    }

    /// True if its node must end up leading nothing.
    pub(super) fn ends_leadership(self) -> bool {
        self.nodes().len() == 1 && self.lasts()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.nodes().into_iter();
        let nodes: Vec<String> = nodes.map(|at| format!("node-{}", at + 1)).collect();
        write!(f, "{} of {}", self.name(), nodes.join(", "))
    }
}
