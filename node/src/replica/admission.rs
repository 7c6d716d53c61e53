//! Decides whether a leader takes on a command that makes its shard grow.
//!
//! Invariant: a refused command has not entered the log.

use lockstep_model::{
    Command, LockCommand, Machine, QueueCommand, SessionCommand,
    name::Name,
    tenant::{self, OWNER_LABEL},
};

use super::{Replica, room::Room};
use crate::{
    error::over_quota::OverQuota, net::request::RequestError, process::memory::MemoryUser,
};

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
        let locks = |tenant: Option<&str>| self.refuses_user(room, MemoryUser::Locks, tenant);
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
            // Values go through their home, which admits them itself.
            Command::Cache(_) | Command::Restore(_) => {
                room == Room::MemoryLow || (room == Room::MemoryShort && self.memory.is_high())
            }
            // The meta shard's tables have bounds of their own.
            Command::Meta(_) | Command::Expire | Command::Clock(_) => room == Room::MemoryLow,
        };
        is_refused.then(|| RequestError::MemoryLow {
            users: String::new(),
        })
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
        let is_refused = room == Room::MemoryLow
            || (room == Room::MemoryShort && !self.memory.admits_of(user, tenant));
        is_refused.then(|| RequestError::MemoryLow {
            users: self.memory.explain(user, tenant),
        })
    }
}
