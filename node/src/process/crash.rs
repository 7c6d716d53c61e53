//! Named points at which a test makes the process die as if by kill -9, parts of a node that it makes
//! panic, replicas that it makes diverge, and fixes that it reverts.
//!
//! Invariant: without `LOCKSTEP_CRASH_AT=<point>[:n]`, `LOCKSTEP_BREAK=<part>[:n]`, `LOCKSTEP_DIVERGE=<shard>[:n]` or
//! `LOCKSTEP_REVERT=<fix>` in the environment, reaching one costs one relaxed load and does nothing.

use std::{
    num::NonZeroU32,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use lockstep_model::ShardId;

/// A point in the life of data on its way to the disk, or of a replica on its way to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// Log records were written to the journal, unsynced.
    LogAppendBeforeSync,
    /// Log records are durable, and nobody has been told.
    LogAppendAfterSync,
    /// A vote is durable, and nobody has been told.
    VoteSaved,
    /// A chunk of a new snapshot was written.
    SnapshotBuildChunk,
    /// All chunks are written, the new snapshot is not the current one yet.
    SnapshotSwitch,
    /// The new snapshot is the current one; what it replaces is still there.
    SnapshotSwitched,
    /// Some of the entries are durable whose bodies a snapshot refers to that is on its way here.
    SnapshotInstallBodies,
    /// A chunk of a received snapshot was written.
    SnapshotInstallChunk,
    /// All chunks of a received snapshot are written, it is not the current one yet.
    SnapshotInstallSwitch,
    /// The received snapshot is the current one; what it replaces is still there.
    SnapshotInstallSwitched,
    /// The placement driver has planned steps and begun none.
    StepsPlanned,
    /// A learner is in the tables, and the shard's leader was not asked yet.
    LearnerAnnounced,
    /// The shard's leader has added a learner; the driver has not looked since.
    LearnerAdded,
    /// The same for a learner that became a voter.
    Promoted,
    /// The same for a learner that took a voter's place.
    Swapped,
    /// The same for a replica that was removed.
    ReplicaRemoved,
    /// The same for a lead that was handed over.
    LeadTransferred,
    /// What a shard's leader reports is in the tables.
    MembersRecorded,
    /// All members run this release, and the directory is unchanged.
    UpgradeAgreed,
    /// The storage is open, and the directory not marked yet.
    UpgradeOpened,
    /// The directory is marked, and no replica has started.
    UpgradeMarked,
    /// The meta shard has raised the cluster version, and this node has not stored that.
    UpgradeRaised,
    /// A migration has read the old data from its working copy.
    MigrationRead,
    /// The new storage is complete beside the old one.
    MigrationStaged,
    /// The old data is given up, and still in its place.
    MigrationCommitted,
    /// A part of the old data is deleted, and the new part is not in its place yet.
    MigrationMoving,
    /// All is in place; the migration's folder is still there.
    MigrationMoved,
    /// A follower is about to take a piece of its leader's migrated state, and not the last.
    MigrationPiece,
}

impl Point {
    const fn name(self) -> &'static str {
        match self {
            Self::LogAppendBeforeSync => "log-append-before-sync",
            Self::LogAppendAfterSync => "log-append-after-sync",
            Self::VoteSaved => "vote-saved",
            Self::SnapshotBuildChunk => "snapshot-build-chunk",
            Self::SnapshotSwitch => "snapshot-switch",
            Self::SnapshotSwitched => "snapshot-switched",
            Self::SnapshotInstallBodies => "snapshot-install-bodies",
            Self::SnapshotInstallChunk => "snapshot-install-chunk",
            Self::SnapshotInstallSwitch => "snapshot-install-switch",
            Self::SnapshotInstallSwitched => "snapshot-install-switched",
            Self::StepsPlanned => "steps-planned",
            Self::LearnerAnnounced => "learner-announced",
            Self::LearnerAdded => "learner-added",
            Self::Promoted => "promoted",
            Self::Swapped => "swapped",
            Self::ReplicaRemoved => "replica-removed",
            Self::LeadTransferred => "lead-transferred",
            Self::MembersRecorded => "members-recorded",
            Self::UpgradeAgreed => "upgrade-agreed",
            Self::UpgradeOpened => "upgrade-opened",
            Self::UpgradeMarked => "upgrade-marked",
            Self::UpgradeRaised => "upgrade-raised",
            Self::MigrationRead => "migration-read",
            Self::MigrationStaged => "migration-staged",
            Self::MigrationCommitted => "migration-committed",
            Self::MigrationMoving => "migration-moving",
            Self::MigrationMoved => "migration-moved",
            Self::MigrationPiece => "migration-piece",
        }
    }
}

struct Trigger {
    name: String,
    /// From which time on.
    nth: u64,
    passed: AtomicU64,
}

