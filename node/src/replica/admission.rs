//! Decides whether a leader takes on what makes its shard grow.
//!
//! Invariant: a refused command has not entered the log.

use lockstep_model::{
    CacheCommand, Command, LockCommand, Machine, QueueCommand, SessionCommand, SessionId,
    backup::{PartialCommand, Resource, RestoreCommand},
    name::Name,
    shard::Shard,
    tenant::{self, OWNER_LABEL},
};

use super::{
    Replica,
    capacity::{FreeCapacity, ShortResource},
};
use crate::{
    error::over_quota::OverQuota,
    net::request::RequestError,
    process::memory::{Memory, MemoryUser, QuotaUse},
};

/// A session with at most so many holds and waits in a shard is not what fills a node.
const FEW_LOCKS: usize = 16;
/// About the memory of a follow-up that waits in an outbox.
const FOLLOW_UP_BYTES: u64 = 512;

/// What a write adds to memory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// New data. Its user is judged by its size.
    Data(u64),
    /// What leads out of a shortage, such as a worker that takes a job and notes it elsewhere. Its user is judged only by
    /// what it has added since the shortage began, so it has half of what is left as a reserve.
    Drain(u64),
}

impl FreeCapacity {
    /// True if a user may grow in memory.
    #[must_use]
    pub fn has_memory_for(
        self,
        memory: &Memory,
        (user, tenant): (MemoryUser, Option<&str>),
        growth: Growth,
    ) -> bool {
        match growth {
            Growth::Data(bytes) => {
                let size = || memory.users().judged_memory(user, tenant);
                self.memory.admits(size, bytes)
            }
            Growth::Drain(0) => true,
            Growth::Drain(bytes) => self.memory.admits(|| memory.users().growth(user), bytes),
        }
    }

    /// True if a user may store more on the disk.
    #[must_use]
    pub fn has_disk_for(self, memory: &Memory, (user, tenant): (MemoryUser, Option<&str>)) -> bool {
        self.disk
            .admits(|| memory.users().judged_disk(user, tenant), 0)
    }

    /// Why a user may store no more data, if so.
    #[must_use]
    pub fn refuses_data(
        self,
        memory: &Memory,
        of: (MemoryUser, Option<&str>),
    ) -> Option<ShortResource> {
        if !self.has_disk_for(memory, of) {
            return Some(ShortResource::Disk);
        }
        (!self.has_memory_for(memory, of, Growth::Data(0))).then_some(ShortResource::Memory)
    }
}

impl Replica {
    /// Why a command that needs more room is not taken on; none if it is. `queue` is the one that it publishes to.
    pub(super) fn refuses(&self, command: &Command, queue: Option<&Name>) -> Option<RequestError> {
        let room = self.room();
        if room.shortage().is_none() && !self.memory.has_quotas() {
            return None;
        }
        let locks = |tenant: Option<&str>| self.refuses_locks(room, command, tenant);
        let lacks_disk = match command {
            Command::Session(SessionCommand::Open { labels, .. }) => {
                let owner = labels.get(OWNER_LABEL).map(String::as_str);
                return locks(owner.and_then(tenant::of_user));
            }
            Command::Lock(LockCommand::Acquire { locks: specs, .. }) => {
                let mut names = specs.iter().map(|spec| spec.name.as_str());
                return names.find_map(|name| locks(tenant::of_lock(name)));
            }
            Command::Session(_) | Command::Lock(_) => return locks(None),
            Command::Queue(command) => return self.refuses_messages(room, command, queue),
            // The meta shard has admitted these settings, and their namespace serves nothing until it has them.
            Command::Cache(CacheCommand::Set { .. }) => return None,
            Command::Restore(RestoreCommand::Partial(command)) => {
                return self.refuses_staged(room, command);
            }
            // It has the cluster to itself, and brings what may have filled nodes of the same size to their hard limit.
            Command::Restore(_) => room.disk.is_short(),
            // Values go through their home, which admits them itself. The meta shard's tables have bounds of their own.
            Command::Cache(_) | Command::Meta(_) | Command::Expire | Command::Clock(_) => {
                room.disk.is_used_up()
            }
        };
        if lacks_disk {
            return Some(RequestError::DiskLow);
        }
        room.is_exhausted.then(|| RequestError::MemoryLow {
            users: String::new(),
        })
    }

