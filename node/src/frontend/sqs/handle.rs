//! Receipt handles: a receipt and a checksum, in base64.
//!
//! Invariant: the checksum covers the cluster's id. A restored cluster gives sequences again that the old one gave after
//! its backup, and a handle from there must not delete another message here.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use lockstep_model::ClusterId;

/// Longest handle that is decoded: twice the longest that is given out.
const MAX_HANDLE_BYTES: usize = 160;

fn checksum(cluster: ClusterId, receipt: &[u8]) -> [u8; 8] {
    let seed = xxhash_rust::xxh3::xxh3_64(&cluster.0);
    xxhash_rust::xxh3::xxh3_64_with_seed(receipt, seed).to_le_bytes()
}

pub(super) fn encode(cluster: ClusterId, receipt: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode([&checksum(cluster, receipt)[..], receipt].concat())
}

/// The receipt in a handle that this cluster gave out.
pub(super) fn decode(cluster: ClusterId, handle: &str) -> Option<Bytes> {
    if handle.len() > MAX_HANDLE_BYTES {
        return None;
    }
    let bytes = URL_SAFE_NO_PAD.decode(handle).ok()?;
    let (found, receipt) = bytes.split_first_chunk::<8>()?;
    (*found == checksum(cluster, receipt)).then(|| Bytes::copy_from_slice(receipt))
}
