//! How the listeners, which open before the node is in a cluster, reach the running node.
//!
//! Invariant: until the node serves, every call is refused with what the node waits for.

use std::sync::{Arc, OnceLock};

use lockstep_proto::cluster::v1::NodeLifecycle;

use crate::{
    cluster::{formation::Lobby, router::Router, status},
    error::fault::Fault,
};

/// The way in. Cheap to clone.
#[derive(Clone)]
pub struct EntryPoint {
    lobby: Arc<Lobby>,
    router: Arc<OnceLock<Arc<Router>>>,
}

impl EntryPoint {
    /// Closed until [`EntryPoint::open`].
    #[must_use]
    pub fn new(lobby: Arc<Lobby>) -> Self {
        Self {
            lobby,
            router: Arc::default(),
        }
    }

    /// There is a cluster now.
    pub fn open(&self, router: Arc<Router>) {
        // A second call would be a mistake in start-up; the first wins.
        let _ = self.router.set(router);
    }

    /// The router.
    ///
    /// # Errors
    /// If there is none yet, with what the node waits for.
    pub fn router(&self) -> Result<Arc<Router>, Fault> {
        self.router.get().cloned().ok_or_else(|| {
            Fault::unavailable(
                "NOT_IN_CLUSTER",
                format!(
                    "this node is not part of a cluster yet: it waits for {}",
                    self.lobby.waiting_for()
                ),
            )
        })
    }

    /// What this node says of itself.
    #[must_use]
    pub fn own_status(&self) -> status::Own {
        status::Own {
            ready: self.ready(),
            security: self.lobby.security(),
        }
    }

    /// Checks that every node encrypts its disk. That then stays so: such nodes let no other kind join.
    ///
    /// # Errors
    /// If one does not, or does not answer.
    pub async fn demand_encryption(&self) -> Result<(), Fault> {
        let nodes = status::cluster(&*self.router()?, self.own_status())
            .await
            .nodes;
        for node in nodes
            .iter()
            .filter(|node| node.lifecycle() != NodeLifecycle::Lost)
        {
            let name = &node.name;
            let silent = || {
                Fault::unavailable(
                    "NODE_UNREACHABLE",
                    format!("{name} does not say whether it encrypts its disk: try again"),
                )
            };
            if node
                .security
                .as_ref()
                .ok_or_else(silent)?
                .encryption_key_id
                .is_empty()
            {
                return Err(Fault::invalid(
                    "settings.require_encryption",
                    format!("{name} does not encrypt its disk: see encryption_key_file"),
                ));
            }
        }
        Ok(())
    }

    /// Whether this node is ready to serve.
    ///
    /// # Errors
    /// With what is missing.
    pub fn ready(&self) -> Result<(), status::NotReady> {
        match self.router.get() {
            Some(router) => status::ready(router),
            None => Err(self
                .lobby
                .storage()
                .not_writing()
                .unwrap_or_else(|| format!("waiting for {}", self.lobby.waiting_for()))),
        }
    }
}
