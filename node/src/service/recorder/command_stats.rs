//! How often each Redis command was called in each database, and for how long.
//!
//! Invariant: counts are kept by database, so that each caller can be shown those of the databases that it may read.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
};

use parking_lot::Mutex;

/// Databases whose counts a node keeps. Each takes 32 bytes for each command, about 8 KiB.
const MAX_DATABASES: usize = 512;

/// The counts of one command.
#[derive(Debug, Default)]
pub struct Counts {
    /// Calls that were admitted.
    pub calls: AtomicU64,
    /// The time that they took.
    pub nanoseconds: AtomicU64,
    /// Calls that were refused before they ran.
    pub rejected: AtomicU64,
    /// Calls that were answered with an error.
    pub failed: AtomicU64,
}

/// The counts of one database, in the order of the table of commands.
pub type DatabaseStats = Arc<[Counts]>;

/// By namespace.
#[derive(Default)]
pub struct StatsByDatabase(Mutex<BTreeMap<String, DatabaseStats>>);

impl StatsByDatabase {
    /// For a connection to count in. A new database takes the place of one without connections, or else is not reported.
    #[must_use]
    pub fn open(&self, namespace: &str, commands: usize) -> DatabaseStats {
        let mut all = self.0.lock();
        if let Some(stats) = all.get(namespace) {
            return Arc::clone(stats);
        }
        if all.len() >= MAX_DATABASES {
            let mut unused = all.extract_if(.., |_, stats| Arc::strong_count(stats) == 1);
            unused.next();
        }
        let stats: DatabaseStats = (0..commands).map(|_| Counts::default()).collect();
        if all.len() < MAX_DATABASES {
            all.insert(namespace.to_owned(), Arc::clone(&stats));
        }
        stats
    }

    /// Of those of the namespaces that were used.
    #[must_use]
    pub fn of(&self, namespaces: &[String]) -> Vec<DatabaseStats> {
        let all = self.0.lock();
        let found = namespaces.iter().filter_map(|name| all.get(name));
        found.cloned().collect()
    }
}
