//! The cache's memory as the rules say it, without any index: slow, and plain.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::{
    LogIndex, Millis, ShardTime,
    body::BodyRef,
    cache::{
        content::{KeptAnswer, MAX_ANSWERS},
        id::{AgentId, CacheKey, Kind, NamespaceId, Version},
        operation::Ttl,
        store::{
            CacheCommand, CacheRefusal, CacheReply, Definition, REPEAT_LIFE,
            command::{MAX_FORGOTTEN, RowWrite, ValueWrite},
            transact::Transaction,
        },
    },
};

/// A key that was ever written, and is not forgotten.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    pub(crate) version: Version,
    pub(crate) body: Option<BodyRef>,
    /// Of the last value that it had.
    pub(crate) kind: Kind,
    pub(crate) expires: Option<ShardTime>,
    pub(crate) answers: Vec<KeptAnswer>,
    pub(crate) is_incomplete: bool,
    until: Option<ShardTime>,
}

#[derive(Default)]
pub(crate) struct Naive {
    pub(crate) now: ShardTime,
    pub(crate) index: u64,
    pub(crate) bodies: u32,
    pub(crate) namespaces: BTreeMap<NamespaceId, (u64, Definition)>,
    gone: BTreeSet<NamespaceId>,
    pub(crate) rows: BTreeMap<CacheKey, Row>,
    pub(crate) agents: BTreeSet<AgentId>,
    pub(crate) floor: Version,
}

impl Naive {
    pub(crate) fn apply(&mut self, command: &CacheCommand) -> Result<CacheReply, CacheRefusal> {
        let refusal = match command {
            CacheCommand::Set {
                namespace,
                revision,
                definition,
            } => {
                let namespace = *namespace;
                if self.gone.contains(&namespace) {
                    Some(CacheRefusal::NamespaceGone { namespace })
                } else {
                    let known = self.namespaces.entry(namespace);
                    let known = known.or_insert_with(|| (*revision, definition.clone()));
                    if known.0 < *revision {
                        *known = (*revision, definition.clone());
                    }
                    None
                }
            }
            CacheCommand::Remove { namespace } => {
                self.namespaces.remove(namespace);
                self.gone.insert(*namespace);
                None
            }
            CacheCommand::Write { key, write } => self.write(key, write).err(),
            CacheCommand::Commit(commit) => self.transact(&commit.transaction).err(),
            CacheCommand::Transact(transaction) => self.transact(transaction).err(),
            CacheCommand::Expire { key, version, then } => {
                let now = self.now;
                if let Some(row) = self.rows.get_mut(key)
                    && (row.version == *version || row.expires.is_some_and(|at| at <= now))
                    && row.body.is_some()
                    && *then > row.version
                {
                    (row.version, row.body, row.expires) = (*then, None, None);
                    self.drop_empty();
                }
                None
            }
            CacheCommand::Admit { agent } => {
                self.agents.insert(*agent);
                None
            }
            CacheCommand::Dismiss { agent } => {
                self.agents.remove(agent);
                None
            }
            CacheCommand::Forget => return Ok(self.forget()),
            // No history deletes enough keys: see `tombstones.rs`.
            CacheCommand::ForgetDeletions => {
                let (count, more) = (0, false);
                return Ok(CacheReply::Forgotten { count, more });
            }
            // No history has them: see `tombstones.rs`.
            CacheCommand::ArchiveAnswers { .. }
            | CacheCommand::BeginFlush { .. }
            | CacheCommand::EndFlush { .. }
            | CacheCommand::ExpireTraced { .. }
            | CacheCommand::ForgetTraced => None,
            // It is compared with the writes of a line: see `calls.rs`.
            CacheCommand::CommitAnswers { .. } => None,
            // Their namespaces have a Redis behind them: see `redis.rs`.
            CacheCommand::Load { .. }
            | CacheCommand::Lapse { .. }
            | CacheCommand::Saved { .. }
            | CacheCommand::Release { .. } => None,
        };
        refusal.map_or(Ok(CacheReply::Done), Err)
    }

    fn check(&self, namespace: NamespaceId) -> Result<(), CacheRefusal> {
        if self.gone.contains(&namespace) {
            return Err(CacheRefusal::NamespaceGone { namespace });
        }
        if !self.namespaces.contains_key(&namespace) {
            return Err(CacheRefusal::NoNamespace { namespace });
        }
        Ok(())
    }

