//! What is left of memory or of disk space, and the one rule that says who may still take some.
//!
//! Below the soft limit everybody grows. Between it and the hard limit, a user grows only while it is smaller than what is
//! free. This is the dynamic threshold of Choudhury and Hahne ("Dynamic queue length thresholds for shared-memory packet
//! switches", 1998): it needs no setting, lets one user have nearly everything, and always leaves something for the next.
//!
//! Invariant: of two users, the larger is refused first.

/// In bytes. More of it compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Headroom {
    /// Until the soft limit.
    pub soft: u64,
    /// Until the hard limit; at least `soft`.
    pub hard: u64,
}

impl Headroom {
    /// Of a node that has not reported yet. It refuses nobody, but is not [ample](Self::is_ample).
    pub const UNKNOWN: Self = Self {
        soft: u64::MAX / 2,
        hard: u64::MAX,
    };

    /// What `used` bytes leave below the two limits.
    #[must_use]
    pub const fn new(used: u64, soft_limit: u64, hard_limit: u64) -> Self {
        Self {
            soft: soft_limit.saturating_sub(used),
            hard: hard_limit.saturating_sub(used),
        }
    }

    /// What is left after so many more bytes.
    #[must_use]
    pub const fn less(self, bytes: u64) -> Self {
        Self::new(bytes, self.soft, self.hard)
    }

    /// Bytes that are left to small users alone.
    const fn margin(self) -> u64 {
        self.hard.saturating_sub(self.soft)
    }

    /// True while the soft limit is twice as far away as the hard limit is beyond it: further than writers get between two
    /// reports of a node.
    #[must_use]
    pub const fn is_ample(self) -> bool {
        !self.is_short() && self.soft / 2 >= self.margin()
    }

    /// True at the soft limit.
    #[must_use]
    pub const fn is_short(self) -> bool {
        self.soft == 0
    }

    /// True at the hard limit.
    #[must_use]
    pub const fn is_used_up(self) -> bool {
        self.hard == 0
    }

    /// True if a user may add so many bytes. Its size is asked for only at the soft limit. No single write takes more than
    /// half of what is left to small users.
    #[must_use]
    pub fn admits(self, size: impl FnOnce() -> u64, bytes: u64) -> bool {
        bytes <= self.soft.saturating_add(self.margin() / 2)
            && (!self.is_short() || size() < self.hard)
    }

    /// What is left after the largest write that passes the soft limit. A user that can hold its size, by evicting, stops
    /// growing when this refuses it, and so never takes the node to that limit.
    #[must_use]
    pub const fn looking_ahead(self) -> Self {
        self.less(self.margin() / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn using(used: u64) -> Headroom {
        Headroom::new(used, 800, 900)
    }

    #[test]
    fn each_further_user_gets_half_of_what_is_left() {
        let mut used = 0;
        let sizes = [(); 4].map(|()| {
            let mut size = 0;
            while using(used).admits(|| size, 1) {
                (size, used) = (size + 1, used + 1);
            }
            size
        });
        assert_eq!(sizes, [800, 50, 25, 13]);
        assert!(using(used).admits(|| 0, 1) && !using(900).admits(|| 0, 0));
    }

    #[test]
    fn one_write_takes_at_most_half_of_the_margin() {
        let largest = |used| {
            (0..)
                .take_while(|bytes| using(used).admits(|| 0, *bytes))
                .last()
        };
        assert_eq!([0, 800, 880].map(largest), [Some(850), Some(50), Some(10)]);
    }

    #[test]
    fn the_states_follow_each_other() {
        let state = |used| {
            let it = using(used);
            [
                it.is_ample(),
                it.looking_ahead().is_short(),
                it.is_short(),
                it.is_used_up(),
            ]
        };
        assert_eq!(state(600), [true, false, false, false]);
        assert_eq!([state(601), state(749)], [[false; 4]; 2]);
        assert_eq!(state(750), [false, true, false, false]);
        assert_eq!(state(800), [false, true, true, false]);
        assert_eq!(state(900), [false, true, true, true]);
        assert!(!Headroom::UNKNOWN.is_ample() && Headroom::UNKNOWN.admits(|| u64::MAX, 1 << 40));
    }
}