impl Trigger {
    fn of(variable: &str) -> Option<Self> {
        let text = std::env::var(variable).ok()?;
        let (name, count) = text.split_once(':').unwrap_or((&text, "1"));
        Some(Self {
            name: name.to_owned(),
            nth: count.parse().unwrap_or(1),
            passed: AtomicU64::new(0),
        })
    }

    fn is_due(&self, name: &str) -> bool {
        self.name == name && self.passed.fetch_add(1, Ordering::Relaxed) + 1 >= self.nth
    }
}

/// Dies here if a test asked for it.
pub fn point(point: Point) {
    static TRIGGER: OnceLock<Option<Trigger>> = OnceLock::new();
    let trigger = TRIGGER.get_or_init(|| Trigger::of("LOCKSTEP_CRASH_AT"));
    if trigger.as_ref().is_some_and(|it| it.is_due(point.name())) {
        tracing::error!(point = point.name(), "crash point reached");
        std::process::abort();
    }
}

/// Panics here if a test asked for it, and each time from then on. Each part calls it when it begins, or with each piece of work.
#[expect(clippy::panic, reason = "that is what a test asks for")]
pub fn part(name: &str) {
    static TRIGGER: OnceLock<Option<Trigger>> = OnceLock::new();
    let trigger = TRIGGER.get_or_init(|| Trigger::of("LOCKSTEP_BREAK"));
    if trigger.as_ref().is_some_and(|it| it.is_due(name)) {
        panic!("a test breaks {name}");
    }
}

/// True once, at the nth entry that a data shard's replica applies, if a test asked for it.
#[must_use]
pub fn diverges(shard: ShardId) -> bool {
    static TRIGGER: OnceLock<Option<Trigger>> = OnceLock::new();
    let trigger = TRIGGER.get_or_init(|| Trigger::of("LOCKSTEP_DIVERGE"));
    trigger.as_ref().is_some_and(|it| {
        it.name.parse() == Ok(shard.0) && it.passed.fetch_add(1, Ordering::Relaxed) + 1 == it.nth
    })
}

/// A fix that a test takes out, to show that the simulation finds the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fix {
    /// An answer to a heartbeat counts although the next heartbeat is due.
    LateHeartbeats,
    /// A request for a vote stays in flight for seconds, and an election gets the time that its voters need.
    SlowElections,
    /// The replicas of a directory that may be an older copy are held back.
    OlderCopies,
    /// A late copy of an administrative change does nothing.
    LateChanges,
    /// The late commands of a Redis client that has gone are dropped.
    AbandonedCommands,
    /// A waiter's node confirms its client before anything is taken for it.
    WaiterConfirmation,
}

/// True if a test asked for it. Never without debug assertions.
#[must_use]
pub fn reverts(fix: Fix) -> bool {
    static NAME: OnceLock<Option<String>> = OnceLock::new();
    let name = match fix {
        Fix::LateHeartbeats => "late-heartbeats",
        Fix::SlowElections => "slow-elections",
        Fix::OlderCopies => "older-copies",
        Fix::LateChanges => "late-changes",
        Fix::AbandonedCommands => "abandoned-commands",
        Fix::WaiterConfirmation => "waiter-confirmation",
    };
    let asked = || NAME.get_or_init(|| std::env::var("LOCKSTEP_REVERT").ok());
    cfg!(debug_assertions) && asked().as_deref() == Some(name)
}

/// The pause between two comparisons of replicas, if a test that cannot wait for minutes has set
/// `LOCKSTEP_COMPARE_EVERY_MS`.
#[must_use]
pub fn comparison_pause() -> Option<Duration> {
    millis_in("LOCKSTEP_COMPARE_EVERY_MS")
}

/// How long a cut link goes unnoticed, if a test that needs leaders to stay behind one has set `LOCKSTEP_NOTICE_CUTS_AFTER_MS`.
#[must_use]
pub fn cut_timeout() -> Option<Duration> {
    millis_in("LOCKSTEP_NOTICE_CUTS_AFTER_MS")
}

static KEY_WINDOW: OnceLock<Option<NonZeroU32>> = OnceLock::new();

/// The size of each queue's key window, if a test whose backlogs are short has set `LOCKSTEP_KEY_WINDOW`.
#[must_use]
pub fn key_window() -> Option<u32> {
    let asked = || std::env::var("LOCKSTEP_KEY_WINDOW").ok()?.parse().ok();
    KEY_WINDOW.get_or_init(asked).map(NonZeroU32::get)
}

/// Sets [`key_window`] for the nodes that this process is about to start.
pub fn set_key_window(size: u32) {
    KEY_WINDOW.get_or_init(|| NonZeroU32::new(size));
}

fn millis_in(variable: &str) -> Option<Duration> {
    let millis = std::env::var(variable).ok()?;
    millis.parse().ok().map(Duration::from_millis)
}
