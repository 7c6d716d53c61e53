//! One key of the cache, as it is where one thing happens after the other. All values are numbers.

use std::fmt;

use crate::linear::Object;

/// What a key holds; none if it has no value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Key(pub Option<i64>);

/// What a client did, and what it was answered. Where the answer is missing, it is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deed {
    /// It read this.
    Get(Option<i64>),
    /// It wrote this.
    Put(i64),
    /// It wrote a value if there was another. True if there was.
    Swap {
        /// What had to be there.
        from: i64,
        /// What it wrote.
        to: i64,
        /// The answer.
        done: Option<bool>,
    },
    /// It added 1, which came to this.
    Add(Option<i64>),
    /// It deleted the value. True if there was one.
    Delete(Option<bool>),
}

impl Object for Key {
    type Deed = Deed;

    fn after(&self, deed: &Deed) -> Option<Self> {
        let fits = |told: Option<bool>, is: bool| told.is_none_or(|told| told == is);
        match *deed {
            Deed::Get(seen) => (seen == self.0).then_some(*self),
            Deed::Put(value) => Some(Self(Some(value))),
            Deed::Swap { from, to, done } => {
                let is_there = self.0 == Some(from);
                let after = if is_there { Self(Some(to)) } else { *self };
                fits(done, is_there).then_some(after)
            }
            Deed::Add(told) => {
                let sum = self.0.unwrap_or(0) + 1;
                let fits = told.is_none_or(|told| told == sum);
                fits.then_some(Self(Some(sum)))
            }
            Deed::Delete(done) => fits(done, self.0.is_some()).then_some(Self(None)),
        }
    }

    fn only_looks(deed: &Deed) -> bool {
        match deed {
            Deed::Get(_) => true,
            Deed::Swap { done, .. } | Deed::Delete(done) => *done == Some(false),
            Deed::Put(_) | Deed::Add(_) => false,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("no value"),
            Some(value) => value.fmt(f),
        }
    }
}

impl Deed {
    /// The same where the answer never came. A read has no other sense than its answer.
    #[must_use]
    pub const fn without_answer(self) -> Self {
        match self {
            Self::Get(_) | Self::Put(_) => self,
            Self::Swap { from, to, .. } => Self::Swap {
                from,
                to,
                done: None,
            },
            Self::Add(_) => Self::Add(None),
            Self::Delete(_) => Self::Delete(None),
        }
    }
}
