//! Charges the requests and answers of HTTP and gRPC to the node's pool of buffers.
//!
//! Invariant: an answer stays charged for as long as any part of it lives.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::{
    auth::{answer_dropped, charged},
    error::fault::Fault,
    net::transport::origin::Remote,
    process::memory::{BufferCharge, Buffers, BuffersFull},
};

/// A request exists as it arrived, decoded, and as a log entry.
pub(super) const REQUEST_COPIES: usize = 3;
/// How long a request over HTTP waits for room. Proxies and SDKs give up after a minute.
const MAX_WAIT: Duration = Duration::from_secs(20);
/// Smaller answers are not worth a task that watches them.
const WATCHED_BYTES: usize = 64 << 10;

/// Waits for room for a request of this length, which counts as `least` bytes or more.
pub(super) async fn admit(
    buffers: &Buffers,
    length: usize,
    least: usize,
) -> Result<BufferCharge, Fault> {
    let (mut charge, bytes) = (buffers.charge(), least.max(REQUEST_COPIES * length));
    charge.resize(bytes, MAX_WAIT).await?;
    charge.allow_for(length);
    Ok(charge)
}

/// Reads an admitted request, unless its client is slow while others lack room.
pub(super) async fn arrive<T>(
    charge: &mut BufferCharge,
    reading: impl Future<Output = T>,
) -> Result<T, Fault> {
    tokio::select! {
        biased;
        read = reading => Ok(read),
        () = charge.overstay() => Err(BuffersFull.into()),
    }
}

/// Charges an answer until its connection has taken it. A client that is slow while others are refused is disconnected.
pub(super) fn answer(buffers: &Buffers, remote: &Remote, answer: Bytes) -> Result<Bytes, Fault> {
    let mut charge = buffers.passive_charge();
    charge.cover(answer.len()).map_err(|_| answer_dropped())?;
    if answer.len() < WATCHED_BYTES {
        return Ok(charged(answer, charge));
    }
    Ok(watched(charge, remote, answer))
}

/// As [`answer`], for a consumer. Its other deliveries wait behind these and keep their room, so the size does not matter.
pub(super) fn deliveries(buffers: &Buffers, remote: &Remote, frame: Bytes) -> Result<Bytes, Fault> {
    let mut charge = buffers.passive_charge();
    charge.cover(frame.len()).map_err(|_| answer_dropped())?;
    charge.hold_up_others();
    Ok(watched(charge, remote, frame))
}

fn watched(mut charge: BufferCharge, remote: &Remote, answer: Bytes) -> Bytes {
    charge.allow_for(answer.len());
    let ((unsent, sent), hangup) = (oneshot::channel::<()>(), Arc::clone(&remote.hangup));
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = sent => {}
            () = charge.overstay() => hangup.close(),
        }
    });
    charged(answer, unsent)
}
