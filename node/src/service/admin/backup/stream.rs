//! The parts of a backup on their way to and from a client, and the pieces in them.
//!
//! A piece is the model's encoding of a [`Piece`] and then its bodies, cut into chunks.
//!
//! Invariant: no wait for the client is longer than [`PROGRESS`].

use std::{collections::VecDeque, pin::Pin};

use bytes::{Bytes, BytesMut};
use futures::{Stream, TryStreamExt as _};
use lockstep_model::{
    DecodeError,
    backup::{MAX_PIECE_BYTES, Piece},
    codec::encode_versioned,
};
use lockstep_proto::cluster::v1::{self as pb, backup_part::Part};
use tokio::{sync::mpsc, time::timeout};
use tonic::Status;

use crate::{
    cluster::{replication::snapshot_send::CHUNK_BYTES, shard_state::PROGRESS},
    error::fault::Fault,
    process::memory::Buffers,
};

/// Where the parts of a backup go.
pub(super) type Sender = mpsc::Sender<Result<pb::BackupResponse, Status>>;

/// The parts of a backup that is read; none stands for one of an unknown kind.
pub(super) type Source = Pin<Box<dyn Stream<Item = Result<Option<Part>, Status>> + Send>>;

pub(super) async fn put(parts: &Sender, part: Part) -> Result<(), Status> {
    let part = Some(pb::BackupPart { part: Some(part) });
    let sent = timeout(PROGRESS, parts.send(Ok(pb::BackupResponse { part }))).await;
    sent.map_err(|_| slow("taken"))?
        .map_err(|_| Status::cancelled("nobody takes the backup"))
}

/// The next part; none at the end, and for one of an unknown kind.
pub(super) async fn next(parts: &mut Source) -> Result<Option<Part>, Status> {
    Ok(in_time(parts.try_next()).await?.flatten())
}

/// Waits for something that the client sends.
pub(super) async fn in_time<T>(sent: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(PROGRESS, sent).await.map_err(|_| slow("sent"))?
}

fn slow(what: &str) -> Status {
    let seconds = PROGRESS.as_secs();
    Status::deadline_exceeded(format!("no part of the backup was {what} for {seconds} s"))
}

/// The parts are not those of a whole backup.
pub(super) fn bad(what: impl Into<String>) -> Status {
    Fault::invalid("part", what).into()
}

/// Sends pieces.
pub(super) struct PieceWriter<'a> {
    pub(super) parts: &'a Sender,
    pub(super) buffers: Buffers,
    /// The bytes that were sent so far.
    pub(super) offset: u64,
}

impl PieceWriter<'_> {
    pub(super) async fn write(&mut self, piece: &Piece, bodies: &[Bytes]) -> Result<(), Status> {
        let mut rest = VecDeque::from([Bytes::from(encode_versioned(piece))]);
        rest.extend(bodies.iter().cloned());
        let mut left: usize = rest.iter().map(Bytes::len).sum();
        let _charge = self.buffers.in_transit(left);
        while left > 0 {
            let length = left.min(CHUNK_BYTES);
            let (offset, data) = (self.offset, take_front(&mut rest, length));
            self.offset += length as u64;
            left -= length;
            let chunk = pb::BackupPieceChunk {
                offset,
                crc: crc32fast::hash(&data),
                data,
                ends_piece: left == 0,
            };
            put(self.parts, Part::PieceChunk(chunk)).await?;
        }
        Ok(())
    }
}

/// Copies only so many bytes, because joining all of `rest` first would double a large value.
fn take_front(rest: &mut VecDeque<Bytes>, length: usize) -> Vec<u8> {
    let mut data = Vec::with_capacity(length);
    while data.len() < length
        && let Some(mut next) = rest.pop_front()
    {
        let count = next.len().min(length - data.len());
        data.extend_from_slice(&next.split_to(count));
        if !next.is_empty() {
            rest.push_front(next);
        }
    }
    data
}

/// Receives pieces.
pub(super) struct PieceReader {
    pub(super) parts: Source,
    /// The bytes that were received so far.
    pub(super) offset: u64,
}

impl PieceReader {
    /// The next piece with its bodies; none after the last, if the backup is whole.
    pub(super) async fn read(&mut self) -> Result<Option<(Piece, Vec<Bytes>)>, Status> {
        let mut bytes = BytesMut::new();
        loop {
            let chunk = match next(&mut self.parts).await? {
                Some(Part::PieceChunk(chunk)) => chunk,
                Some(Part::End(end)) if bytes.is_empty() && end.piece_bytes == self.offset => {
                    return Ok(None);
                }
                Some(Part::Head(_) | Part::Shard(_) | Part::Chunk(_) | Part::End(_)) | None => {
                    return Err(bad("the backup has no end: it was cut short"));
                }
            };
            let is_whole = !chunk.data.is_empty() && crc32fast::hash(&chunk.data) == chunk.crc;
            let fits = bytes.len() + chunk.data.len() <= MAX_PIECE_BYTES;
            if chunk.offset != self.offset || !is_whole || !fits {
                return Err(bad(format!(
                    "the contents are damaged or out of order at byte {}",
                    self.offset
                )));
            }
            self.offset += chunk.data.len() as u64;
            bytes.extend_from_slice(&chunk.data);
            if chunk.ends_piece {
                let piece = decode(&bytes.freeze()).map(Some);
                return piece.map_err(|why| bad(format!("the contents cannot be read: {why}")));
            }
        }
    }
}

fn decode(bytes: &Bytes) -> Result<(Piece, Vec<Bytes>), DecodeError> {
    let (piece, bodies) = Piece::decode_with_bodies(bytes)?;
    let bodies = bodies.into_iter().map(|body| bytes.slice_ref(body));
    Ok((piece, bodies.collect()))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use lockstep_model::queue::id::QueueId;

    use super::*;
    use crate::process::memory::Memory;

    #[tokio::test]
    async fn a_piece_is_cut_across_its_bodies_and_charged_until_it_is_sent() {
        let piece = Piece::LastQueue(QueueId(1));
        let lengths = [3, 0, 2 * CHUNK_BYTES, 5, 0];
        let bodies = lengths.map(|length| Bytes::from(vec![length as u8; length]));
        let whole = [encode_versioned(&piece), bodies.concat()].concat();
        let (buffers, (parts, mut sent)) = (Memory::using(10).buffers(), mpsc::channel(1));
        let mut writer = PieceWriter {
            parts: &parts,
            buffers: buffers.clone(),
            offset: 0,
        };
        let mut writing = Box::pin(writer.write(&piece, &bodies));
        for (nth, data) in whole.chunks(CHUNK_BYTES).enumerate() {
            let ends_piece = (&mut writing).now_or_never().is_some();
            assert_eq!(ends_piece, nth == 2);
            assert_eq!(buffers.used(), if ends_piece { 0 } else { whole.len() });
            let expected = pb::BackupPieceChunk {
                offset: (nth * CHUNK_BYTES) as u64,
                data: data.to_vec(),
                crc: crc32fast::hash(data),
                ends_piece,
            };
            let part = sent.try_recv().unwrap().unwrap().part.unwrap().part;
            assert_eq!(part, Some(Part::PieceChunk(expected)));
        }
    }
}
