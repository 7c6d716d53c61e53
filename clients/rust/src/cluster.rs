//! A cluster as a client reaches it: where its nodes are, and the channels to them.
//!
//! Invariant: all clones of a client share one, so what one learns of a node the others know.

use std::sync::Arc;

use crate::{
    address::Address,
    channels::Channels,
    placement::{Placement, follow::Follower},
};

/// See the module.
pub(crate) struct Cluster {
    pub(crate) channels: Arc<Channels>,
    pub(crate) follower: Follower,
}

impl Cluster {
    pub(crate) fn channels(&self) -> &Channels {
        &self.channels
    }

    pub(crate) fn placement(&self) -> Arc<Placement> {
        self.follower.current()
    }

    /// A node's stream was lost, so its view of the cluster may be stale.
    pub(crate) fn suspect(&self, address: &Address) {
        self.follower.suspect(address);
    }
}
