//! Keeps other users of the machine out of a data directory. New files are private by the process's umask; this is for
//! those of earlier releases, of a copy, and of a volume that Kubernetes has opened to its `fsGroup`.
//!
//! Invariant: only what the node has created is changed, and only by taking rights from group and others.

use std::{
    ffi::OsStr,
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
};

/// What a node keeps in its directory, without extensions.
const OWN: [&str; 10] = [
    "VERSION",
    "ballast",
    "db",
    "epoch",
    "high-water",
    "journal",
    "keys",
    "lock",
    "migration",
    "scratch",
];
/// What a file system keeps in its root.
const LOST_AND_FOUND: &str = "lost+found";
/// The rights of group and others.
const SHARED: u32 = 0o077;
/// The bit of a directory that is meant for many users, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Makes a data directory private, as far as possible: a file system without modes must not keep a node from starting.
pub(in crate::storage) fn restrict(dir: &Path) {
    if let Err(error) = restrict_own(dir) {
        tracing::warn!(%error, dir = %dir.display(), "cannot make the data directory private: other users may be able to read it");
    }
}

/// The directory itself stays as it is if it is somebody else's, as a mount point often is, or if it holds other things.
fn restrict_own(dir: &Path) -> io::Result<()> {
    let found = fs::metadata(dir)?;
    let mut is_ours =
        found.uid() == rustix::process::geteuid().as_raw() && found.mode() & STICKY == 0;
    let mut result = Ok(());
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let stem = path.file_stem().and_then(OsStr::to_str).unwrap_or_default();
        let is_final_or_next = path.extension().is_none_or(|extension| extension == "next");
        if OWN.contains(&stem) && is_final_or_next {
            result = result.and(restrict_tree(&path));
        } else if stem != LOST_AND_FOUND {
            is_ours = false;
        }
    }
    if is_ours {
        result = result.and(restrict_one(dir));
    }
    result
}

/// `path` may be a link to another volume; links below it are not followed.
fn restrict_tree(path: &Path) -> io::Result<()> {
    let mut result = restrict_one(path);
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if !entry.file_type()?.is_symlink() {
                result = result.and(restrict_tree(&entry.path()));
            }
        }
    }
    result
}

fn restrict_one(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.mode();
    if mode & SHARED == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !SHARED))
}
