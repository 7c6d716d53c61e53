//! What Linux says of this process's memory and of its limit.
//!
//! Invariant: a system that does not say so in Linux's way gives none, never a guess.

use std::{fs, path::Path};

/// The memory of the process without that of files, in bytes, and with what is swapped out.
pub(super) fn resident() -> Option<u64> {
    used_by(&fs::read_to_string("/proc/self/status").ok()?)
}

/// State that is swapped out comes back with the next snapshot, so it counts. gVisor tells only the resident total, which
/// has the program's own file in it, and all 2 MiB around each page that was touched.
fn used_by(status: &str) -> Option<u64> {
    let resident = kibibytes(status, "RssAnon:").or_else(|| kibibytes(status, "VmRSS:"))?;
    Some(resident.saturating_add(kibibytes(status, "VmSwap:").unwrap_or(0)))
}

/// The size of a transparent huge page, in bytes.
pub(super) fn huge_page_bytes() -> Option<u64> {
    number(Path::new(
        "/sys/kernel/mm/transparent_hugepage/hpage_pmd_size",
    ))
}

/// Warns if the node cannot keep within its memory, because it does not know its use or its limit.
pub fn warn_if_unknown(configured: Option<u64>) {
    if resident().is_none() {
        tracing::warn!(
            "the node cannot measure its memory, so it may run out of it: run it on Linux, with /proc mounted"
        );
    } else if limit(configured).is_none() {
        tracing::warn!(
            "the node finds no memory limit, so it may run out of memory: set memory_mib"
        );
    }
}

/// What the process may use, in bytes: what is configured, or else what its container or machine has.
#[must_use]
pub fn limit(configured: Option<u64>) -> Option<u64> {
    configured.or_else(available)
}

/// The least of the limits of the process's control groups and the machine's memory, in bytes. None on systems
/// that do not say so in Linux's way. gVisor gives the limit of its sandbox as the machine's memory.
fn available() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.and_then(|text| kibibytes(&text, "MemTotal:"));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let root = Path::new("/sys/fs/cgroup");
    let limits = groups.lines().filter_map(|line| limit_of_group(root, line));
    limits.chain(machine).min()
}

/// The least limit that a line of `/proc/self/cgroup` leads to, `number:controllers:path`: of the group and of
/// all above it. Within a container the group's own path may not be there, and its root is the group.
fn limit_of_group(root: &Path, line: &str) -> Option<u64> {
    let mut parts = line.splitn(3, ':').skip(1);
    let (root, files) = match parts.next()? {
        // Above `memory.high` the kernel stalls the process instead of killing it.
        "" => (root.to_owned(), ["memory.max", "memory.high"].as_slice()),
        "memory" => (root.join("memory"), ["memory.limit_in_bytes"].as_slice()),
        _ => return None,
    };
    let groups = Path::new(parts.next()?.trim_start_matches('/')).ancestors();
    let groups = groups.map(|group| root.join(group));
    let files = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
    // Without a limit a file says `max`, or a number that no machine has.
    files.filter_map(|file| number(&file)).min()
}

/// The number that is all of a file.
fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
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

    #[test]
    fn swapped_memory_counts_and_gvisor_is_understood() {
        let linux = "VmRSS:\t 900 kB\nRssAnon:\t 100 kB\nRssFile:\t 800 kB\nVmSwap:\t 20 kB\n";
        assert_eq!(used_by(linux), Some(120 << 10));
        let gvisor = "VmSize:\t5000 kB\nVmRSS:\t900 kB\nVmData:\t3000 kB\n";
        assert_eq!(used_by(gvisor), Some(900 << 10));
        assert_eq!(used_by("VmSwap:\t 20 kB\n"), None);
    }

    #[test]
    fn the_least_limit_of_a_group_and_of_those_above_it_counts() {
        let root = tempfile::tempdir().unwrap();
        let limit_with = |file: &str, content: &str, line: &str| {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, content).unwrap();
            limit_of_group(root.path(), line)
        };
        assert_eq!(limit_with("a/b/memory.high", "max\n", "0::/a/b"), None);
        assert_eq!(limit_with("a/b/memory.max", "900\n", "0::/a/b"), Some(900));
        assert_eq!(limit_with("a/memory.high", "800\n", "0::/a/b"), Some(800));
        assert_eq!(limit_with("memory.high", "850\n", "0::/hidden"), Some(850));
        let version_1 = "memory/a/memory.limit_in_bytes";
        assert_eq!(limit_with(version_1, "700\n", "4:memory:/a"), Some(700));
        assert_eq!(limit_of_group(root.path(), "3:cpu:/a"), None);
    }
}