    fn refuses_locks(
        &self,
        room: FreeCapacity,
        command: &Command,
        tenant: Option<&str>,
    ) -> Option<RequestError> {
        let refusal = self.refuses_user(room, (MemoryUser::Locks, tenant), QuotaUse::stops)?;
        let locks_of = |session| self.peek(|shard| shard.locks_of_session(session));
        let goes_on = matches!(refusal, RequestError::MemoryLow { .. })
            && is_spared(command, room, &self.memory, locks_of);
        (!goes_on).then_some(refusal)
    }

    fn refuses_messages(
        &self,
        room: FreeCapacity,
        command: &QueueCommand,
        queue: Option<&Name>,
    ) -> Option<RequestError> {
        if let QueueCommand::AckWithFollowUps { partition, .. }
        | QueueCommand::ReceiveFollowUps { partition, .. } = command.unwrapped()
        {
            return self.refuses_follow_ups(room, MemoryUser::Queue(partition.queue));
        }
        if let QueueCommand::ReceiveMoved { partition, .. } = command.unwrapped() {
            // Dead letters are part of draining, so they may take the quota's reserve.
            let of = (MemoryUser::Queue(partition.queue), None);
            return self.refuses_user(room, of, |quota, _| !quota.has_reserve(0));
        }
        let QueueCommand::Publish { partition, .. } = command.unwrapped() else {
            return room.disk.is_used_up().then_some(RequestError::DiskLow);
        };
        let tenant = queue.and_then(|name| tenant::of_name(name.as_str()));
        let of = (MemoryUser::Queue(partition.queue), tenant);
        let refusal = self.refuses_user(room, of, QuotaUse::stops)?;
        // A publisher that has lost its answer must still learn that its messages are stored. Its bodies would be logged
        // again, though.
        let is_repeat = self.peek(|shard| shard.queues().is_repeat(command));
        (!is_repeat || room.disk.is_used_up()).then_some(refusal)
    }

    /// A follow-up replaces a message, so it is part of draining, both where it waits and where it arrives. Those that pile
    /// up use up their queue's reserve, and then hold up its acknowledgements.
    fn refuses_follow_ups(&self, room: FreeCapacity, user: MemoryUser) -> Option<RequestError> {
        let quota = self.memory.quota_of(user, None);
        if let Some(quota) = quota.filter(|it| !it.has_reserve(0)) {
            return Some(RequestError::OverQuota(OverQuota::new(user, &quota)));
        }
        if room.disk.is_used_up() {
            return Some(RequestError::DiskLow);
        }
        let growth = Growth::Drain(FOLLOW_UP_BYTES);
        let has_memory = room.has_memory_for(&self.memory, (user, None), growth);
        (!has_memory).then(|| RequestError::MemoryLow {
            users: self.memory.explain(user, None),
        })
    }

    /// A partial restore shares the cluster with others, so it is judged as a writer of its queue or namespace.
    fn refuses_staged(&self, room: FreeCapacity, command: &PartialCommand) -> Option<RequestError> {
        let PartialCommand::Load { name, piece, .. } = command else {
            return None;
        };
        let user = match piece.resource()? {
            Resource::Queue(queue) => MemoryUser::Queue(queue),
            Resource::Namespace(namespace) => MemoryUser::Namespace(namespace),
        };
        self.refuses_user(
            room,
            (user, tenant::of_name(name.as_str())),
            QuotaUse::stops,
        )
    }

    /// Reads the state, unless that would wait for a heavy entry.
    fn peek<T: Default>(&self, read: impl FnOnce(&Shard) -> T) -> T {
        match self.machine.read_unless_heavy().as_deref() {
            Some(Machine::Data(shard)) => read(shard),
            Some(Machine::Meta(_)) | None => T::default(),
        }
    }

    /// Why a user may not grow: its tenant's quota, if that `stops` it, or else the shard's room.
    fn refuses_user(
        &self,
        room: FreeCapacity,
        (user, tenant): (MemoryUser, Option<&str>),
        stops: impl FnOnce(&QuotaUse, MemoryUser) -> bool,
    ) -> Option<RequestError> {
        if let Some(quota) = self
            .memory
            .quota_of(user, tenant)
            .filter(|it| stops(it, user))
        {
            return Some(RequestError::OverQuota(OverQuota::new(user, &quota)));
        }
        Some(match room.refuses_data(&self.memory, (user, tenant))? {
            ShortResource::Disk => RequestError::DiskLow,
            ShortResource::Memory => RequestError::MemoryLow {
                users: self.memory.explain(user, tenant),
            },
        })
    }
}

