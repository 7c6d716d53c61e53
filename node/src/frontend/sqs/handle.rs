//! Receipt handles: a receipt and a checksum, in base64.
//!
//! Invariant: the checksum covers the cluster's id. A restored cluster gives sequences again that the old one gave after
//! its backup, and a handle from there must not delete another message here.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use lockstep_model::{ClusterId, ClusterVersion};

/// Longest handle that is decoded: twice the longest that is given out.
const MAX_HANDLE_BYTES: usize = 160;
/// Goes before a leading `-`, which command lines take for an option. Nodes of cluster version 3 cannot read it.
const ESCAPE: char = '.';

fn checksum(cluster: ClusterId, receipt: &[u8]) -> [u8; 8] {
    let seed = xxhash_rust::xxh3::xxh3_64(&cluster.0);
    xxhash_rust::xxh3::xxh3_64_with_seed(receipt, seed).to_le_bytes()
}

pub(super) fn encode(cluster: ClusterId, version: ClusterVersion, receipt: &[u8]) -> String {
    let mut handle = URL_SAFE_NO_PAD.encode([&checksum(cluster, receipt)[..], receipt].concat());
    if handle.starts_with('-') && version >= ClusterVersion::V4 {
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
    fn no_new_handle_begins_with_a_dash_and_old_ones_still_work() {
        let cluster = ClusterId([7; 16]);
        let has_dashes = [ClusterVersion::V3, ClusterVersion::V4].map(|version| {
            let dashes = (0..1_000_u32).map(u32::to_le_bytes).filter(|receipt| {
                let handle = encode(cluster, version, receipt);
                assert_eq!(decode(cluster, &handle).unwrap(), receipt[..]);
                handle.starts_with('-')
            });
            dashes.count() > 0
        });
        assert_eq!(has_dashes, [true, false]);
    }
}
