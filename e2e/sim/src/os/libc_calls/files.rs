//! Files stay real. Only the journal's syncs take time, and what describes the machine is made up.
//!
//! Invariant: no call of RocksDB waits in the simulation, because it may hold a real mutex.

use std::{
    ffi::{CStr, c_char, c_int, c_uint, c_void},
    mem,
    time::Duration,
};

use rand::RngExt as _;

use crate::os::{
    host::{JournalWrite, VOLUME_BYTES},
    kernel::Kernel,
    network::FIRST_DESCRIPTOR,
    rocksdb_threads,
    scheduler::State,
    switch::{cancel_stall, enter, wait},
};

/// How often a hanging sync checks whether its disk has recovered.
const RECOVERY_POLL: Duration = Duration::from_millis(50);

fn proc_file(kernel: &mut Kernel, path: &str) -> Option<String> {
    match path {
        "/proc/self/status" => Some(format!("RssAnon: {} kB\n", kernel.host().used_memory >> 10)),
        "/sys/kernel/mm/transparent_hugepage/hpage_pmd_size" => Some("2097152\n".to_owned()),
        "/proc/sys/kernel/hostname" => Some(kernel.process().host.to_string()),
        _ => path.starts_with("/proc/").then(String::new),
    }
}

fn sync_time(kernel: &mut Kernel) -> Option<Duration> {
    let most = kernel.host().sync_time?;
    Some(kernel.rng.random_range(most / 2..=most))
}

/// Unlike the others, this one is for RocksDB's own threads too.
#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    rocksdb_threads::note_sync();
    // SAFETY: this is the function's signature.
    unsafe { real!(fsync(descriptor => c_int) -> c_int) }
}

replace! {
    /// Rust calls this one, and RocksDB `open`.
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        let name = CStr::from_ptr(path).to_str().ok()?;
        enter(|kernel| {
            if let Some(text) = proc_file(kernel, name) {
                let file = libc::memfd_create(c"proc".as_ptr(), libc::MFD_CLOEXEC);
                pwrite64(file, text.as_ptr().cast(), text.len(), 0);
                return file;
            }
            let file = open64(path, flags, mode);
            if file >= 0 && name.contains("/journal/") && flags & libc::O_ACCMODE != libc::O_RDONLY {
                kernel.process().journal.insert(file, name.into());
            }
            file
        })
    }

    /// How many files RocksDB has differs between runs, so the allocations that follow must not lead to a stall.
    fn opendir(path: *const c_char) -> *mut libc::DIR {
        cancel_stall();
        None
    }

    fn pwrite64(descriptor: c_int, buffer: *const c_void, length: usize, offset: i64) -> isize {
        let file = enter(|kernel| kernel.process().journal.get(&descriptor).cloned())??;
        enter(|kernel| kernel.process().unsynced.push(JournalWrite { file, offset: offset as u64, length }));
        None
    }

    fn fdatasync(descriptor: c_int) -> c_int {
        let Some(file) = enter(|kernel| kernel.process().journal.get(&descriptor).cloned())? else {
            rocksdb_threads::note_sync();
            return None;
        };
        while enter(sync_time)?.is_none() {
            wait(State::Sleeping, Some(RECOVERY_POLL));
        }
        wait(State::Sleeping, enter(sync_time)?);
        enter(|kernel| kernel.process().unsynced.retain(|write| write.file != file));
        Some(0)
    }

    fn close(descriptor: c_int) -> c_int {
        if descriptor >= FIRST_DESCRIPTOR {
            return enter(|kernel| kernel.close(descriptor)).map(|()| 0);
        }
        enter(|kernel| kernel.process().journal.remove(&descriptor));
        None
    }

    fn statvfs64(path: *const c_char, volume: *mut libc::statvfs64) -> c_int {
        let mut found: libc::statvfs64 = mem::zeroed();
        (found.f_frsize, found.f_blocks, found.f_bavail) = (1, VOLUME_BYTES, enter(|kernel| kernel.host().free_bytes)?);
        volume.write(found);
        Some(0)
    }

    /// The SDK sends its program's name, which gets a suffix when a build replaces the file.
    fn readlink(path: *const c_char, buffer: *mut c_char, length: usize) -> isize {
        (CStr::from_ptr(path) == c"/proc/self/exe").then(|| super::fail(libc::ENOENT))
    }

    /// Each node's ballast would take 128 MiB of real memory.
    fn fallocate64(descriptor: c_int, mode: c_int, offset: i64, length: i64) -> c_int {
        Some(0)
    }

    /// RocksDB's would take 4 MiB for each manifest.
    fn fallocate(descriptor: c_int, mode: c_int, offset: i64, length: i64) -> c_int {
        Some(0)
    }
}
