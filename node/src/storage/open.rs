//! Opens the storage in a directory.
//!
//! Invariant: one process at a time has a directory open. Nothing in it changes before it is
//! locked and found to be of this format and key, and nothing is repaired or truncated to make opening possible.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use lockstep_envelope::Keyring;
use lockstep_model::ClusterVersion;

use super::{
    Shared, Storage,
    bodies::collector::Collector,
    claim::Claims,
    commit::{
        high_water::{self, Group, HighWater},
        journal::{Database, Journal, JournalError, Place, Segments},
        stats::StorageStats,
        writer::Writer,
    },
    database::{
        cipher::{Cipher, KeyMismatch},
        damage::Damage,
        engine::{Engine, EngineError},
        meta_record,
        op::Op,
        records::{ReadError, Records},
    },
    directory::{
        format::{self, Marked},
        layout::{self, refused},
        version_file::{self, VersionFileError},
    },
    pace::Pacing,
    volume::space::{self, Space},
};

/// The storage could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the directory, or this one does already.
    #[error(
        "{path} is in use by another process: stop that one, or give this one a directory of its own"
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The key file does not fit.
    #[error("{path} cannot be opened: {why}")]
    Key {
        /// The directory.
        path: PathBuf,
        /// How it does not.
        why: KeyMismatch,
    },
    /// The file system refused.
    #[error("{path} cannot be used: {source}")]
    Io {
        /// The directory or file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Damage that concerns all shards, so that nothing can be trusted.
    #[error(
        "the database in {path} is damaged: {source}. Nothing was changed. Empty the node's \
         data directory, and start it again: it then joins as a new node \
         and fetches everything from its peers"
    )]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// What the engine or the journal says.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Writes that were acknowledged are not there.
    #[error(
        "the journal in {path} ends at write group {found}, but {acknowledged} was acknowledged: it was \
         cut off or damaged. A node that has forgotten its votes must not vote \
         again: empty its data directory, and start it again: it \
         then joins as a new node and fetches everything from its peers"
    )]
    LostWrites {
        /// The directory.
        path: PathBuf,
        /// The last group that was acknowledged.
        acknowledged: u64,
        /// The last group that is there.
        found: u64,
    },
    /// The engine failed otherwise.
    #[error("the database in {path} cannot be opened: {source}")]
    Engine {
        /// The directory.
        path: PathBuf,
        /// What the engine says.
        source: EngineError,
    },
    /// A record of the node cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Another version of the software laid the database out.
    #[error(
        "the database in {path} has layout {found}, which this release does not open: run the release that wrote \
         it. Nothing was changed"
    )]
    Format {
        /// The directory.
        path: PathBuf,
        /// The layout that was found.
        found: String,
    },
    /// The file `VERSION` does not let this release in.
    #[error(transparent)]
    Version(#[from] VersionFileError),
}

impl OpenError {
    pub(super) fn of_engine(database: &Path, source: EngineError) -> Self {
        let path = database.to_owned();
        if source.is_corruption() {
            let source = Box::new(source);
            Self::Damaged { path, source }
        } else {
            Self::Engine { path, source }
        }
    }

    /// True if there is no room on the volume: it may be tried again when there is.
    #[must_use]
    pub fn is_full(&self) -> bool {
        match self {
            Self::Io { source, .. } => space::is_full(source),
            Self::Engine { source, .. } | Self::Read(ReadError::Engine(source)) => source.is_full(),
            Self::InUse { .. }
            | Self::Key { .. }
            | Self::Damaged { .. }
            | Self::LostWrites { .. }
            | Self::Read(ReadError::Corrupt(_))
            | Self::Format { .. }
            | Self::Version(_) => false,
        }
    }
}

impl Storage {
    /// Opens the storage in a directory, with the usual budget for logs.
    ///
    /// # Errors
    /// As [`Storage::open_with`].
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        Self::open_with(dir, None, None)
    }

    /// Opens the storage in a directory, or creates it. Replays the journal, so it may take some
    /// seconds after a crash. Blocks. All shards' logs are to have `log_budget` bytes on disk, or what is
    /// usual: see [`super::Budget`]. With `keys` it is encrypted.
    ///
    /// # Errors
    /// See [`OpenError`]. Nothing is repaired or cut off to avoid one.
    pub fn open_with(
        dir: &Path,
        log_budget: Option<u64>,
        keys: Option<&Keyring>,
    ) -> Result<Self, OpenError> {
        Self::open_within(dir, log_budget, keys, None)
    }

    /// As [`Storage::open_with`], with buffers for a process that may use `memory` bytes.
    ///
    /// # Errors
    /// As [`Storage::open_with`].
    pub fn open_within(
        dir: &Path,
        log_budget: Option<u64>,
        keys: Option<&Keyring>,
        memory: Option<u64>,
    ) -> Result<Self, OpenError> {
        // Even before the lock file is created: a newer layout may have none.
        version_file::read(dir)?;
        let (layout, (in_file, cipher)) =
            layout::make(dir, |database| accept(dir, database, keys))?;
        let space = Space::open(dir, log_budget).map_err(refused(dir))?;
        let segment = space.budget().segment;
        let (space, stats) = (Arc::new(space), Arc::new(StorageStats::default()));
        let pacing = Arc::new(Pacing::new(Arc::clone(&space), Arc::clone(&stats)));
        let path = layout.database.clone();
        let engine = Engine::open(&path, segment, memory, Arc::clone(&pacing), layout.lock)
            .map_err(|source| OpenError::of_engine(&path, source))?;
        let segments = Segments::new(layout.journal.clone());
        let records = Records::new(engine, segments, cipher, Damage::new(&path));
        let (mut journal, high_water) = replay_past_damage(&records, dir, &layout.journal, &path)?;
        if let Some(cause) = records.engine.unchecked() {
            records.damage.report_table(&cause);
        }
        let of_layout = version_of_layout(&records, &path)?;
        let marked = Marked::open(dir, in_file, of_layout).map_err(refused(dir))?;
        journal.set_segment_bytes(segment);
        let (garbage, shards) = (Arc::default(), Arc::default());
        let writer = Writer::start(
            &records,
            Arc::clone(&space),
            Arc::clone(&stats),
            high_water,
            journal,
            Arc::clone(&garbage),
        )
        .map_err(refused(dir))?;
        let collector = Collector::start(
            records.clone(),
            Arc::clone(&space),
            garbage,
            writer.relocator(),
            Arc::clone(&stats),
            Arc::clone(&shards),
            Arc::clone(&pacing),
        )
        .map_err(refused(dir))?;
        let shared = Arc::new(Shared {
            writer,
            collector,
            records,
            space,
            stats,
            pacing,
            claims: Claims::default(),
            machines: super::Machines::default(),
            shards,
            dir: dir.to_owned(),
            scratch: layout.scratch,
            marked,
            inline: super::InlineAllowance::new(),
            snapshot_worker: super::SnapshotWorker::default(),
            hashing: Arc::default(),
            capturing: tokio::sync::Mutex::default(),
        });
        Ok(Self { shared })
    }
}

