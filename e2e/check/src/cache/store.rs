//! The replicated memory, and the values that are kept beside it.
//!
//! Invariant: what a key holds here is what a majority has committed.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
};

use lockstep_model::{
    LogIndex, ShardTime,
    cache::{
        CacheCommand, CacheRefusal, CacheStore,
        content::{Content, Write},
        home::Proposal,
        id::{AgentId, CacheKey, CacheValue, NamespaceId, Version},
        store::{
            Definition, Place,
            command::RowWrite,
            commit::Commit,
            receipt::{ProgramId, ProgramStatus, Receipt, SlotId},
        },
        view::{Finished, Found, Value},
    },
    codec::Encode as _,
};

/// All keys are in it.
pub const NAMESPACE: NamespaceId = NamespaceId(1);

/// See the module.
#[derive(Clone, Debug)]
pub struct Store {
    memory: CacheStore,
    values: BTreeMap<CacheKey, CacheValue>,
}

/// What a key came to: each write adds 1 to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Count {
    /// Its version.
    pub version: Version,
    /// Its value, as a number; 0 if it has none.
    pub number: i64,
}

impl Count {
    /// What a key holds.
    #[must_use]
    pub fn of(version: Version, value: Option<&CacheValue>) -> Self {
        let number = value.and_then(CacheValue::number).unwrap_or(0);
        Self { version, number }
    }
}

impl Store {
    /// Nothing but a namespace.
    #[must_use]
    pub fn new() -> Self {
        let mut store = Self {
            memory: CacheStore::new(),
            values: BTreeMap::new(),
        };
        let set = CacheCommand::Set {
            namespace: NAMESPACE,
            revision: 1,
            definition: Definition::default(),
        };
        // There is no other yet.
        let _ = store.execute(set);
        store
    }

    fn execute(&mut self, command: CacheCommand) -> Result<(), CacheRefusal> {
        let place = Place {
            index: LogIndex(1),
            ordinal: 0,
            at: ShardTime(0),
        };
        self.memory.execute(place, command).map(|_| ())
    }

    /// A proposal is committed.
    ///
    /// # Errors
    /// The memory refuses it.
    pub fn apply(&mut self, proposal: &Proposal) -> Result<(), CacheRefusal> {
        match proposal {
            Proposal::Write(key, write) => self.write(key, write.clone()),
            Proposal::Expire(key, version, then) => self.execute(CacheCommand::Expire {
                key: key.clone(),
                version: *version,
                then: *then,
            }),
            Proposal::Release(key, version) => self.execute(CacheCommand::Release {
                key: key.clone(),
                version: *version,
            }),
            Proposal::Admit(agent) => self.execute(CacheCommand::Admit { agent: *agent }),
            Proposal::Dismiss(agent) => self.execute(CacheCommand::Dismiss { agent: *agent }),
        }
    }

    fn write(&mut self, key: &CacheKey, write: Write) -> Result<(), CacheRefusal> {
        let (write, value) = RowWrite::split(write, |_| 0);
        let key = key.clone();
        self.execute(CacheCommand::Write {
            key: key.clone(),
            write,
        })?;
        if let Some(value) = value {
            self.values.insert(key, value);
        }
        Ok(())
    }

    /// A transaction is committed.
    ///
    /// # Errors
    /// A key does not hold what it expects.
    pub fn transact(&mut self, finished: Finished) -> Result<(), CacheRefusal> {
        self.commit(finished, BTreeMap::new())
    }

    /// The same, with the receipts of its programs.
    ///
    /// # Errors
    /// Also if a receipt is not newer than its slot's.
    pub fn commit(
        &mut self,
        finished: Finished,
        receipts: BTreeMap<SlotId, Receipt>,
    ) -> Result<(), CacheRefusal> {
        let commit = Commit {
            transaction: finished.transaction,
            collections: finished.collections,
            receipts,
        };
        self.execute(commit.into_command())?;
        for (key, found) in finished.written {
            if let Some(Value::Loaded(value)) = found.value {
                self.values.insert(key, value);
            }
        }
        Ok(())
    }

    /// Whether a program has run. The receipts that decide this are no part of the store's hash.
    #[must_use]
    pub fn program_status(&self, id: ProgramId) -> ProgramStatus {
        self.memory.program_status(id)
    }

    /// What a transaction finds in a key.
    #[must_use]
    pub fn found(&self, key: &CacheKey) -> Found {
        Found {
            value: self.content(key).value.map(Value::Loaded),
            ..self.memory.found(key)
        }
    }

    /// What a home sends with a grant.
    #[must_use]
    pub fn content(&self, key: &CacheKey) -> Content {
        let view = self.memory.get(key);
        Content {
            value: view.body.and_then(|_| self.values.get(key).cloned()),
            version: view.version,
            answers: view.answers,
        }
    }

    /// What a key came to.
    #[must_use]
    pub fn count(&self, key: &CacheKey) -> Count {
        let content = self.content(key);
        Count::of(content.version, content.value.as_ref())
    }

    /// Who may have leases.
    #[must_use]
    pub const fn agents(&self) -> &BTreeSet<AgentId> {
        self.memory.agents()
    }
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Hash for Store {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let mut bytes = Vec::new();
        self.memory.encode_into(&mut bytes);
        bytes.hash(state);
        self.values.hash(state);
    }
}
