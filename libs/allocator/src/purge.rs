//! Sets how soon mimalloc returns freed pages to the system, which it calls purging.
//!
//! Invariant: the delay is never longer than the one that the process has started with.

use std::{
    ffi::{c_int, c_long},
    sync::LazyLock,
};

// It links mimalloc, but has no name for this option.
use libmimalloc_sys as _;

/// `mi_option_purge_delay` of `mimalloc.h`.
const PURGE_DELAY: c_int = 15;
/// Not 0, at which mimalloc would never purge the pages that are already waiting.
const PROMPT_MS: c_long = 10;

// SAFETY: these are mimalloc's signatures. Any thread may collect at any time, and the other two check the option. An option
// is one aligned word, which other threads only read as a hint for when to purge.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// Frees the calling thread's empty pages, and purges those whose delay is over.
pub fn collect() {
    mi_collect(false);
}

/// Has freed pages purged after 10 ms, or else after the usual second.
pub fn purge_promptly(is_on: bool) {
    static USUAL_MS: LazyLock<c_long> = LazyLock::new(|| mi_option_get(PURGE_DELAY));
    let delay = match is_on {
        true => PROMPT_MS.min(*USUAL_MS),
        false => *USUAL_MS,
    };
    if mi_option_get(PURGE_DELAY) != delay {
        mi_option_set(PURGE_DELAY, delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The default also shows that a new mimalloc has not renumbered its options.
    #[test]
    fn the_delay_returns_to_mimallocs_default() {
        let delays = [false, true, false].map(|is_on| {
            purge_promptly(is_on);
            mi_option_get(PURGE_DELAY)
        });
        assert_eq!(delays, [1_000, PROMPT_MS, 1_000]);
    }
}