    /// Tries it on a copy of the rows, and keeps that only if every key was as expected.
    fn transact(&mut self, transaction: &Transaction) -> Result<(), CacheRefusal> {
        let (mut rows, mut ordinal) = (self.rows.clone(), self.bodies);
        for (key, step) in &transaction.0 {
            self.check(key.namespace())?;
            let mut row = rows.get(key).cloned().unwrap_or_default();
            let is_expected = match step.expected {
                Some(version) => row.body.is_some() && row.version == version,
                None => row.body.is_none(),
            };
            if !is_expected || step.write.is_some_and(|it| it.version <= row.version) {
                let version = row.version;
                return Err(CacheRefusal::Outdated { version });
            }
            let Some(write) = step.write else { continue };
            match write.value {
                ValueWrite::Keep => {}
                ValueWrite::Put(body) => {
                    row.kind = write.kind;
                    row.body = Some(BodyRef {
                        index: LogIndex(self.index),
                        ordinal,
                        length: body.length,
                    });
                    ordinal += 1;
                }
                ValueWrite::Remove => row.body = None,
            }
            (row.version, row.expires) = (write.version, write.expires);
            if row.body.is_none() {
                (row.expires, row.until) = (None, Some(self.now.plus(REPEAT_LIFE)));
            }
            rows.insert(key.clone(), row);
        }
        self.rows = rows;
        Ok(())
    }

    fn write(&mut self, key: &CacheKey, write: &RowWrite) -> Result<(), CacheRefusal> {
        let namespace = key.namespace();
        self.check(namespace)?;
        let before = self.rows.get(key).cloned();
        let is_on_it = match &before {
            Some(row) if row.version == write.version => return Ok(()),
            Some(row) => row.version == write.base,
            None => write.base <= self.floor,
        };
        let mut row = before.unwrap_or(Row {
            version: self.floor,
            ..Row::default()
        });
        if !is_on_it || write.version <= write.base {
            let version = row.version;
            return Err(CacheRefusal::Outdated { version });
        }
        let had_value = row.body.is_some();
        row.version = write.version;
        match write.value {
            ValueWrite::Keep => {}
            ValueWrite::Put(body) => {
                row.kind = Kind::Bytes;
                row.body = Some(BodyRef {
                    index: LogIndex(self.index),
                    ordinal: self.bodies,
                    length: body.length,
                });
            }
            ValueWrite::Remove => row.body = None,
        }
        match write.ttl {
            Ttl::Unchanged if had_value => {}
            Ttl::Unchanged | Ttl::Usual => {
                let usual = self
                    .namespaces
                    .get(&namespace)
                    .map(|known| known.1.default_ttl);
                row.expires = usual.flatten().map(|span| self.now.plus(span));
            }
            Ttl::IfNew(_) => unreachable!("no write has it"),
            Ttl::Never => row.expires = None,
            Ttl::Until(end) => row.expires = Some(end),
            Ttl::After(Millis(span)) => row.expires = Some(ShardTime(self.now.0 + span)),
        }
        if row.body.is_none() {
            row.expires = None;
        }
        if !write.answers.is_empty() {
            row.answers.extend(write.answers.kept());
            row.is_incomplete |= write.answers.is_incomplete() || row.answers.len() > MAX_ANSWERS;
            while row.answers.len() > MAX_ANSWERS {
                row.answers.remove(0);
            }
            row.until = Some(self.now.plus(REPEAT_LIFE));
        }
        self.rows.insert(key.clone(), row);
        self.drop_empty();
        Ok(())
    }

    fn drop_empty(&mut self) {
        let floor = &mut self.floor;
        self.rows.retain(|_, row| {
            let stays = row.body.is_some() || row.until.is_some();
            if !stays {
                *floor = row.version.max(*floor);
            }
            stays
        });
    }

    /// When something is to be forgotten.
    pub(crate) fn next_due(&self) -> Option<ShardTime> {
        let rows = self.rows.iter();
        let due = rows.filter_map(|(key, row)| {
            let is_gone = self.gone.contains(&key.namespace());
            if is_gone {
                Some(ShardTime(0))
            } else {
                row.until
            }
        });
        due.min()
    }

    /// Histories are far shorter than what one command forgets.
    fn forget(&mut self) -> CacheReply {
        let (now, mut count) = (self.now, 0);
        let gone = &self.gone;
        self.rows.retain(|key, _| {
            let is_gone = gone.contains(&key.namespace());
            count += u32::from(is_gone);
            !is_gone
        });
        for row in self.rows.values_mut() {
            if row.until.is_some_and(|until| until <= now) {
                count += 1;
                (row.until, row.is_incomplete) = (None, false);
                row.answers.clear();
            }
        }
        self.drop_empty();
        assert!(count < MAX_FORGOTTEN as u32, "a history that is too long");
        CacheReply::Forgotten { count, more: false }
    }
}
