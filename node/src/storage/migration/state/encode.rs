//! Writes a state as a snapshot of model format 6.
//!
//! Invariant: no attach is in flight after a full stop, so touch numbers and floors start at zero.

use lockstep_model::{
    Machine, Serial, SessionId, ShardId, TouchNumber,
    codec::{Encode, Sink, put_count},
    session::Touch,
    snapshot::CHECKSUM_BYTES,
};

use super::{DATA, FORMAT_6, Goal, Hold, Home, Lock, Presence, Role, State, Waiting};

/// The snapshot of this kind of machine with this content.
pub(in crate::storage::migration) fn frame(kind: u8, content: &[&[u8]]) -> Vec<u8> {
    let mut out = vec![FORMAT_6, kind];
    content.iter().for_each(|part| out.extend_from_slice(part));
    let checksum = crc32fast::hash(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

fn put(out: &mut dyn Sink, fields: &[&dyn Encode]) {
    fields.iter().for_each(|field| field.encode_into(out));
}

/// An empty list or map.
const EMPTY: &dyn Encode = &0_u8;

impl State {
    /// The snapshot of a shard with this state, no queues and an empty cache.
    pub(in crate::storage::migration) fn encode(&self) -> Vec<u8> {
        let empty = Machine::new_data(ShardId::default()).snapshot();
        let after_locks = 2 + Self::default().sessions_and_locks().len();
        let other_services = empty.get(after_locks..empty.len() - CHECKSUM_BYTES);
        let other_services = other_services.unwrap_or_default();
        frame(DATA, &[&self.sessions_and_locks(), other_services])
    }

    fn sessions_and_locks(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        put(out, &[&self.shard, &self.now, &TouchNumber(0), EMPTY]);
        put_count(out, self.sessions.len());
        for (session, presence) in &self.sessions {
            self.put_session(*session, presence, out);
        }
        put(out, &[&self.last_token, &self.last_wait, &self.revision]);
        put(out, &[&self.deadlock_count, &self.deadlocks]);
        put(out, &[&self.locks, &self.waits]);
        bytes
    }

    fn put_session(&self, session: SessionId, presence: &Presence, out: &mut dyn Sink) {
        let touch = Touch {
            home: self.shard,
            number: TouchNumber(0),
        };
        session.encode_into(out);
        match presence {
            Presence::Open {
                role,
                acked_below,
                answers,
            } => {
                let own = (session, Serial(0))..=(session, Serial(u64::MAX));
                let waits = self.waits.range(own);
                let pending = waits.map(|((_, serial), wait)| (*serial, wait.fingerprint));
                let pending: Vec<_> = pending.collect();
                put(out, &[&1_u8, role, acked_below, EMPTY, &pending]);
                put_count(out, answers.len());
                for (serial, reply) in answers {
                    put(out, &[serial, &None::<u64>, reply]);
                }
                put(out, &[EMPTY]);
            }
            Presence::Ending(home, reason, at) => put(out, &[&2_u8, home, reason, at, &touch]),
            Presence::Ended(reason, until) => put(out, &[&3_u8, reason, until, &touch]),
        }
    }
}

impl Encode for Role {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Home(home) => put(out, &[&1_u8, home]),
            Self::Attached(priority, opened) => put(out, &[&2_u8, priority, opened]),
        }
    }
}

impl Encode for Home {
    fn encode_into(&self, out: &mut dyn Sink) {
        let (checkpoint, revoked) = (None::<u64>, false);
        put(out, &[&self.ttl, &self.epoch, &self.priority, &self.labels]);
        put(out, &[&self.opened, &checkpoint, &revoked, &self.touched]);
    }
}

impl Encode for Lock {
    fn encode_into(&self, out: &mut dyn Sink) {
        put(out, &[&Some(self.mode), &self.holds]);
    }
}

impl Encode for Hold {
    fn encode_into(&self, out: &mut dyn Sink) {
        put(out, &[&self.session, &self.owner, &self.since]);
        put(out, &[&self.granted, &self.permits, &self.value]);
    }
}

impl Encode for Waiting {
    fn encode_into(&self, out: &mut dyn Sink) {
        put(
            out,
            &[&self.deadline, &self.since, &self.since, &self.epoch],
        );
        match &self.goal {
            Goal::Acquire(asked) => {
                put(out, &[&1_u8, &asked.owner, &asked.locks, &asked.value]);
                put(out, &[&asked.taken, &asked.arrival]);
            }
            Goal::Upgrade(name, token) => put(out, &[&2_u8, name, token]),
        }
    }
}
