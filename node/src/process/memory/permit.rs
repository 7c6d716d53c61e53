//! Counts what the node keeps for clients for as long as they stay, such as connections and subscriptions.
//!
//! Each kind has a share of the limit to itself. Beyond that it counts against the state's budget, and grows only while it
//! is smaller than what is left of that. So it takes at most half, which leaves room for what clients need at their peaks.
//! All shares together would not fit beside a full state, so they shrink while the fuse is blown.
//!
//! Invariant: what fits into an [`Allowance`] is never refused.

use std::sync::Arc;

use super::{Account, Buffers, BuffersFull, Memory, Reservation, Thresholds};

/// Most permits of an [`Allowance`] while the fuse is blown.
const FUSED_PERMITS: usize = 16;

/// What a permit is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermitKind {
    /// Each port has its own kind, so that a flood of one leaves the others open.
    GrpcConnections,
    /// Likewise.
    RedisConnections,
    /// Likewise.
    SqsConnections,
    /// gRPC calls with one answer, the streams of sessions, and their requests.
    Calls,
    /// Other gRPC streams.
    Streams,
    /// What gRPC clients have sent, and no handler has read.
    UnreadRequests,
    /// Consumers of queues.
    Consumers,
    /// Calls that wait for messages.
    Receives,
    /// Of the Redis port.
    Subscriptions,
    /// What Redis clients may have cached.
    TrackedKeys,
    /// The broker's events that a peer lacks.
    BrokerBacklog,
    /// The sources of scripts.
    Scripts,
    /// Which scripts each connection has used.
    SeenScripts,
    /// Blocked Redis clients with few keys.
    SmallWaiters,
    /// The others.
    LargeWaiters,
    /// The subscriptions, consumers and watches that other nodes have admitted.
    PeersClients,
}

/// Each kind in its order, with its name and its share: in percent of the limit, but at least so many MiB.
const KINDS: [(PermitKind, &str, u64, u64); PermitKind::COUNT] = [
    (PermitKind::GrpcConnections, "grpc_connections", 2, 0),
    (PermitKind::RedisConnections, "redis_connections", 2, 0),
    (PermitKind::SqsConnections, "sqs_connections", 2, 0),
    (PermitKind::Calls, "calls", 3, 32),
    (PermitKind::Streams, "streams", 3, 16),
    // At least one connection's window.
    (PermitKind::UnreadRequests, "unread_requests", 3, 16),
    // A full node needs these two to drain its queues.
    (PermitKind::Consumers, "consumers", 10, 0),
    (PermitKind::Receives, "receives", 5, 0),
    (PermitKind::Subscriptions, "subscriptions", 3, 0),
    (PermitKind::TrackedKeys, "tracked_keys", 3, 0),
    (PermitKind::BrokerBacklog, "broker_backlog", 3, 0),
    (PermitKind::Scripts, "scripts", 1, 2),
    (PermitKind::SeenScripts, "seen_scripts", 1, 0),
    (PermitKind::SmallWaiters, "small_waiters", 2, 0),
    (PermitKind::LargeWaiters, "large_waiters", 2, 0),
    (PermitKind::PeersClients, "peers_clients", 5, 0),
];

impl PermitKind {
    pub(super) const COUNT: usize = Self::PeersClients as usize + 1;

    /// The part of so many bytes that is beyond its share.
    #[expect(clippy::indexing_slicing, reason = "each kind has a row")]
    fn excess(self, bytes: usize, thresholds: &Thresholds) -> u64 {
        let (_, _, percent, least_mib) = KINDS[self as usize];
        (bytes as u64).saturating_sub(thresholds.share(percent).max(least_mib << 20))
    }
}

impl Memory {
    /// The name of each kind, and the bytes of its permits.
    pub fn permits(&self) -> impl Iterator<Item = (&'static str, usize)> {
        let held = |kind| self.budget.used(Account::Clients(kind));
        KINDS.iter().map(move |row| (row.1, held(row.0)))
    }

    /// What all kinds hold beyond their shares.
    pub(super) fn excess_of_permits(&self) -> u64 {
        let thresholds = self.thresholds();
        let rows = KINDS.iter().zip(self.permits());
        rows.map(|(row, (_, held))| row.0.excess(held, &thresholds))
            .sum()
    }

    /// True if the permits of a kind may have so many bytes together.
    #[must_use]
    pub fn admits_permits(&self, kind: PermitKind, bytes: usize) -> bool {
        let thresholds = self.thresholds();
        // However little is left, an administrator must be able to connect.
        let most = self.left_after_fuse();
        let most = most.map(|left| (left / 4).max(thresholds.share(1)));
        let excess = kind.excess(bytes, &thresholds);
        most.is_none_or(|most| bytes as u64 <= most)
            && (excess == 0 || excess < self.headroom().hard)
    }
}

/// A few permits that one connection or stream may always have, however many others have.
#[derive(Debug)]
pub struct Allowance {
    /// Each of its permits holds a clone.
    holders: Arc<()>,
    permits: usize,
    max_bytes: usize,
}

impl Allowance {
    /// For so many permits, of up to so many bytes each.
    #[must_use]
    pub fn new(permits: usize, max_bytes: usize) -> Self {
        Self {
            holders: Arc::default(),
            permits,
            max_bytes,
        }
    }

    fn covers(&self, bytes: usize, memory: &Memory) -> bool {
        // The original stands for the new permit.
        let count = Arc::strong_count(&self.holders);
        let is_within_fuse = count <= FUSED_PERMITS || !memory.is_fuse_blown();
        bytes <= self.max_bytes && count <= self.permits && is_within_fuse
    }
}

