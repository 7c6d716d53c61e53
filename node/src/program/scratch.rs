//! The temporary directory of a node for development.
//!
//! Invariant: a directory is locked for as long as its process lives. So one that is not locked was left by a node that
//! was killed, and the next node removes it.

use std::{
    env,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use lockstep_text_io::stderr;

const PREFIX: &str = "lockstep-dev-";
/// Random hexadecimal digits that follow it. No directory of a person is called so.
const DIGITS: usize = 32;
/// How often a new directory may be swept by a node that starts in the same moment.
const MAX_TRIES: usize = 8;

/// A directory that is removed when this is dropped.
pub(super) struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    /// Creates one, and removes those that dead nodes have left.
    pub(super) fn create() -> io::Result<Self> {
        let parent = env::temp_dir();
        let named = |error| io::Error::other(format!("{}: {error}; set TMPDIR", parent.display()));
        sweep(&parent);
        for _ in 0..MAX_TRIES {
            let path = parent.join(format!("{PREFIX}{:0DIGITS$x}", rand::random::<u128>()));
            fs::create_dir(&path).map_err(named)?;
            match File::open(&path).and_then(|lock| lock.lock().map(|()| lock)) {
                Ok(lock) if path.exists() => return Ok(Self { path, _lock: lock }),
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let _ = fs::remove_dir(&path);
                    return Err(named(error));
                }
                // It was swept before it was locked.
                Ok(_) | Err(_) => {}
            }
        }
        Err(named(io::Error::other("new directories keep vanishing")))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            let path = self.path.display();
            stderr::say(format_args!("lockstep-node: cannot remove {path}: {error}"));
        }
    }
}

/// What cannot be removed is left for the next start.
fn sweep(parent: &Path) {
    let me = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let digits = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        if digits.is_some_and(|it| it.len() == DIGITS && it.bytes().all(|c| c.is_ascii_hexdigit()))
            // This does not follow a link.
            && entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == me)
            && let Ok(lock) = File::open(entry.path())
            && lock.try_lock().is_ok()
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
