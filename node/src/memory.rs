//! How much memory the node uses, and a mark above which it takes on nothing that grows.
//!
//! Sessions, locks, their holders and the answers that are kept for repetitions all live in memory. A bound for
//! each would be too low for some cluster, or too high together; so they have one in common. It is the
//! memory of the process, because that is what the system ends processes by, and on all nodes at once: each has
//! the same state.
//!
//! Invariant: the mark is left only when clearly less is used, so that the node does not take on and refuse by
//! turns.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// How often it is looked at: little is taken on in that time beside what is left above the mark.
const LOOK: Duration = Duration::from_secs(1);
/// Above this share of what there is, nothing is taken on that grows, in percent. The rest is for snapshots,
/// which are encoded in memory, and for what is under way.
const HIGH: u64 = 75;
/// Below this share it is taken on again, in percent.
const AMPLE: u64 = 65;
/// With so many shards, huge pages waste 64 MiB.
const MAX_SHARDS_ON_HUGE_PAGES: usize = 32;

/// See the module.
#[derive(Debug)]
pub struct Memory {
    /// What the process may use, in bytes; none where nothing says so.
    limit: Option<u64>,
    used: AtomicU64,
    low: AtomicBool,
}

impl Memory {
    /// Of a process that may use so many bytes; none: what its container or machine has.
    #[must_use]
    pub fn new(configured: Option<u64>) -> Self {
        let memory = Self {
            limit: configured.or_else(available),
            used: AtomicU64::new(0),
            low: AtomicBool::new(false),
        };
        memory.look();
        memory
    }

    /// True while nothing is taken on that needs more.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Bytes that were used at the last look.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// What the process may use, in bytes; 0 where nothing says so.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.limit.unwrap_or(0)
    }

    fn look(&self) {
        if let Some(used) = fs::read_to_string("/proc/self/status")
            .ok()
            .and_then(|status| kibibytes(&status, "RssAnon:"))
        {
            self.learn(used);
        }
    }

    fn learn(&self, used: u64) {
        self.used.store(used, Ordering::Relaxed);
        let Some(limit) = self.limit else { return };
        let was_low = self.is_low();
        let mark = if was_low { AMPLE } else { HIGH };
        let is_low = used > limit / 100 * mark;
        self.low.store(is_low, Ordering::Relaxed);
        let (used_mib, limit_mib) = (used >> 20, limit >> 20);
        match (was_low, is_low) {
            (false, true) => tracing::warn!(
                used_mib,
                limit_mib,
                "memory low: nothing is taken on that needs more, until locks are released and sessions closed, or the node has more memory"
            ),
            (true, false) => tracing::info!(used_mib, limit_mib, "there is memory again"),
            (false, false) | (true, true) => {}
        }
    }
}

/// Turns huge pages off for this process if it may hold many shards. The allocator uses them, which makes locks a tenth
/// faster, but also makes 2 MiB of Raft's untouched buffers resident for each replica.
pub fn fit_pages_to(shards: usize) {
    #[cfg(target_os = "linux")]
    if shards > MAX_SHARDS_ON_HUGE_PAGES
        && let Err(error) = nix::sys::prctl::set_thp_disable(true)
    {
        tracing::warn!(%error, "huge pages stay on: each replica takes 2 MiB more");
    }
}

/// Looks at it now and then, until cancelled.
pub async fn watch(memory: Arc<Memory>, stop: CancellationToken) {
    let mut looks = interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = looks.tick() => memory.look(),
        }
    }
}

/// The least of the limits of the process's control groups and the machine's memory, in bytes. None on systems
/// that do not say so in Linux's way.
fn available() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.and_then(|text| kibibytes(&text, "MemTotal:"));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = groups.lines().flat_map(limits_of_group);
    limits.chain(machine).min()
}

/// The limits that a line of `/proc/self/cgroup` leads to, `number:controllers:path`: those of the group and of
/// all above it. Within a container the group's own path may not be there, and its root is the group.
fn limits_of_group(line: &str) -> Vec<u64> {
    let mut parts = line.splitn(3, ':').skip(1);
    let (root, file) = match parts.next() {
        Some("") => ("/sys/fs/cgroup", "memory.max"),
        Some("memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        Some(_) | None => return Vec::new(),
    };
    let path = parts.next().unwrap_or_default().trim_start_matches('/');
    let groups = Path::new(path).ancestors();
    let limits = groups.filter_map(|group| {
        let text = fs::read_to_string(Path::new(root).join(group).join(file)).ok()?;
        // Without a limit it says `max`, or a number that no machine has.
        text.trim().parse().ok()
    });
    limits.collect()
}

/// The value of a line such as `MemTotal:  24684168 kB`, in bytes.
fn kibibytes(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let number: u64 = line.split_whitespace().next()?.parse().ok()?;
    number.checked_mul(1_024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_is_left_when_clearly_less_is_used() {
        let memory = Memory {
            limit: Some(1_000),
            used: AtomicU64::new(0),
            low: AtomicBool::new(false),
        };
        let at = |used| {
            memory.learn(used);
            memory.is_low()
        };
        assert_eq!([at(750), at(751)], [false, true]);
        assert_eq!([at(651), at(650), at(750)], [true, false, false]);
    }

    #[test]
    fn what_linux_says_is_understood() {
        let text = "MemFree: 1 kB\nMemTotal:       24684168 kB\n";
        assert_eq!(kibibytes(text, "MemTotal:"), Some(24_684_168 << 10));
        assert_eq!(kibibytes(text, "Nothing:"), None);
        if cfg!(target_os = "linux") {
            let memory = Memory::new(None);
            assert!(memory.used() > 0 && memory.limit() > memory.used());
            assert_eq!(Memory::new(Some(7)).limit(), 7);
        }
    }
}
