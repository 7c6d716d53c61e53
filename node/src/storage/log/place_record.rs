//! Where in the journal a log entry is. Column family `log` has this record in place of the entry; family `place`
//! has it again, so that a damaged table loses no entry, and the [collector](crate::storage::bodies::collector) need not
//! read the entries that earlier releases have left in `log`.
//!
//! ```text
//! key:     that of the entry
//! payload: segment's number u64 | segment's salt u64 | offset u64 | length u32
//! ```
//!
//! Keeping values out of the tables follows Lu et al., "WiscKey", FAST 2016.
//!
//! Invariant: the database learns of a place only once the bytes there are durable.

use crate::storage::{
    commit::journal::{Generation, Place},
    database::record::{self, Kind, Problem},
};

/// The value of a place.
pub(crate) fn encode(key: &[u8], place: Place) -> Vec<u8> {
    record::seal(Kind::Place, key, |out| {
        for number in [place.segment.number, place.segment.salt, place.offset] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.extend_from_slice(&place.length.to_be_bytes());
    })
}

/// The place in a record.
pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Place, Problem> {
    let mut fields = record::open_as(Kind::Place, key, value)?;
    let place = Place {
        segment: Generation {
            number: fields.u64()?,
            salt: fields.u64()?,
        },
        offset: fields.u64()?,
        length: fields.u32()?,
    };
    fields.end()?;
    Ok(place)
}

/// The place in a record of family `log`; none if the record is the entry itself.
pub(crate) fn find(key: &[u8], value: &[u8]) -> Result<Option<Place>, Problem> {
    record::claims(Kind::Place, value)
        .then(|| decode(key, value))
        .transpose()
}
