//! The encodings of holds and waits.
//!
//! Invariants: a tag never changes its meaning, fields come in the order of their declaration, and
//! derived state (what waiting acquisitions have taken) is not written.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, tagged},
    locks::{
        command::LockSpec,
        lock::{Arrival, Hold, MAX_HOLDS},
        mode::MAX_PERMITS,
        wait::{Acquisition, Goal, WaitingRequest},
    },
    types::id::Owner,
};

fields!(WaitingRequest {
    deadline,
    began,
    since,
    epoch,
    goal
});

tagged!(Goal, "goal of a wait", {
    1 => Acquire { acquisition: decode_acquisition => encode_acquisition, arrival },
    2 => Upgrade { name, token },
});

fields!(Arrival(place));

fn encode_acquisition(acquisition: &Acquisition, out: &mut dyn Sink) {
    acquisition.owner.encode_into(out);
    acquisition.locks.encode_into(out);
    acquisition.value.encode_into(out);
    acquisition.taken.encode_into(out);
}

fn decode_acquisition(input: &mut Reader<'_>) -> Result<Acquisition, DecodeError> {
    let owner = Owner::decode_from(input)?;
    let locks: Vec<LockSpec> = Decode::decode_from(input)?;
    let value = Decode::decode_from(input)?;
    let taken = input.varint()?;
    let Some(mut acquisition) = Acquisition::new(owner, locks, value) else {
        return Err(DecodeError::Inconsistent {
            what: "an acquisition of no, too many or equal locks",
        });
    };
    check_bounds(
        "number of locks taken",
        taken,
        0,
        acquisition.locks.len() as u64 - 1,
    )?;
    acquisition.taken = taken as usize;
    Ok(acquisition)
}

fields!(Hold { session, owner, since, granted, permits, value; pending: 0 } check check_hold);

fn check_hold(hold: &Hold) -> Result<(), DecodeError> {
    let (permits, holds) = (hold.permits.into(), hold.granted.into());
    check_bounds("number of permits", permits, 1, MAX_PERMITS.into())?;
    check_bounds("number of holds", holds, 0, MAX_HOLDS.into())
}
