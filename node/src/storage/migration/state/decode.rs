//! Reads snapshots of model formats 1 and 6.
//!
//! Invariant: it knows each format's layout by itself, so a later format of the model does not change what it reads.

use std::collections::BTreeMap;

use lockstep_model::{
    DecodeError, FencingToken, Reply, Serial, SessionId, ShardId, Timestamp,
    codec::{Decode, Reader},
    session::Touch,
};

use super::{
    Acquisition, DATA, FORMAT_1, FORMAT_6, Goal, Hold, Home, Lock, Presence, RequestKey, Role,
    State, Waiting,
};
use crate::storage::migration::format1::{self, get, unknown};

/// The format of a snapshot of this kind of machine, and its content, if the checksum is right.
pub(in crate::storage::migration) fn unframe(
    snapshot: &[u8],
    kind: u8,
) -> Result<(u8, Reader<'_>), DecodeError> {
    let version = Reader::new(snapshot).byte()?;
    if ![FORMAT_1, FORMAT_6].contains(&version) {
        return Err(DecodeError::UnknownVersion { version });
    }
    let Some((content, checksum)) = snapshot.split_last_chunk() else {
        return Err(DecodeError::Truncated { missing: 1 });
    };
    let (expected, found) = (crc32fast::hash(content), u32::from_le_bytes(*checksum));
    if expected != found {
        return Err(DecodeError::Checksum { expected, found });
    }
    let mut input = Reader::new(content);
    match input.array::<2>()? {
        [_, found] if found == kind => Ok((version, input)),
        [_, _] => Err(DecodeError::Inconsistent {
            what: "it is the state of another kind of shard",
        }),
    }
}

/// The greatest token that a data shard has given. Reads no further than that number.
pub(in crate::storage::migration) fn last_token(
    snapshot: &[u8],
) -> Result<FencingToken, DecodeError> {
    let (version, mut input) = unframe(snapshot, DATA)?;
    let _: (ShardId, Timestamp) = get(&mut input)?;
    if version == FORMAT_6 {
        kernel_6(&mut input)?;
    }
    get(&mut input)
}

impl State {
    /// Reads a data shard's snapshot. Of format 6 it leaves out all that 7544b96 did not have.
    pub(in crate::storage::migration) fn decode(snapshot: &[u8]) -> Result<Self, DecodeError> {
        let (version, mut input) = unframe(snapshot, DATA)?;
        let mut state = Self::default();
        (state.shard, state.now) = get(&mut input)?;
        if version == FORMAT_1 {
            state.read_1(&mut input)?;
            input.finish()?;
        } else {
            state.read_6(&mut input)?;
        }
        Ok(state)
    }

    fn read_counters(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        (self.last_token, self.last_wait) = get(input)?;
        (self.revision, self.deadlock_count) = get(input)?;
        self.deadlocks = get(input)?;
        Ok(())
    }

    fn read_1(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.read_counters(input)?;
        for _ in 0..input.count()? {
            let session = get(input)?;
            let presence = match input.byte()? {
                1 => self.open_1(session, input)?,
                2 => Presence::Ending(home(FORMAT_1, input)?, get(input)?, get(input)?),
                3 => Presence::Ended(get(input)?, get(input)?),
                tag => return Err(unknown("session state", tag)),
            };
            self.sessions.insert(session, presence);
        }
        self.locks = get(input)?;
        for hold in self
            .locks
            .values_mut()
            .flat_map(|lock| lock.holds.values_mut())
        {
            hold.owner = format1::owner(&hold.owner);
        }
        Ok(())
    }

    fn open_1(
        &mut self,
        session: SessionId,
        input: &mut Reader<'_>,
    ) -> Result<Presence, DecodeError> {
        let (role, acked_below) = (role(FORMAT_1, input)?, get(input)?);
        for _ in 0..input.count()? {
            let serial = get(input)?;
            let mut wait = Waiting {
                fingerprint: get(input)?,
                deadline: get(input)?,
                since: get(input)?,
                epoch: get(input)?,
                goal: get(input)?,
            };
            if let Goal::Acquire(asked) = &mut wait.goal {
                asked.owner = format1::owner(&asked.owner);
            }
            self.waits.insert((session, serial), wait);
        }
        let mut answers = BTreeMap::new();
        for _ in 0..input.count()? {
            let (serial, _fingerprint): (Serial, u64) = get(input)?;
            answers.insert(serial, format1::reply(input)?);
        }
        Ok(Presence::Open {
            role,
            acked_below,
            answers,
        })
    }