/// Bytes that a client may make the node hold, until this is dropped.
#[derive(Debug)]
pub struct Permit {
    reservation: Reservation,
    kind: PermitKind,
    allowance: Option<Arc<()>>,
}

impl Buffers {
    /// A permit for so many bytes.
    ///
    /// # Errors
    /// As [`Permit::resize`].
    pub fn permit(&self, kind: PermitKind, bytes: usize) -> Result<Permit, BuffersFull> {
        let mut permit = self.permit_anyway(kind, 0);
        permit.resize(bytes).map(|()| permit)
    }

    /// The same, out of the first of these allowances that covers it.
    ///
    /// # Errors
    /// If none does, as [`Permit::resize`].
    pub fn permit_within(
        &self,
        allowances: &[&Allowance],
        kind: PermitKind,
        bytes: usize,
    ) -> Result<Permit, BuffersFull> {
        let Some(allowance) = allowances.iter().find(|it| it.covers(bytes, &self.0)) else {
            return self.permit(kind, bytes);
        };
        let mut permit = self.permit_anyway(kind, bytes);
        permit.allowance = Some(Arc::clone(&allowance.holders));
        Ok(permit)
    }

    /// See [`Permit::resize_anyway`].
    #[must_use]
    pub fn permit_anyway(&self, kind: PermitKind, bytes: usize) -> Permit {
        Permit {
            reservation: Reservation::new(self.clone(), Account::Clients(kind), bytes),
            kind,
            allowance: None,
        }
    }
}

impl Permit {
    /// Its size.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.reservation.bytes
    }

    /// Changes the size. To be called before the memory is allocated.
    ///
    /// # Errors
    /// If it would grow although its kind has its own share, and is too large for what the state leaves; or if the fuse
    /// is blown, and its kind is too large for the memory that is left.
    pub fn resize(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        if bytes > self.bytes() && !self.may_have(bytes) {
            return Err(BuffersFull);
        }
        self.resize_anyway(bytes);
        Ok(())
    }

    /// Changes the size whether or not there is room: for what cannot be refused, and is bounded in another way.
    pub fn resize_anyway(&mut self, bytes: usize) {
        self.reservation.set(bytes);
    }

    /// True if its kind holds more than it may.
    #[must_use]
    pub fn is_overdrawn(&self) -> bool {
        !self.may_have(self.bytes())
    }

    /// True if its kind would have room for it at this size.
    #[must_use]
    pub fn may_have(&self, bytes: usize) -> bool {
        let memory = &self.reservation.buffers.0;
        let others = memory.budget.used(self.reservation.account) - self.bytes();
        memory.admits_permits(self.kind, others.saturating_add(bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;

    const BYTES: usize = 32 << 10;

    #[test]
    fn every_kind_gets_its_share_of_a_full_node_beside_all_others() {
        let (memory, mut permits) = (Memory::using(82), Vec::new());
        for (nth, (kind, name, percent, least_mib)) in KINDS.into_iter().enumerate() {
            assert_eq!(kind as usize, nth);
            permits.extend(from_fn(|| memory.buffers().permit(kind, BYTES).ok()));
            let held = memory.permits().nth(nth);
            assert_eq!(held, Some((name, (percent.max(least_mib) as usize) << 20)));
        }
        drop(permits);
        assert!(memory.permits().all(|(_, bytes)| bytes == 0));
    }

    #[test]
    fn a_full_node_refuses_calls_only_to_connections_that_have_many() {
        let admitted = |percent| {
            let buffers = Memory::using(percent).buffers();
            let open = |connection: &Allowance, bytes| -> Vec<Permit> {
                let call = || buffers.permit_within(&[connection], PermitKind::Calls, bytes);
                from_fn(|| call().ok()).take(1_200).collect()
            };
            let [greedy, modest] = [(); 2].map(|()| Allowance::new(256, BYTES));
            let flood = open(&greedy, BYTES);
            let large = open(&modest, BYTES + 1).len();
            let counts = (flood.len(), open(&modest, BYTES).len(), large);
            drop(flood);
            assert_eq!(open(&greedy, BYTES).len(), counts.0, "ended calls are free");
            counts
        };
        let (flood, modest, large) = admitted(25);
        assert!(flood == 1_200 && modest > 256 && large > 0);
        assert_eq!(admitted(82), (1_024, 256, 0));
        assert_eq!(admitted(91), (72, FUSED_PERMITS, 0));
    }

    #[test]
    fn one_kind_leaves_an_empty_node_half_of_its_budget() {
        let memory = Memory::using(25);
        let one = || memory.buffers().permit(PermitKind::Consumers, BYTES).ok();
        let _flood: Vec<_> = from_fn(one).collect();
        let half = memory.thresholds().hard_limit / 2;
        assert!(memory.counted().abs_diff(half) <= BYTES as u64);
    }

    #[test]
    fn floods_of_all_kinds_at_once_stay_below_the_limit() {
        let (memory, mut permits) = (Memory::using(82), Vec::new());
        let base = memory.resident();
        loop {
            let before = permits.len();
            let one_each = KINDS.map(|row| memory.buffers().permit(row.0, BYTES).ok());
            permits.extend(one_each.into_iter().flatten());
            memory.learn_resident(base + (permits.len() * BYTES) as u64, true);
            if permits.len() == before {
                break;
            }
        }
        assert!(memory.is_fuse_blown() && memory.resident() < memory.limit());
    }
}
