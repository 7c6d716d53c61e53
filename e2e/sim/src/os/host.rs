//! Simulated machines and their processes.

use std::{collections::BTreeMap, ffi::c_int, fmt, net::Ipv4Addr, path::PathBuf, time::Duration};

/// The size of each host's volume.
pub const VOLUME_BYTES: u64 = 16 << 30;

/// The clients' host, or from 1 on a node's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostId(pub usize);

impl HostId {
    pub const CLIENTS: Self = Self(0);
    /// The last host, beyond the largest cluster. Backups are restored there.
    pub const SPARE: Self = Self(6);

    /// A loopback address, so that a call which escaped the simulation would stay on this machine.
    pub const fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(127, 77, self.0 as u8, 1)
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::CLIENTS => f.write_str("clients"),
            Self(number) => write!(f, "node-{number}"),
        }
    }
}

/// What faults change about a machine.
#[derive(Clone)]
pub struct Host {
    /// Without power it neither sends nor refuses anything.
    pub has_power: bool,
    /// Its monotonic clocks when the simulation began.
    pub uptime: Duration,
    /// Its wall clock when the simulation began.
    pub unix_time: Duration,
    /// A sync of the journal takes from half of this to all of it. None: syncs hang.
    pub sync_time: Option<Duration>,
    pub free_bytes: u64,
    /// What its process has resident. That only blows a node's fuse.
    pub used_memory: u64,
}

impl Host {
    pub const HEALTHY: Self = Self {
        has_power: true,
        uptime: Duration::from_secs(86_400),
        unix_time: Duration::from_secs(1_800_000_000),
        sync_time: Some(Duration::from_millis(1)),
        free_bytes: VOLUME_BYTES / 2,
        used_memory: 8 << 20,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessId(pub(super) usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ThreadId(pub usize);

/// A write that a power loss may undo.
pub struct JournalWrite {
    pub file: PathBuf,
    pub offset: u64,
    pub length: usize,
}

#[derive(Default)]
pub(super) struct Process {
    pub host: HostId,
    /// While it is frozen or dead: its threads that would run.
    pub frozen: Option<Vec<ThreadId>>,
    /// How many of its threads wait for nothing.
    pub active_threads: usize,
    /// What it has done since that was last zero, in stall points.
    pub work: u64,
    /// The events of its one epoll instance, by descriptor.
    pub events: BTreeMap<c_int, c_int>,
    /// The thread that waits for these.
    pub poller: Option<ThreadId>,
    /// The thread that waits for another one to stall.
    pub watchdog: Option<ThreadId>,
    /// The journal's files that are open for writing.
    pub journal: BTreeMap<c_int, PathBuf>,
    pub unsynced: Vec<JournalWrite>,
}

impl Process {
    pub fn on(host: HostId) -> Self {
        Self {
            host,
            ..Self::default()
        }
    }
}
