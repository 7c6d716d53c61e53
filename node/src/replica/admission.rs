//! Decides whether a leader takes on a command that makes its shard grow.
//!
//! Invariant: a refused command has not entered the log.

use lockstep_model::{
    CacheCommand, Command, LockCommand, Machine, QueueCommand, SessionCommand, SessionId,
    name::Name,
    tenant::{self, OWNER_LABEL},
};

use super::{Replica, room::Room};
use crate::{
    error::over_quota::OverQuota,
    net::request::RequestError,
    process::memory::{Memory, MemoryUser},
};

/// A session with at most so many holds and waits in a shard is not what fills a node.
const FEW_LOCKS: usize = 16;

impl Replica {
    /// Why a command that needs more room is not taken on; none if it is. `queue` is the one that it publishes to.
    pub(super) fn refuses(&self, command: &Command, queue: Option<&Name>) -> Option<RequestError> {
        match self.room() {
            Room::Ample | Room::Tight if !self.memory.has_quotas() => None,
            Room::DiskLow => Some(RequestError::DiskLow),
            room @ (Room::Ample | Room::Tight | Room::MemoryShort | Room::MemoryLow) => {
                self.refuses_memory(room, command, queue)
            }
        }
    }

    fn refuses_memory(
        &self,
        room: Room,
        command: &Command,
        queue: Option<&Name>,
    ) -> Option<RequestError> {
        let locks = |tenant: Option<&str>| self.refuses_locks(room, command, tenant);
        let is_refused = match command {
            Command::Session(SessionCommand::Open { labels, .. }) => {
                let owner = labels.get(OWNER_LABEL).map(String::as_str);
                return locks(owner.and_then(tenant::of_user));
            }
            Command::Lock(LockCommand::Acquire { locks: specs, .. }) => {
                let mut names = specs.iter().map(|spec| spec.name.as_str());
                return names.find_map(|name| locks(tenant::of_name(name)));
            }
            Command::Session(_) | Command::Lock(_) => return locks(None),
            Command::Queue(command) => return self.refuses_messages(room, command, queue),
            // The meta shard has admitted these settings, and their namespace serves nothing until it has them.
            Command::Cache(CacheCommand::Set { .. }) => false,
            // Values go through their home, which admits them itself.
            Command::Cache(_) => {
                room == Room::MemoryLow || (room == Room::MemoryShort && self.memory.is_high())
            }
            Command::Restore(_) => {
                room == Room::MemoryLow
                    || (room == Room::MemoryShort && !self.memory.admits_restore())
            }
            // The meta shard's tables have bounds of their own.
            Command::Meta(_) | Command::Expire | Command::Clock(_) => room == Room::MemoryLow,
        };
        is_refused.then(|| RequestError::MemoryLow {
            users: String::new(),
        })
    }

    fn refuses_locks(
        &self,
        room: Room,
        command: &Command,
        tenant: Option<&str>,
    ) -> Option<RequestError> {
        let refusal = self.refuses_user(room, MemoryUser::Locks, tenant)?;
        let locks_of = |session| match self.machine.read_unless_heavy().as_deref() {
            Some(Machine::Data(shard)) => shard.locks_of_session(session),
            Some(Machine::Meta(_)) | None => 0,
        };
        let goes_on = matches!(refusal, RequestError::MemoryLow { .. })
            && (room == Room::MemoryShort || self.memory.has_lock_reserve())
            && is_spared(command, &self.memory, locks_of);
        (!goes_on).then_some(refusal)
    }

    fn refuses_messages(
        &self,
        room: Room,
        command: &QueueCommand,
        queue: Option<&Name>,
    ) -> Option<RequestError> {
        if let QueueCommand::ReceiveMoved { partition, .. } = command.unwrapped() {
            // Dead letters are part of draining, so they may take the reserve.
            let user = MemoryUser::Queue(partition.queue);
            let quota = self.memory.quota_of(user, None);
            return match quota.filter(|quota| !quota.has_reserve(0)) {
                Some(quota) => Some(RequestError::OverQuota(OverQuota::new(user, &quota))),
                None => self.lacks_memory_for(room, user, None),
            };
        }
        let QueueCommand::Publish { partition, .. } = command.unwrapped() else {
            return None;
        };
        let tenant = queue.and_then(|name| tenant::of_name(name.as_str()));
        let refusal = self.refuses_user(room, MemoryUser::Queue(partition.queue), tenant)?;
        // A publisher that has lost its answer must still learn that its messages are stored.
        let machine = self.machine.read_unless_heavy();
        let is_repeat = match machine.as_deref() {
            Some(Machine::Data(shard)) => shard.queues().is_repeat(command),
            Some(Machine::Meta(_)) | None => false,
        };
        (!is_repeat).then_some(refusal)
    }

    fn refuses_user(
        &self,
        room: Room,
        user: MemoryUser,
        tenant: Option<&str>,
    ) -> Option<RequestError> {
        let quota = self.memory.quota_of(user, tenant);
        match quota.filter(|quota| quota.stops(user)) {
            Some(quota) => Some(RequestError::OverQuota(OverQuota::new(user, &quota))),
            None => self.lacks_memory_for(room, user, tenant),
        }
    }

    fn lacks_memory_for(
        &self,
        room: Room,
        user: MemoryUser,
        tenant: Option<&str>,
    ) -> Option<RequestError> {
        let is_refused = room.is_short() && !room.spares(&self.memory, user, tenant);
        is_refused.then(|| RequestError::MemoryLow {
            users: self.memory.explain(user, tenant),
        })
    }
}

/// True if a command goes on although the locks that it is judged with are large. Names without a tenant say nothing
/// about who has filled the node, so its session decides.
fn is_spared(
    command: &Command,
    memory: &Memory,
    locks_of: impl FnOnce(SessionId) -> usize,
) -> bool {
    if let Command::Session(SessionCommand::Open { .. }) = command {
        return memory.admits_new_sessions() || memory.has_lock_reserve();
    }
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
    locks <= FEW_LOCKS && (memory.admits_few_locks() || memory.has_lock_reserve())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lockstep_model::{
        LockName, Millis, Mode, Owner, Priority, Serial, Value,
        locks::command::LockSpec,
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
        let spared = |percent| {
            let memory = Memory::using(percent);
            let all = asked.each_ref();
            all.map(|(command, held)| is_spared(command, &memory, |_| *held))
        };
        assert_eq!(spared(76), [false, false, true, true]);
        assert_eq!(spared(79), [false, false, false, true]);
        assert_eq!(spared(82), [false; 4]);
    }
}