/// True if a command goes on although the locks that it is judged with are too large. Names without a tenant say nothing
/// about who has filled the node, so its session decides: one with few locks has the locks' own budget, and their reserve.
fn is_spared(
    command: &Command,
    room: FreeCapacity,
    memory: &Memory,
    locks_of: impl FnOnce(SessionId) -> usize,
) -> bool {
    let locks = if let Command::Lock(LockCommand::Acquire { request, locks, .. }) = command {
        locks_of(request.session) + locks.len()
    } else if let Command::Lock(LockCommand::Proclaim { request, .. }) = command {
        locks_of(request.session)
    } else if let Command::Lock(LockCommand::BeginRun { hold, .. }) = command {
        locks_of(hold.session)
    } else {
        // Such as a session's first use of another shard.
        0
    };
    // A flood of sessions must leave some of the reserve to those that are open.
    let is_new = matches!(command, Command::Session(SessionCommand::Open { .. }));
    let users = memory.users();
    let growth = || users.growth(MemoryUser::Locks) * if is_new { 2 } else { 1 };
    let fits_budget = users.size(MemoryUser::Locks) <= memory.thresholds().locks;
    locks <= FEW_LOCKS && (fits_budget || room.memory.admits(growth, 0))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lockstep_model::{
        LockName, Millis, Mode, Owner, Priority, Serial, Value,
        locks::command::LockSpec,
        queue::id::QueueId,
        request::{AckedRanges, RequestId, Wait},
    };

    use super::*;

    fn acquire(count: usize) -> Command {
        let spec = |nth: usize| LockSpec {
            name: LockName::new(&nth.to_string()).unwrap(),
            mode: Mode::Exclusive,
        };
        Command::Lock(LockCommand::Acquire {
            request: RequestId {
                session: SessionId(1),
                serial: Serial(1),
                acked_below: Serial(0),
                acked: AckedRanges::NONE,
            },
            owner: Owner::default(),
            locks: (0..count).map(spec).collect(),
            wait: Wait::Try,
            value: Value::EMPTY,
        })
    }

    #[test]
    fn many_locks_are_refused_first_then_new_sessions_and_few_locks_last() {
        let open = Command::Session(SessionCommand::Open {
            session: SessionId(1),
            ttl: Millis(10_000),
            priority: Priority(0),
            labels: BTreeMap::new(),
        });
        let asked = [
            (acquire(64), 0),
            (acquire(1), FEW_LOCKS),
            (open, 0),
            (acquire(1), FEW_LOCKS - 1),
        ];
        // The soft limit is 50 MiB, and the hard limit 56.25.
        let spared = |first: &[(MemoryUser, u64)], then: &[(MemoryUser, u64)]| {
            let memory = Memory::using(0);
            memory.hold(first);
            memory.hold(then);
            let room = FreeCapacity {
                memory: memory.headroom(),
                ..FreeCapacity::default()
            };
            let all = asked.each_ref();
            all.map(|(command, held)| is_spared(command, room, &memory, |_| *held))
        };
        let locks = |mib: u64| [(MemoryUser::Locks, mib << 20)];
        assert_eq!(spared(&locks(50), &locks(52)), [false, false, true, true]);
        assert_eq!(spared(&locks(50), &locks(53)), [false, false, false, true]);
        assert_eq!(spared(&locks(50), &locks(54)), [false; 4]);
        let beside_queue = |mib| [(MemoryUser::Queue(QueueId(1)), 70 << 20), locks(mib)[0]];
        assert_eq!(spared(&[], &beside_queue(1)), [false, false, true, true]);
        assert_eq!(spared(&[], &beside_queue(3)), [false; 4]);
    }

    #[test]
    fn draining_has_half_of_what_is_left_and_the_rest_is_for_small_users() {
        let [large, small] = [1, 2].map(|id| MemoryUser::Queue(QueueId(id)));
        let memory = Memory::using(0);
        let admitted = |mib: u64| {
            memory.hold(&[(large, mib << 20), (small, 1_000)]);
            let room = FreeCapacity {
                memory: memory.headroom(),
                ..FreeCapacity::default()
            };
            let asked = [
                (large, Growth::Data(1)),
                (large, Growth::Drain(1)),
                (small, Growth::Data(1)),
            ];
            asked.map(|(user, growth)| room.has_memory_for(&memory, (user, None), growth))
        };
        assert_eq!(admitted(49), [true; 3]);
        assert_eq!([50, 53].map(admitted), [[false, true, true]; 2]);
        assert_eq!(admitted(54), [false, false, true]);
        assert_eq!(
            admitted(51),
            [false, true, true],
            "a deletion counts at once"
        );
        assert_eq!(admitted(57), [false; 3]);
    }
}
