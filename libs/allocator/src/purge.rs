//! Sets how soon mimalloc returns freed pages to the system, which it calls purging.
//!
//! Invariant: the delay is never longer than the one that the process has started with.

use std::{ffi::c_long, sync::LazyLock};

use mimalloc::{
    option_get, option_set,
    sys::{mi_option_arena_purge_min_size, mi_option_arena_purge_mult, mi_option_purge_delay},
};

/// Not 0, at which mimalloc would never purge the pages that are already waiting.
const PROMPT_MS: c_long = 10;
/// The smallest range that mimalloc manages.
const SLICE_KIB: c_long = 64;

/// Has every free range purged as soon as the delay is over. By default mimalloc waits four times as long, and where the
/// kernel has huge pages it keeps all ranges below 2 MiB, which is most of what a deletion frees.
pub fn purge_fully() {
    option_set(mi_option_arena_purge_mult, 1);
    option_set(mi_option_arena_purge_min_size, SLICE_KIB);
}

/// Frees the calling thread's empty pages, and purges those whose delay is over.
pub fn collect() {
    mimalloc::collect(false);
}

/// Has freed pages purged after 10 ms, or else after the usual second.
pub fn purge_promptly(is_on: bool) {
    static USUAL_MS: LazyLock<c_long> = LazyLock::new(|| option_get(mi_option_purge_delay));
    let delay = match is_on {
        true => PROMPT_MS.min(*USUAL_MS),
        false => *USUAL_MS,
    };
    if option_get(mi_option_purge_delay) != delay {
        option_set(mi_option_purge_delay, delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_returns_to_mimallocs_default() {
        let delays = [false, true, false].map(|is_on| {
            purge_promptly(is_on);
            option_get(mi_option_purge_delay)
        });
        assert_eq!(delays, [1_000, PROMPT_MS, 1_000]);
    }
}
