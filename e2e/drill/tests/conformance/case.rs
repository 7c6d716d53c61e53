//! The client of a case, and what its steps have made.
//!
//! Invariant: a step borrows what it acts on, so cancelling the step drops nothing else.

use std::{collections::BTreeMap, sync::Arc, time::SystemTime};

use anyhow::Context;
use lockstep_client::{
    CacheVersion, Client, Consumer, Delivery, FencingToken, JobRun, Leadership, LockGuard,
    Observer, PermitGuard, Producer, Session, Watch,
};
use parking_lot::Mutex;

/// What a step has made.
pub(crate) enum Made {
    Session(Session),
    Lock(LockGuard),
    Permits(PermitGuard),
    Lead(Leadership),
    Run(JobRun),
    /// The name and token of a hold that is over.
    Released(String, FencingToken),
    Watch(Watch),
    Observer(Observer),
    Consumer(Consumer),
    Delivery(Box<Delivery>),
    Version(CacheVersion),
    Gone,
}

impl Made {
    /// What is or was held, and under which token.
    pub(crate) fn grant(&self) -> Option<(String, FencingToken)> {
        match self {
            Self::Lock(hold) => Some((hold.name().to_owned(), hold.token())),
            Self::Permits(hold) => Some((hold.name().to_owned(), hold.token())),
            Self::Lead(hold) => Some((hold.name().to_owned(), hold.token())),
            Self::Run(hold) => Some((hold.name().to_owned(), hold.token())),
            Self::Released(name, token) => Some((name.clone(), *token)),
            Self::Session(_)
            | Self::Watch(_)
            | Self::Observer(_)
            | Self::Consumer(_)
            | Self::Delivery(_)
            | Self::Version(_)
            | Self::Gone => None,
        }
    }
}

pub(crate) struct Case {
    pub(crate) client: Client,
    /// Names its queue and its namespace, and begins the names of its locks.
    pub(crate) scope: String,
    pub(crate) producer: Producer,
    /// The period of each run, which is still compared after the run is over.
    pub(crate) periods: Mutex<BTreeMap<String, SystemTime>>,
    made: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Made>>>>,
}

impl Case {
    pub(crate) fn new(client: Client, scope: String) -> Self {
        Self {
            producer: client.queues().producer(&scope),
            client,
            scope,
            made: Mutex::default(),
            periods: Mutex::default(),
        }
    }

    pub(crate) fn lock_name(&self, name: &str) -> String {
        format!("{}/{name}", self.scope)
    }

    pub(crate) fn keep(&self, label: &str, made: Made) {
        self.made
            .lock()
            .insert(label.to_owned(), Arc::new(made.into()));
    }

    pub(crate) fn find(&self, label: &str) -> anyhow::Result<tokio::sync::OwnedMutexGuard<Made>> {
        let found = self.made.lock().get(label).cloned();
        let found = found.with_context(|| format!("no step has made {label:?}"))?;
        found.try_lock_owned().context("a task still uses it")
    }
}