/// Decides whether this release and these keys may use a locked directory; a refusal has written nothing. Returns
/// what its version file says, and its cipher.
fn accept(
    dir: &Path,
    database: &Path,
    keys: Option<&Keyring>,
) -> Result<(Option<ClusterVersion>, Cipher), OpenError> {
    let in_file = version_file::read(dir)?;
    if in_file.is_none() {
        format::check_layout(database)?;
    }
    let has_data = database.is_dir() && database.read_dir().map_err(refused(dir))?.next().is_some();
    Ok((in_file, Cipher::open(dir, has_data, keys)?))
}

/// The database, while the journal is replayed into it.
struct Replaying<'a> {
    engine: &'a Engine,
    path: &'a Path,
}

impl Replaying<'_> {
    fn failed(&self, source: EngineError) -> OpenError {
        OpenError::Engine {
            path: self.path.to_path_buf(),
            source,
        }
    }
}

impl Database for Replaying<'_> {
    type Error = OpenError;

    fn apply(&mut self, group: Group, ops: &[Op], places: &[Place]) -> Result<(), OpenError> {
        let applied = self.engine.apply(group, ops.iter(), places);
        applied.map_err(|source| self.failed(source))
    }

    fn flush(&mut self) -> Result<(), OpenError> {
        self.engine.flush().map_err(|source| self.failed(source))
    }
}

/// As [`replay`], also if a compaction meets a damaged table meanwhile, after which RocksDB takes no more writes.
fn replay_past_damage(
    records: &Records,
    dir: &Path,
    journal: &Path,
    database: &Path,
) -> Result<(Journal, HighWater), OpenError> {
    match replay(records, dir, journal, database) {
        Err(OpenError::Engine { source, .. }) if source.damaged_table().is_some() => {
            records.damage.report_table(&source);
            let reopened = records.engine.reopen(|_, _| Ok(()));
            reopened.map_err(|source| OpenError::of_engine(database, source))?;
            replay(records, dir, journal, database)
        }
        replayed => replayed,
    }
}

/// Brings the database up to date, and checks that all that was acknowledged is there.
fn replay(
    records: &Records,
    dir: &Path,
    journal: &Path,
    database: &Path,
) -> Result<(Journal, HighWater), OpenError> {
    let is_new = version_of_layout(records, database)?.is_none();
    let (high_water, acknowledged) = HighWater::open(dir).map_err(|error| OpenError::Io {
        path: high_water::path(dir),
        source: io::Error::other(error),
    })?;
    let flushed = meta_record::read_group(records)?;
    let acknowledged = acknowledged.unwrap_or_default();
    let mut replaying = Replaying {
        engine: &records.engine,
        path: database,
    };
    let directory = journal;
    let mut journal = Journal::open(directory, flushed, acknowledged, &mut replaying)?;
    if is_new && meta_record::read(records, meta_record::FORMAT)?.is_none() {
        let note = [format::put_layout(format::LAYOUT)];
        let noted = journal.append(note.iter());
        let group = noted
            .and_then(|group| journal.sync().map(|()| group))
            .map_err(refused(directory))?;
        replaying.apply(group, &note, &[])?;
        // A version that knows no journal is to find it too.
        replaying.flush()?;
    }
    Ok((journal, high_water))
}

impl From<JournalError> for OpenError {
    fn from(error: JournalError) -> Self {
        match error {
            JournalError::Io { path, source } => Self::Io { path, source },
            JournalError::Lost {
                path,
                acknowledged,
                found,
            } => Self::LostWrites {
                path,
                acknowledged,
                found,
            },
            JournalError::Damaged { ref path, .. }
            | JournalError::Missing { ref path, .. }
            | JournalError::Gone { ref path, .. } => Self::Damaged {
                path: path.clone(),
                source: Box::new(error),
            },
        }
    }
}

/// Checks the layout of the database, and returns the cluster version that it implies; none if it has no layout yet.
fn version_of_layout(records: &Records, path: &Path) -> Result<Option<ClusterVersion>, OpenError> {
    let record = meta_record::read(records, meta_record::FORMAT)?;
    record
        .map(|record| format::version_of_layout(&record, path))
        .transpose()
}
