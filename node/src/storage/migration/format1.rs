//! Decodes the batches and replies of model format 1 into today's types.
//!
//! Invariant: it only translates. Where a command would now have another effect, `replay` deals with it.

use lockstep_model::{
    Command, DecodeError, LockCommand, LockName, LockRefusal, LockReply, Owner, Refusal, Reply,
    SessionCommand, SessionRefusal, ShardId, Timestamp, TouchNumber,
    codec::{Decode, Reader},
    locks::command::GiveBack,
    request::{AckedRanges, RequestId},
    session::Touch,
};

/// Reads the next field.
pub(super) fn get<T: Decode>(input: &mut Reader<'_>) -> Result<T, DecodeError> {
    T::decode_from(input)
}

pub(super) const fn unknown(what: &'static str, tag: u8) -> DecodeError {
    DecodeError::UnknownTag { what, tag }
}

/// Stands for the empty owner during the replay. That was an owner like any other, and would now mean a new one each
/// time. The stand-in also sorts first, because the order of owners decides between the victims of a deadlock.
pub(super) const EMPTY_OWNER: &str = "\0";

/// An owner as the replay names it.
pub(super) fn owner(old: &Owner) -> Owner {
    let stand_in = Owner::new(EMPTY_OWNER)
        .ok()
        .filter(|_| old.as_str().is_empty());
    stand_in.unwrap_or_else(|| old.clone())
}

/// What decoding has to know of the entries before.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The shard's time.
    pub(super) now: Timestamp,
    touches: u64,
}

impl Log {
    /// Continues after a snapshot of this time.
    pub(super) const fn after(now: Timestamp) -> Self {
        Self { now, touches: 0 }
    }

    /// The commands of the next batch.
    pub(super) fn batch(&mut self, bytes: &[u8]) -> Result<Vec<Command>, DecodeError> {
        let mut input = Reader::new(bytes);
        match input.byte()? {
            1 => self.now = self.now.max(get(&mut input)?),
            version => return Err(DecodeError::UnknownVersion { version }),
        }
        let mut commands = Vec::new();
        for _ in 0..input.count()? {
            commands.extend(match input.byte()? {
                tag @ 1..=8 => self.session_command(tag, &mut input)?.map(Command::Session),
                15 => Some(Command::Expire),
                // Their encoding has not changed.
                16 => Some(Command::Meta(get(&mut input)?)),
                tag => Some(Command::Lock(lock_command(tag, &mut input)?)),
            });
        }
        input.finish()?;
        Ok(commands)
    }

    /// A touch above every floor: 7544b96 kept late attaches out by their deadline.
    const fn touch(&mut self) -> Touch {
        self.touches += 1;
        Touch {
            home: ShardId::META,
            number: TouchNumber(self.touches),
        }
    }

    /// None for an attach that came too late, and so changed nothing.
    fn session_command(
        &mut self,
        tag: u8,
        input: &mut Reader<'_>,
    ) -> Result<Option<SessionCommand>, DecodeError> {
        if tag == 4 {
            let remaining = get(input)?;
            return Ok(Some(SessionCommand::Checkpoint { remaining }));
        }
        let session = get(input)?;
        Ok(Some(match tag {
            1 => SessionCommand::Open {
                session,
                ttl: get(input)?,
                priority: get(input)?,
                labels: get(input)?,
            },
            2 => SessionCommand::Resume { session },
            3 => SessionCommand::TouchShard {
                session,
                shard: get(input)?,
            },
            5 => SessionCommand::End {
                session,
                reason: get(input)?,
            },
            6 => SessionCommand::ShardReleased {
                session,
                shard: get(input)?,
            },
            7 => {
                let ((priority, opened), not_after): (_, Timestamp) = get(input)?;
                if self.now > not_after {
                    return Ok(None);
                }
                SessionCommand::Attach {
                    session,
                    priority,
                    opened,
                    touch: self.touch(),
                }
            }
            _ => SessionCommand::Detach {
                session,
                reason: get(input)?,
                touch: self.touch(),
            },
        }))
    }
}

