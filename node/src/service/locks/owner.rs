//! Whose a session is: that of the client who opened it.
//!
//! Invariant: where callers are known, using a session takes both its owner's identity and its secret. The owner stands
//! in the session's labels and never changes. The id is a hash of the secret, so no node stores the secret.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use lockstep_model::{SessionId, session::MAX_LABELS, tenant::OWNER_LABEL as OWNER};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

use super::look;
use crate::{
    auth::Access, cluster::router::Router, error::fault::Fault, service::recent_map::RecentMap,
};

/// Twice an id, so that guessing the secret is no easier than finding another with the same hash.
const SECRET_BYTES: usize = 16;

/// Most sessions whose owners a node remembers, some 100 bytes each; beyond, it forgets some and asks anew.
const MAX_REMEMBERED: usize = 100_000;
/// For how long it remembers at least the owner of a session that is not used. Most are used far more often.
const IDLE: Duration = Duration::from_secs(300);

/// The owners of the sessions that are used here.
#[derive(Clone)]
pub struct Owners(Arc<Mutex<RecentMap<SessionId, Owner>>>);

impl Default for Owners {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(RecentMap::new(MAX_REMEMBERED, IDLE))))
    }
}

/// None: it was opened while nobody asked who calls, and is everybody's.
type Owner = Option<Arc<str>>;

impl Owners {
    /// Lets the owner of a session use it. One that is over is left to whoever finds that out.
    ///
    /// # Errors
    /// For everybody else, or if its home does not answer.
    pub async fn check(
        &self,
        router: &Router,
        access: &Access,
        session: SessionId,
        secret: &[u8],
    ) -> Result<(), Fault> {
        let Some(owner) = self.other(router, access, session, secret).await? else {
            return Ok(());
        };
        access.record_foreign_session(false, &owner);
        Err(Fault::permission_denied(
            "the session is another client's, or session_secret is not what OpenSession gave",
        ))
    }

    /// Lets its owner end a session, and whoever may administer all locks.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub async fn check_end(
        &self,
        router: &Router,
        access: &Access,
        session: SessionId,
        secret: &[u8],
    ) -> Result<(), Fault> {
        if let Some(owner) = self.other(router, access, session, secret).await? {
            access.may_administer()?;
            access.record_foreign_session(true, &owner);
        }
        Ok(())
    }

    /// The owner of a session, unless the caller proves that the session is its own.
    async fn other(
        &self,
        router: &Router,
        access: &Access,
        session: SessionId,
        secret: &[u8],
    ) -> Result<Owner, Fault> {
        let Some(caller) = access.name() else {
            return Ok(None);
        };
        let owner = self.of(router, session).await?;
        Ok(owner.filter(|owner| owner != caller || id_of(secret) != session))
    }

    async fn of(&self, router: &Router, session: SessionId) -> Result<Owner, Fault> {
        let known = self.0.lock().get(&session);
        if let Some(owner) = known {
            return Ok(owner);
        }
        let Some(mut found) = look::at_home(router, session).await? else {
            return Ok(None);
        };
        let owner: Owner = found.labels.remove(OWNER).map(Into::into);
        self.0.lock().insert(session, owner.clone());
        Ok(owner)
    }
}

/// The id and the secret of a new session.
#[must_use]
pub fn generate() -> (SessionId, Vec<u8>) {
    let secret = rand::random::<[u8; SECRET_BYTES]>();
    (id_of(&secret), secret.to_vec())
}

fn id_of(secret: &[u8]) -> SessionId {
    let hash = digest(&SHA256, secret);
    let first = hash.as_ref().first_chunk().copied().unwrap_or_default();
    SessionId(u64::from_be_bytes(first).max(1))
}

/// Adds the owner to the labels of a new session.
///
/// # Errors
/// If the client has chosen that label, or left no room for it.
pub fn label(labels: &mut HashMap<String, String>, access: &Access) -> Result<(), Fault> {
    let count = labels.len();
    let Entry::Vacant(place) = labels.entry(OWNER.to_owned()) else {
        let words = format!("{OWNER} is for nodes to set: leave it out");
        return Err(Fault::invalid("labels", words));
    };
    let Some(name) = access.name() else {
        return Ok(());
    };
    if count >= MAX_LABELS {
        let words = format!(
            "has {count} entries; at most {} are allowed beside {OWNER}, which the node sets",
            MAX_LABELS - 1
        );
        return Err(Fault::invalid("labels", words));
    }
    place.insert(name.to_string());
    Ok(())
}
