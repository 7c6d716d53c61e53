//! Measures the users of memory, and holds tenants against their quotas. `docs/internals/memory.md` has the design.
//!
//! Invariant: a tenant's use counts each shard once: by this node's replica, or else by what the shard's leader last said.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use lockstep_model::{ShardId, name::Name};
use parking_lot::Mutex;

use super::{Memory, MemoryUser, ShardSizes, Users, users::listed};

/// How much a tenant over its quota may still add by draining: scripts that take jobs, new TTLs, and dead letters.
const RESERVE_BYTES: u64 = 32 << 20;
/// The reserve begins at the use after so many measurements over the quota. By then every node has stopped the writers.
const SETTLING_MEASUREMENTS: u32 = 10;

/// Bytes by tenant.
pub type TenantBytes = BTreeMap<String, u64>;

/// A tenant's quota, and how much of it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUse {
    /// The tenant.
    pub tenant: Name,
    /// In bytes.
    pub quota: u64,
    /// In bytes, of all shards.
    pub used: u64,
    /// What its locks and sessions take on this node.
    locks: u64,
    /// For how many measurements in a row the quota was used up.
    exceeded_for: u32,
    reserve_end: u64,
}

impl QuotaUse {
    /// True if at least so many percent are used.
    #[must_use]
    pub const fn has_reached(&self, percent: u64) -> bool {
        self.used >= self.quota / 100 * percent
    }

    /// True if such a user must not grow. Workers need locks to drain, so only locks that fill the quota alone stop locks.
    #[must_use]
    pub const fn stops(&self, user: MemoryUser) -> bool {
        match user {
            MemoryUser::Locks => self.locks >= self.quota,
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => self.used >= self.quota,
        }
    }

    /// True if draining may add so many bytes.
    #[must_use]
    pub const fn has_reserve(&self, bytes: u64) -> bool {
        self.used.saturating_add(bytes) <= self.reserve_end
    }

    fn new(tenant: Name, quota: u64, used: u64, locks: u64, before: Option<&Self>) -> Self {
        let is_exceeded = used >= quota;
        let before = before.filter(|before| is_exceeded && before.quota == quota);
        let settled = before.filter(|before| before.exceeded_for >= SETTLING_MEASUREMENTS);
        let reserve_end = used.max(quota).saturating_add(RESERVE_BYTES);
        Self {
            tenant,
            quota,
            used,
            locks,
            exceeded_for: before.map_or(0, |before| before.exceeded_for.saturating_add(1)),
            reserve_end: settled.map_or(reserve_end, |before| before.reserve_end),
        }
    }
}

/// What a node knows of tenants beyond its own replicas.
#[derive(Debug, Default)]
pub(super) struct Tenants {
    has_quotas: AtomicBool,
    /// True if every caller may see every name.
    are_names_public: AtomicBool,
    learned: Mutex<Learned>,
}

/// The inputs of the next measurement that come from other shards.
#[derive(Debug, Default)]
struct Learned {
    quotas: BTreeMap<Name, u64>,
    /// Those that came since the last measurement, on a node without the meta shard.
    names: BTreeMap<MemoryUser, Name>,
    /// Of the shards that have no replica here.
    remote: BTreeMap<ShardId, TenantBytes>,
}

impl Memory {
    /// Measures the users of these replicas, and the use of each quota. `is_short`: a shard's voters lack memory.
    /// `name_of` is asked about new users.
    pub fn tally(
        &self,
        shards: &BTreeMap<ShardId, ShardSizes>,
        is_short: bool,
        name_of: impl Fn(MemoryUser) -> Option<Name>,
    ) {
        let fetched = std::mem::take(&mut self.tenants.learned.lock().names);
        let mut users = Users::new(shards.values(), |user| {
            let known = self.users().names.get(&user).cloned();
            known
                .or_else(|| fetched.get(&user).cloned())
                .or_else(|| name_of(user))
        });
        if is_short {
            users.count_growth(&self.users());
        }
        let Learned { quotas, remote, .. } = &mut *self.tenants.learned.lock();
        remote.retain(|shard, _| !shards.contains_key(shard));
        for (id, sizes) in shards {
            let bytes = bytes_with_quota(sizes, &users, quotas);
            users.by_shard.insert(*id, bytes);
            users.locks_by_shard.insert(*id, sizes.tenant_locks.clone());
        }
        for (tenant, quota) in quotas {
            let (name, all) = (
                tenant.as_str(),
                users.by_shard.values().chain(remote.values()),
            );
            let used = all
                .filter_map(|it| it.get(name).copied())
                .fold(0, u64::saturating_add);
            let locks = users.locks_of(name);
            let now = QuotaUse::new(
                tenant.clone(),
                *quota,
                used,
                locks,
                self.users().quotas.get(name),
            );
            users.quotas.insert(tenant.clone(), now);
        }
        *self.users.write() = users;
    }

