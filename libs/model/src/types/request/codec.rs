//! The encodings of requests.
//!
//! Invariant: a tag never changes its meaning, and decoded values are within their bounds.

use super::{AckedRanges, MAX_RANGES_PER_REQUEST, MAX_WAIT, RequestId, SerialRange, Wait};
use crate::{
    codec::{
        Decode, DecodeError, Encode, Reader, Sink, bounded_list, check_bounds, fields, tagged,
        within,
    },
    types::id::{Millis, Serial},
};

impl Encode for RequestId {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.session.encode_into(out);
        self.serial.encode_into(out);
        self.acked_below.encode_into(out);
        let ranges: Vec<SerialRange> = self.acked.iter().collect();
        ranges.encode_into(out);
    }
}

impl Decode for RequestId {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let session = Decode::decode_from(input)?;
        let serial = Decode::decode_from(input)?;
        let acked_below = Serial::decode_from(input)?;
        check_bounds("acked_below", acked_below.0, 0, Serial::FIRST_EPHEMERAL.0)?;
        let ranges: Vec<SerialRange> =
            bounded_list(input, "number of ranges", 0, MAX_RANGES_PER_REQUEST)?;
        let acked = AckedRanges::new(ranges).ok_or(DecodeError::NotAscending)?;
        Ok(Self {
            session,
            serial,
            acked_below,
            acked,
        })
    }
}

fields!(SerialRange { from, below });

tagged!(Wait, "wait", {
    1 => Try,
    2 => AtMost(span: within("wait in ms", Millis(1)..=MAX_WAIT)),
    3 => Forever,
});