fn lock_command(tag: u8, input: &mut Reader<'_>) -> Result<LockCommand, DecodeError> {
    Ok(match tag {
        9 => LockCommand::Acquire {
            request: request(input)?,
            owner: owner(&get(input)?),
            locks: get(input)?,
            wait: get(input)?,
            value: get(input)?,
        },
        10 => LockCommand::CancelWait {
            session: get(input)?,
            serial: get(input)?,
            timed_out: false,
        },
        11 => LockCommand::Release {
            request: request(input)?,
            name: get(input)?,
            token: get(input)?,
        },
        12 => LockCommand::UndoAcquire {
            session: get(input)?,
            serial: get(input)?,
            grants: give_backs(input)?,
            refusal: refusal(input)?.into(),
        },
        13 => LockCommand::Upgrade {
            request: request(input)?,
            name: get(input)?,
            token: get(input)?,
            wait: get(input)?,
        },
        14 => LockCommand::Downgrade {
            request: request(input)?,
            name: get(input)?,
            token: get(input)?,
        },
        17 => LockCommand::RaiseTokens { above: get(input)? },
        18 => LockCommand::Proclaim {
            request: request(input)?,
            name: get(input)?,
            token: get(input)?,
            value: get(input)?,
        },
        19 => LockCommand::AbortWait {
            session: get(input)?,
            serial: get(input)?,
            epoch: get(input)?,
            cycle: get(input)?,
        },
        tag => return Err(unknown("command", tag)),
    })
}

fn request(input: &mut Reader<'_>) -> Result<RequestId, DecodeError> {
    Ok(RequestId {
        session: get(input)?,
        serial: get(input)?,
        acked_below: get(input)?,
        acked: AckedRanges::NONE,
    })
}

/// Each also said how many holds to keep, which was always one less than the grant had made them.
fn give_backs(input: &mut Reader<'_>) -> Result<Vec<GiveBack>, DecodeError> {
    let grants: Vec<((LockName, _), u32)> = get(input)?;
    let grants = grants.into_iter();
    Ok(grants
        .map(|((name, token), _)| GiveBack { name, token })
        .collect())
}

/// The answer to a request about locks; snapshots keep no others.
pub(super) fn reply(input: &mut Reader<'_>) -> Result<Reply, DecodeError> {
    Ok(match input.byte()? {
        1 => Reply::Done,
        4 => Reply::Lock(LockReply::Granted(get(input)?)),
        5 => Reply::Lock(LockReply::Released { holds: get(input)? }),
        6 => Reply::Lock(LockReply::Downgraded { token: get(input)? }),
        7 => Reply::Refused(refusal(input)?),
        tag => return Err(unknown("reply", tag)),
    })
}

/// A data shard's refusal. Its fields have not changed, only its tag.
fn refusal(input: &mut Reader<'_>) -> Result<Refusal, DecodeError> {
    let lock_tag = match input.byte()? {
        tag @ 1..=8 => return retagged::<SessionRefusal>(tag, input).map(Refusal::Session),
        19 => return Ok(Refusal::Malformed { what: get(input)? }),
        20 => return Ok(Refusal::WrongShard),
        tag @ 9..=14 => tag - 8,
        tag @ 15..=17 => tag - 5,
        18 => 15,
        29 => 16,
        tag @ 30..=32 => tag - 23,
        tag => return Err(unknown("refusal", tag)),
    };
    retagged::<LockRefusal>(lock_tag, input).map(Refusal::Lock)
}

/// Reads the fields of the variant that has this tag today.
fn retagged<T: Decode>(tag: u8, input: &mut Reader<'_>) -> Result<T, DecodeError> {
    /// More than any refusal has: the longest describes a deadlock, in 16 edges of under 1 KiB.
    const MAX_REFUSAL_BYTES: usize = 32 << 10;
    let mut ahead = input.clone();
    let fields = ahead.take(input.remaining().min(MAX_REFUSAL_BYTES))?;
    let bytes = [[tag].as_slice(), fields].concat();
    let mut reader = Reader::new(&bytes);
    let value = get(&mut reader)?;
    input.take(fields.len() - reader.remaining())?;
    Ok(value)
}
