//! The audit log's file, and its rotation: `NAME`, then `NAME.1`, and what is kept of older lines in `NAME.2`.
//!
//! Invariant: however much one caller logs, the latest lines of each other caller stay on the disk.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, BufRead as _, BufReader, BufWriter, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    thread::{self, JoinHandle},
};

use serde::Deserialize;

/// A file of this size is renamed to `NAME.1`.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// `NAME.2` has at most this part of that size.
const KEPT_PART: u64 = 4;

/// See the module.
pub(super) struct LogFile {
    file: File,
    path: PathBuf,
    max_bytes: u64,
    /// Rewrites `NAME.2`. That takes a second, during which lines must go on being written.
    thinning: Option<JoinHandle<()>>,
}

/// Lines of one caller and kind have a share of `NAME.2`.
#[derive(Default, PartialEq, Eq, Hash, Deserialize)]
struct Source {
    who: Option<String>,
    event: String,
    outcome: Option<String>,
}

impl LogFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: append_to(path)?,
            path: path.to_owned(),
            max_bytes: MAX_FILE_BYTES,
            thinning: None,
        })
    }

    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.file.metadata()?.len() >= self.max_bytes {
            self.rotate()?;
        }
        self.file.write_all(line)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let _done = self.thinning.take().map(JoinHandle::join);
        let [previous, kept, leaving, next] = [".1", ".2", ".1.tmp", ".2.tmp"].map(|suffix| {
            let mut path = self.path.clone().into_os_string();
            path.push(suffix);
            PathBuf::from(path)
        });
        // Otherwise somebody else has moved it away.
        if self.path.exists() {
            if previous.exists() {
                fs::rename(&previous, &leaving)?;
                let most = self.max_bytes / KEPT_PART;
                let thinning = thread::Builder::new().spawn(move || {
                    let thinned = thin([&kept, &leaving], &next, most);
                    if let Err(error) = thinned.and_then(|()| fs::rename(&next, &kept)) {
                        tracing::error!(%error, "old lines of the audit log cannot be kept");
                    }
                    let _gone = [leaving, next].map(fs::remove_file);
                });
                self.thinning = Some(thinning?);
            }
            fs::rename(&self.path, previous)?;
        }
        self.file = append_to(&self.path)?;
        Ok(())
    }
}

/// Copies the latest lines of each source, `most` bytes in all. What small sources leave goes to the large ones.
fn thin(from: [&Path; 2], to: &Path, most: u64) -> io::Result<()> {
    let mut left = HashMap::<Source, u64>::new();
    each_line(from, |source, line| {
        *left.entry(source).or_default() += line.len() as u64;
        Ok(())
    })?;
    let mut sizes: Vec<u64> = left.values().copied().collect();
    sizes.sort_unstable();
    let (mut room, mut share) = (most, most);
    for (size, sources) in sizes.iter().zip((1..=sizes.len() as u64).rev()) {
        share = room / sources;
        if *size > share {
            break;
        }
        room -= size;
    }
    let file = append_to(to)?;
    file.set_len(0)?;
    let mut out = BufWriter::new(file);
    each_line(from, |source, line| {
        let left = left.entry(source).or_default();
        if *left <= share {
            out.write_all(line)?;
        }
        *left = left.saturating_sub(line.len() as u64);
        Ok(())
    })?;
    out.flush()
}

fn each_line(
    files: [&Path; 2],
    mut take: impl FnMut(Source, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    for path in files.into_iter().filter(|path| path.exists()) {
        for line in BufReader::new(File::open(path)?).split(b'\n') {
            let mut line = line?;
            line.push(b'\n');
            take(serde_json::from_slice(&line).unwrap_or_default(), &line)?;
        }
    }
    Ok(())
}

fn append_to(path: &Path) -> io::Result<File> {
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_rotates_only_its_own_lines_away() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = LogFile::open(&dir.path().join("audit")).unwrap();
        log.max_bytes = 4_000;
        let line =
            |who: &str, event: &str| format!("{{\"event\":\"{event}\",\"who\":\"{who}\"}}\n");
        let rare = line("ops", "allowed") + &line("busy", "administered");
        log.write(rare.as_bytes()).unwrap();
        for _ in 0..1_000 {
            log.write(line("busy", "allowed").as_bytes()).unwrap();
        }
        log.thinning.take().unwrap().join().unwrap();
        let kept = fs::read_to_string(dir.path().join("audit.2")).unwrap();
        assert!(kept.starts_with(&rare), "{kept}");
        assert!((900..=1_000).contains(&kept.len()), "{kept}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
    }
}
