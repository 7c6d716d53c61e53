//! What the caches of the nodes do.
//!
//! Invariant: each node counts for itself, from its start.

use lockstep_proto::cache::v1::{self as wire, GetActivityRequest};
use tokio::{task::JoinSet, time::timeout};

use super::LineState;
use crate::{
    client::Client,
    config::ATTEMPTS_PER_TIMEOUT,
    error::{RequestError, ServerError},
};

/// What a node's cache has done since the node was started, and what it has now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheActivity {
    /// The node.
    pub node: String,
    /// Reads that needed no other node.
    pub hits: u64,
    /// Reads and writes for which it had to ask a key's home.
    pub misses: u64,
    /// Operations that may write.
    pub writes: u64,
    /// Writes that were sent to be committed, each of one or more operations.
    pub write_backs: u64,
    /// Keys that another node wanted.
    pub recalls: u64,
    /// Keys that made room for others.
    pub evictions: u64,
    /// Keys that the node has to itself while a write is under way.
    pub modified: u64,
    /// Keys that the node has to itself.
    pub exclusive: u64,
    /// Keys that others may have too.
    pub shared: u64,
    /// Copies that cannot be used at present.
    pub invalid: u64,
    /// Memory that all of them take.
    pub bytes: u64,
    /// Of this, the keys whose writes are not committed yet.
    pub dirty_bytes: u64,
}

impl Client {
    /// What the cache of each node does, by the nodes' names. Nodes that do not answer are left out.
    ///
    /// # Errors
    /// If no node answers.
    pub async fn cache_activity(&self) -> Result<Vec<CacheActivity>, RequestError> {
        let patience = self.request_timeout() / ATTEMPTS_PER_TIMEOUT;
        let mut asking = JoinSet::new();
        for address in self.placement().addresses() {
            let mut service = self.channels().caches(address);
            let address = address.clone();
            asking.spawn(async move {
                let asked = timeout(
                    patience,
                    service.get_activity(GetActivityRequest::default()),
                );
                match asked.await {
                    Ok(Ok(answer)) => Ok(CacheActivity::from(answer.into_inner())),
                    Ok(Err(status)) => {
                        Err(format!("{address}: {}", ServerError::from_status(&status)))
                    }
                    Err(_) => Err(format!("{address}: no answer")),
                }
            });
        }
        let mut found = Vec::new();
        let mut last = "no node is known".to_owned();
        while let Some(answer) = asking.join_next().await {
            match answer {
                Ok(Ok(activity)) => found.push(activity),
                Ok(Err(words)) => last = words,
                Err(error) => last = error.to_string(),
            }
        }
        if found.is_empty() {
            return Err(RequestError::Unreachable {
                after: patience,
                last,
            });
        }
        // A node may be known under several addresses.
        found.sort_by(|one, other| one.node.cmp(&other.node));
        found.dedup_by(|one, other| one.node == other.node);
        Ok(found)
    }
}

impl CacheActivity {
    /// What was done since an earlier look; what the node has is as it is now. A node that was started anew
    /// counts from there.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let since = |now: u64, before: u64| now.checked_sub(before).unwrap_or(now);
        Self {
            hits: since(self.hits, earlier.hits),
            misses: since(self.misses, earlier.misses),
            writes: since(self.writes, earlier.writes),
            write_backs: since(self.write_backs, earlier.write_backs),
            recalls: since(self.recalls, earlier.recalls),
            evictions: since(self.evictions, earlier.evictions),
            ..self.clone()
        }
    }
}

impl From<wire::GetActivityResponse> for CacheActivity {
    fn from(answer: wire::GetActivityResponse) -> Self {
        let keys = |state: LineState| {
            let lines = answer.lines.iter();
            let of_state = lines.filter(|line| LineState::from(line.state()) == state);
            of_state.map(|line| line.keys).sum()
        };
        Self {
            hits: answer.hits,
            misses: answer.misses,
            writes: answer.writes,
            write_backs: answer.write_backs,
            recalls: answer.recalls,
            evictions: answer.evictions,
            modified: keys(LineState::Modified),
            exclusive: keys(LineState::Exclusive),
            shared: keys(LineState::Shared),
            invalid: keys(LineState::Invalid),
            bytes: answer.bytes,
            dirty_bytes: answer.dirty_bytes,
            node: answer.node,
        }
    }
}
