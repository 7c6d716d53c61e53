//! The data directory of a stopped node.
//!
//! Invariant: it stays open, and so locked, from the first look until everything is done. Remains
//! of a replica that had moved away do not count as one.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use lockstep_envelope::Keyring;
use lockstep_model::ShardId;

use super::mark::Mark;
use crate::storage::{
    CorruptRecord, History, ReadError, Storage, Survey, SurveyError,
    identity::{Founding, Identity},
    migration::{self, Staged},
};

/// A directory and what is in it.
pub struct Directory {
    /// Where it is.
    pub path: PathBuf,
    /// Open.
    pub storage: Storage,
    /// Whose it is.
    pub identity: Identity,
    /// Whether it was recovered before.
    pub mark: Option<Mark>,
    /// Its replicas that can be read, as far as is known, if need be with the help of other directories.
    pub replicas: BTreeMap<ShardId, Survey>,
    /// Those that cannot, and why. They count as absent.
    pub damaged: BTreeMap<ShardId, String>,
    /// Those of them that can still give single entries to others.
    pub partial: BTreeMap<ShardId, Survey>,
    /// If it needs a migration: the migrated copy that `storage` has open, and so is dropped before.
    pub migrated: Option<Staged>,
}

impl Directory {
    /// Opens it, and surveys its contents.
    ///
    /// # Errors
    /// If a node is running on it, it belongs to no cluster, or the node's own records are damaged.
    pub async fn open(path: &Path, key_file: Option<&Path>) -> anyhow::Result<Self> {
        migration::finish(path)?;
        ensure!(
            path.join("db").is_dir(),
            "{} is not a node's data directory",
            path.display()
        );
        let keys = key_file.map(Keyring::read).transpose()?;
        let look = async |migrated| {
            let (path, keys) = (path.to_owned(), keys.clone());
            tokio::task::spawn_blocking(move || Self::look(path, keys.as_ref(), migrated)).await?
        };
        let found = match look(None).await {
            Err(error) if error.downcast_ref().is_some_and(migration::is_needed) => {
                async { look(Some(Staged::new(path, keys.clone()).await?)).await }.await
            }
            found => found,
        };
        found.with_context(|| format!("data directory {}", path.display()))
    }

    fn look(
        path: PathBuf,
        keys: Option<&Keyring>,
        migrated: Option<Staged>,
    ) -> anyhow::Result<Self> {
        let place = migrated.as_ref().map_or_else(|| path.clone(), Staged::path);
        let storage = Storage::open_with(&place, None, keys)?;
        let Some(identity) = Identity::load(&storage)? else {
            bail!("it belongs to no cluster: leave it out");
        };
        ensure!(
            identity.state == Founding::Active,
            "the founding of its cluster was never completed, so there is nothing to recover: empty the \
             directories"
        );
        let mark = Mark::load(&storage)?;
        let (mut replicas, mut damaged) = (BTreeMap::new(), BTreeMap::new());
        damaged.extend(migrated.iter().flat_map(|staged| staged.damaged.clone()));
        for shard in (0..=identity.plan.settings.shards).map(ShardId) {
            if !identity.holds(shard) {
                if storage.has_replica(shard) == Ok(true) {
                    damaged.insert(shard, moved_away(&identity));
                }
                continue;
            }
            match storage.survey(shard) {
                Ok(Some(found)) => {
                    replicas.insert(shard, found);
                }
                Ok(None) => {}
                Err(error) => {
                    damaged.insert(shard, problem(&error));
                }
            }
        }
        Ok(Self {
            path,
            storage,
            identity,
            mark,
            replicas,
            damaged,
            partial: BTreeMap::new(),
            migrated,
        })
    }

    /// Treats a replica as absent, because it cannot be read.
    pub fn set_damaged(&mut self, shard: ShardId, error: &SurveyError) {
        self.partial.extend(self.replicas.remove_entry(&shard));
        self.damaged.insert(shard, problem(error));
    }

    /// What is wrong with a replica, if anything is.
    #[must_use]
    pub fn problem_of(&self, shard: ShardId) -> Option<String> {
        let met = || self.replicas.get(&shard)?.damage.as_ref().map(describe);
        self.damaged.get(&shard).cloned().or_else(met)
    }

    /// The history of a replica, which the other directories complete.
    ///
    /// # Errors
    /// If there is no such replica.
    pub fn history(&self, shard: ShardId, all: &[Self]) -> anyhow::Result<History> {
        let survey = self.replicas.get(&shard);
        let survey = survey.context("a plan for other directories")?;
        // An interrupted recovery leaves directories of two clusters.
        let is_peer = |one: &&Self| {
            one.identity.cluster == self.identity.cluster && one.identity.node != self.identity.node
        };
        let others = all.iter().filter(is_peer).filter_map(|one| {
            let survey = one.replicas.get(&shard).or(one.partial.get(&shard))?;
            Some((&one.storage, survey))
        });
        let others: Vec<_> = others.collect();
        Ok(History::new(shard, &self.storage, survey, &others))
    }
}

fn moved_away(identity: &Identity) -> String {
    format!(
        "node {} has what is left of a replica that was moved away: others went on without it",
        identity.node
    )
}

/// The damage, without the advice for a running node.
pub(super) fn describe(corrupt: &CorruptRecord) -> String {
    format!("{}: {}", corrupt.record, corrupt.problem)
}

fn problem(error: &SurveyError) -> String {
    match error {
        SurveyError::Read(ReadError::Corrupt(corrupt)) => describe(corrupt),
        SurveyError::Read(ReadError::Engine(_)) | SurveyError::Open(_) | SurveyError::Absent(_) => {
            error.to_string()
        }
    }
}