    fn read_6(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let Kernel { sessions, pending } = kernel_6(input)?;
        self.sessions = sessions;
        self.read_counters(input)?;
        self.locks = get(input)?;
        for _ in 0..input.count()? {
            let key = get(input)?;
            let (deadline, _began): (_, Timestamp) = get(input)?;
            let wait = Waiting {
                fingerprint: pending.get(&key).copied().unwrap_or_default(),
                deadline,
                since: get(input)?,
                epoch: get(input)?,
                goal: get(input)?,
            };
            self.waits.insert(key, wait);
        }
        Ok(())
    }
}

/// The sessions of a snapshot of format 6, and the fingerprints of their waiting requests.
#[derive(Default)]
struct Kernel {
    sessions: BTreeMap<SessionId, Presence>,
    pending: BTreeMap<RequestKey, u64>,
}

fn kernel_6(input: &mut Reader<'_>) -> Result<Kernel, DecodeError> {
    let (_last_touch, _floors): (u64, BTreeMap<ShardId, u64>) = get(input)?;
    let mut kernel = Kernel::default();
    for _ in 0..input.count()? {
        let session = get(input)?;
        let tag = input.byte()?;
        let presence = match tag {
            1 | 4 => open_6(session, &mut kernel.pending, input)?,
            2 => Presence::Ending(home(FORMAT_6, input)?, get(input)?, get(input)?),
            3 => Presence::Ended(get(input)?, get(input)?),
            tag => return Err(unknown("session state", tag)),
        };
        if matches!(tag, 2 | 3) {
            let _: Touch = get(input)?;
        } else if tag == 4 {
            let _noted: Vec<(Serial, Vec<FencingToken>)> = get(input)?;
        }
        kernel.sessions.insert(session, presence);
    }
    Ok(kernel)
}

fn open_6(
    session: SessionId,
    all_pending: &mut BTreeMap<RequestKey, u64>,
    input: &mut Reader<'_>,
) -> Result<Presence, DecodeError> {
    let (role, acked_below) = (role(FORMAT_6, input)?, get(input)?);
    let _acked_ranges: BTreeMap<Serial, Serial> = get(input)?;
    let pending: BTreeMap<Serial, u64> = get(input)?;
    let pending = pending.into_iter();
    all_pending.extend(pending.map(|(serial, fingerprint)| ((session, serial), fingerprint)));
    let answers: BTreeMap<Serial, (Option<u64>, Reply)> = get(input)?;
    let _abandoned: Vec<Serial> = get(input)?;
    let answers = answers.into_iter();
    Ok(Presence::Open {
        role,
        acked_below,
        answers: answers
            .map(|(serial, (_, reply))| (serial, reply))
            .collect(),
    })
}

fn role(version: u8, input: &mut Reader<'_>) -> Result<Role, DecodeError> {
    match input.byte()? {
        1 => Ok(Role::Home(home(version, input)?)),
        2 => Ok(Role::Attached(get(input)?, get(input)?)),
        tag => Err(unknown("session role", tag)),
    }
}

fn home(version: u8, input: &mut Reader<'_>) -> Result<Home, DecodeError> {
    let ((ttl, epoch), (priority, labels)) = get(input)?;
    let (opened, _checkpoint): (_, Option<u64>) = get(input)?;
    if version == FORMAT_6 {
        let _revoked: bool = get(input)?;
    }
    Ok(Home {
        ttl,
        epoch,
        priority,
        labels,
        opened,
        touched: get(input)?,
    })
}

impl Decode for Lock {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (mode, holds): (Option<_>, _) = get(input)?;
        let what = "a lock without holders";
        let mode = mode.ok_or(DecodeError::Inconsistent { what })?;
        Ok(Self { mode, holds })
    }
}

impl Decode for Hold {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            session: get(input)?,
            owner: get(input)?,
            since: get(input)?,
            granted: get(input)?,
            permits: get(input)?,
            value: get(input)?,
        })
    }
}

impl Decode for Goal {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.byte()? {
            1 => Ok(Self::Acquire(Acquisition {
                owner: get(input)?,
                locks: get(input)?,
                value: get(input)?,
                taken: get(input)?,
                arrival: get(input)?,
            })),
            2 => Ok(Self::Upgrade(get(input)?, get(input)?)),
            tag => Err(unknown("goal of a wait", tag)),
        }
    }
}
