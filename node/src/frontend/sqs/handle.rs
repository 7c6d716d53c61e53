//! Receipt handles: a receipt and a checksum, in base64.
//!
//! Invariant: the checksum covers the cluster's id. A restored cluster gives sequences again that the old one gave after
//! its backup, and a handle from there must not delete another message here.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use lockstep_model::ClusterId;

/// Longest handle that is decoded: twice the longest that is given out.
const MAX_HANDLE_BYTES: usize = 160;
/// Goes before a leading `-`, which command lines take for an option.
const ESCAPE: char = '.';

fn checksum(cluster: ClusterId, receipt: &[u8]) -> [u8; 8] {
    let seed = xxhash_rust::xxh3::xxh3_64(&cluster.0);
    xxhash_rust::xxh3::xxh3_64_with_seed(receipt, seed).to_le_bytes()
}

pub(super) fn encode(cluster: ClusterId, receipt: &[u8]) -> String {
    let mut handle = URL_SAFE_NO_PAD.encode([&checksum(cluster, receipt)[..], receipt].concat());
    if handle.starts_with('-') {
        handle.insert(0, ESCAPE);
    }
    handle
}

/// The receipt in a handle that this cluster gave out.
pub(super) fn decode(cluster: ClusterId, handle: &str) -> Option<Bytes> {
    if handle.len() > MAX_HANDLE_BYTES {
        return None;
    }
    let handle = handle.strip_prefix(ESCAPE).unwrap_or(handle);
    let bytes = URL_SAFE_NO_PAD.decode(handle).ok()?;
    let (found, receipt) = bytes.split_first_chunk::<8>()?;
    (*found == checksum(cluster, receipt)).then(|| Bytes::copy_from_slice(receipt))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leading_dash_is_escaped_and_a_handle_works_either_way() {
        let (cluster, mut escaped) = (ClusterId([7; 16]), 0);
        for receipt in (0..1_000_u32).map(u32::to_le_bytes) {
            let handle = encode(cluster, &receipt);
            assert!(!handle.starts_with('-'), "{handle}");
            assert_eq!(decode(cluster, &handle).unwrap(), receipt[..]);
            if let Some(bare) = handle.strip_prefix(ESCAPE) {
                assert_eq!(decode(cluster, bare).unwrap(), receipt[..]);
                escaped += 1;
            }
        }
        assert!(escaped > 0);
    }
}
