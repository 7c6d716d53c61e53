//! Which register an element raises, and how many elements a set of registers stands for.
//!
//! The estimator is that of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
//!
//! Invariant: the hash, its seed and the order of the arithmetic are Redis's, so equal elements give equal counts.

/// Bits of the hash that choose the register.
const INDEX_BITS: usize = 14;
/// The other bits, whose trailing zeros are counted.
const VALUE_BITS: usize = 64 - INDEX_BITS;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
const SEED: u64 = 0xadc8_3b19;

/// Austin Appleby's `MurmurHash64A`.
fn hash(bytes: &[u8]) -> u64 {
    const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;
    let mix = |word: u64| word ^ (word >> 47);
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(MULTIPLIER);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let word = mix(u64::from_le_bytes(*word).wrapping_mul(MULTIPLIER));
        hash = (hash ^ word.wrapping_mul(MULTIPLIER)).wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        let last = rest
            .iter()
            .rfold(0, |word: u64, byte| (word << 8) | u64::from(*byte));
        hash = (hash ^ last).wrapping_mul(MULTIPLIER);
    }
    mix(mix(hash).wrapping_mul(MULTIPLIER))
}

/// The register of an element, and the least value that it has once the element is added.
pub(super) fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = hash(element);
    let zeros = ((hash >> INDEX_BITS) | (1 << VALUE_BITS)).trailing_zeros();
    ((hash % REGISTERS as u64) as usize, zeros as u8 + 1)
}

/// How many distinct elements were added, about.
pub(super) fn count(registers: &[u8]) -> i64 {
    let mut histogram = [0_u32; VALUE_BITS + 2];
    for value in registers {
        if let Some(count) = histogram.get_mut(usize::from(*value)) {
            *count += 1;
        }
    }
    let [empty, between @ .., full] = histogram.map(f64::from);
    let all = REGISTERS as f64;
    let top = all * tau((all - full) / all);
    let sum = between.iter().rfold(top, |sum, count| (sum + count) * 0.5);
    let alpha = 0.5 / std::f64::consts::LN_2;
    (alpha * all * all / (sum + all * sigma(empty / all))).round() as i64
}

/// Corrects for this share of registers being empty.
fn sigma(share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut weight, mut sum) = (share, 1.0, share);
    loop {
        power *= power;
        let next = sum + power * weight;
        if next <= sum {
            return sum;
        }
        (sum, weight) = (next, 2.0 * weight);
    }
}

/// Corrects for all but this share of registers being full.
fn tau(share: f64) -> f64 {
    if share <= 0.0 || share >= 1.0 {
        return 0.0;
    }
    let (mut root, mut weight, mut sum) = (share, 1.0, 1.0 - share);
    loop {
        (root, weight) = (root.sqrt(), 0.5 * weight);
        let next = sum - (1.0 - root) * (1.0 - root) * weight;
        if next >= sum {
            return sum / 3.0;
        }
        sum = next;
    }
}