    /// True if any tenant has a quota.
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        self.tenants.has_quotas.load(Ordering::Relaxed)
    }

    /// As [`Users::quota_of`]. It takes no lock while there are no quotas.
    #[must_use]
    pub fn quota_of(&self, user: MemoryUser, tenant: Option<&str>) -> Option<QuotaUse> {
        let users = self.has_quotas().then(|| self.users())?;
        users.quota_of(user, tenant).cloned()
    }

    /// Up to `most` queues and namespaces whose names this node lacks.
    #[must_use]
    pub fn unnamed_users(&self, most: usize) -> Vec<MemoryUser> {
        let learned = self.tenants.learned.lock();
        let users = self.users.read();
        let unnamed = users.all().filter(|user| {
            *user != MemoryUser::Locks
                && !users.names.contains_key(user)
                && !learned.names.contains_key(user)
        });
        unnamed.take(most).collect()
    }

    /// Takes in names for the next measurement.
    pub fn learn_names(&self, names: impl Iterator<Item = (MemoryUser, Name)>) {
        self.tenants.learned.lock().names.extend(names);
    }

    /// Takes in all quotas, in bytes.
    pub fn learn_quotas(&self, quotas: BTreeMap<Name, u64>) {
        let has_quotas = !quotas.is_empty();
        let mut learned = self.tenants.learned.lock();
        learned.quotas = quotas;
        if !has_quotas {
            learned.remote.clear();
            self.users.write().quotas.clear();
        }
        self.tenants.has_quotas.store(has_quotas, Ordering::Relaxed);
    }

    /// Takes in what another node has [measured](Users::by_shard).
    pub fn learn_tenant_bytes(&self, shard: ShardId, bytes: TenantBytes) {
        self.tenants.learned.lock().remote.insert(shard, bytes);
    }

    /// Lets refusals name the largest users, whoever's they are. Only for a node that does not authenticate callers.
    pub fn make_names_public(&self) {
        self.tenants.are_names_public.store(true, Ordering::Relaxed);
    }

    /// Sentences to append to the refusal of a user: who takes the memory. They name nothing that its caller may not see.
    #[must_use]
    pub fn explain(&self, user: MemoryUser, tenant: Option<&str>) -> String {
        let users = self.users.read();
        let mut words = listed("This request adds to", &users.name_own(user, tenant));
        if self.tenants.are_names_public.load(Ordering::Relaxed) {
            words.push_str(&listed("The largest users are", &users.largest));
        }
        words
    }
}

fn bytes_with_quota(
    sizes: &ShardSizes,
    users: &Users,
    quotas: &BTreeMap<Name, u64>,
) -> TenantBytes {
    let mut sums = TenantBytes::new();
    if quotas.is_empty() {
        return sums;
    }
    let data = sizes.memory.iter().filter(|(_, bytes)| *bytes > 0);
    let data = data.filter_map(|(user, bytes)| Some((users.tenant_of(*user, None)?, *bytes)));
    let locks = sizes.tenant_locks.iter();
    let locks = locks.map(|(tenant, bytes)| (tenant.as_str(), *bytes));
    for (tenant, bytes) in data.chain(locks) {
        if quotas.contains_key(tenant) {
            *sums.entry(tenant.to_owned()).or_default() += bytes;
        }
    }
    sums
}

#[cfg(test)]
mod tests;
