//! A small file system for one node, which can be filled up, or lose power.
//!
//! Invariant: it is gone when this is dropped; nothing else is ever filled.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, ensure};
use rustix::{
    fs::{FallocateFlags, fallocate, statvfs},
    io::Errno,
};

/// What is allocated at a time, ever less, to take the very last block.
const STEPS: [u64; 4] = [16 << 20, 1 << 20, 64 << 10, 4 << 10];
/// Takes the room.
const FILLER: &str = "filler";

/// What a volume is made of, and its size in mebibytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// tmpfs.
    Memory(u64),
    /// ext4 on a loop device, which can lose power. Needs `mkfs.ext4` and `xfs_io`.
    Disk(u64),
}

impl Medium {
    /// Why such a volume cannot be had here; none if it can.
    #[must_use]
    pub fn obstacle(self) -> Option<String> {
        let attempt = || {
            let dir = tempfile::tempdir()?;
            let volume = Volume::mount(&dir.path().join("volume"), self)?;
            match self {
                Self::Memory(_) => Ok(()),
                Self::Disk(_) => volume.cut_power(),
            }
        };
        attempt().err().map(|error| format!("{error:#}"))
    }
}

/// A mounted file system.
#[derive(Debug)]
pub(super) struct Volume(PathBuf);

impl Volume {
    /// Mounts a new one on a directory.
    ///
    /// # Errors
    /// If this process may not mount, or a program is missing.
    pub(super) fn mount(dir: &Path, medium: Medium) -> anyhow::Result<Self> {
        fs::create_dir_all(dir)?;
        match medium {
            Medium::Memory(mib) => {
                let size = format!("size={mib}m");
                run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs"], &[dir])?;
            }
            Medium::Disk(mib) => {
                File::create(image(dir))?.set_len(mib << 20)?;
                run("mkfs.ext4", &["-q", "-b", "4096"], &[&image(dir)])?;
                mount_image(dir)?;
            }
        }
        Ok(Self(dir.to_owned()))
    }

    /// Drops all that was not synced, data and metadata. The kernel shuts the file system down without flushing its log
    /// (`EXT4_IOC_SHUTDOWN`), which is how xfstests cut power, and recovers it at the next mount.
    ///
    /// # Errors
    /// If it is no [`Medium::Disk`], or a process still has files open on it.
    pub(super) fn cut_power(&self) -> anyhow::Result<()> {
        run("xfs_io", &["-x", "-c", "shutdown"], &[&self.0])?;
        run("umount", &[], &[&self.0])?;
        // A container that started meanwhile may keep the dead file system alive; mounting its file would find it again.
        let (image, copy) = (image(&self.0), self.0.with_extension("copy"));
        run("cp", &["--sparse=always"], &[&image, &copy])?;
        fs::rename(copy, image)?;
        mount_image(&self.0)
    }

    /// Takes all that is free.
    ///
    /// # Errors
    /// If the file system refuses for another reason than that.
    pub(super) fn fill(&self) -> io::Result<()> {
        let filler = self.filler()?;
        let mut size = filler.metadata()?.len();
        for step in STEPS {
            loop {
                match fallocate(&filler, FallocateFlags::empty(), size, step) {
                    Ok(()) => size += step,
                    Err(Errno::NOSPC) => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    /// Resizes the filler so that so many bytes are free.
    pub(super) fn fill_leaving(&self, free: u64) -> io::Result<()> {
        let filler = self.filler()?;
        let size = filler.metadata()?.len();
        let wanted = (size + self.free_bytes()?).saturating_sub(free);
        if wanted <= size {
            return filler.set_len(wanted);
        }
        match fallocate(&filler, FallocateFlags::empty(), size, wanted - size) {
            // The node has taken the room meanwhile.
            Ok(()) | Err(Errno::NOSPC) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        let stats = statvfs(&self.0)?;
        Ok(stats.f_bavail * stats.f_frsize)
    }

    fn filler(&self) -> io::Result<File> {
        let path = self.0.join(FILLER);
        File::options().create(true).append(true).open(path)
    }

    /// Gives back what [`Volume::fill`] has taken.
    ///
    /// # Errors
    /// If nothing was taken.
    pub(super) fn relieve(&self) -> io::Result<()> {
        fs::remove_file(self.0.join(FILLER))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Lazily, because a process that was just killed may still have files open.
        let unmounted = Command::new("umount").arg("-l").arg(&self.0).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            crate::console::say(format_args!("{} stays mounted", self.0.display()));
        }
    }
}

/// The file behind a disk that is mounted on this directory.
fn image(dir: &Path) -> PathBuf {
    dir.with_extension("ext4")
}

/// ext4 would sync renamed files by itself, and everything every five seconds, and so hide missing syncs.
fn mount_image(dir: &Path) -> anyhow::Result<()> {
    let options = ["-o", "loop,noauto_da_alloc,commit=600"];
    run("mount", &options, &[&image(dir), dir])
}

pub(super) fn run(program: &str, options: &[&str], paths: &[&Path]) -> anyhow::Result<()> {
    let done = Command::new(program).args(options).args(paths).output();
    let done = done.with_context(|| format!("there is no {program} command"))?;
    let words = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{program} fails: {}", words.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn only_what_was_synced_survives_a_power_cut() {
        let medium = Medium::Disk(32);
        if let Some(obstacle) = medium.obstacle() {
            return crate::console::say(format_args!("skipped: {obstacle}"));
        }
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("volume");
        let volume = Volume::mount(&dir, medium).unwrap();
        let file = File::create(dir.join("file")).unwrap();
        file.write_all_at(b"synced", 0).unwrap();
        file.sync_all().unwrap();
        file.write_all_at(b"only written", 0).unwrap();
        drop(file);
        fs::rename(dir.join("file"), dir.join("renamed")).unwrap();
        volume.cut_power().unwrap();
        assert_eq!(fs::read(dir.join("file")).unwrap(), b"synced");
    }
}
