//! What Linux says of this process's memory and of its limit.
//!
//! Invariant: a system that does not say so in Linux's way gives none, never a guess.

use std::{fs, path::Path};

/// The resident memory of the process without that of files, in bytes.
pub(super) fn resident() -> Option<u64> {
    kibibytes(&fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// What the process may use, in bytes: what is configured, or else what its container or machine has.
#[must_use]
pub fn limit(configured: Option<u64>) -> Option<u64> {
    configured.or_else(available)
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
    fn what_linux_says_is_understood() {
        let text = "MemFree: 1 kB\nMemTotal:       24684168 kB\n";
        assert_eq!(kibibytes(text, "MemTotal:"), Some(24_684_168 << 10));
        assert_eq!(kibibytes(text, "Nothing:"), None);
        if cfg!(target_os = "linux") {
            assert!(resident() > Some(0) && limit(None) > resident());
            assert_eq!(limit(Some(7)), Some(7));
        }
    }
}
