//! Reading a request's body.
//!
//! Invariant: a body that is too large is refused as soon as that is known, and none of the excess is kept.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use http_body_util::BodyExt as _;
use tokio::time::timeout;

use super::{
    error::{Error, Kind},
    request::MAX_REQUEST_BYTES,
};

/// How long a body may take to arrive.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Most bytes of a refused body that are discarded before its connection is closed.
const MAX_DISCARDED_BYTES: usize = 64 << 20;

/// How much memory [`read`] may take.
pub(super) fn needed_bytes(body: &Body) -> usize {
    match body.size_hint().exact().map(usize::try_from) {
        Some(Ok(length)) if length <= MAX_REQUEST_BYTES => length,
        Some(_) => 0,
        None => MAX_REQUEST_BYTES,
    }
}

pub(super) async fn read(mut body: Body) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let keep = |chunk: &[u8]| bytes.extend_from_slice(chunk);
    if consume(&mut body, MAX_REQUEST_BYTES, keep).await.is_some() {
        return Ok(bytes);
    }
    // Most clients read the response only after they have sent everything. They would see a broken pipe, and retry.
    tokio::spawn(async move { consume(&mut body, MAX_DISCARDED_BYTES, |_| ()).await });
    Err(Kind::RequestEntityTooLarge.because(format!(
        "A request must have at most {MAX_REQUEST_BYTES} bytes, and arrive within {TIMEOUT:?}."
    )))
}

/// None if the body is longer than `limit`, is late, or breaks off.
async fn consume(body: &mut Body, mut limit: usize, mut take: impl FnMut(&[u8])) -> Option<()> {
    if body.size_hint().lower() > limit as u64 {
        return None;
    }
    let reading = async {
        while let Some(frame) = body.frame().await {
            let chunk = frame.ok()?.into_data().unwrap_or_default();
            limit = limit.checked_sub(chunk.len())?;
            take(&chunk);
        }
        Some(())
    };
    timeout(TIMEOUT, reading).await.ok()?
}
