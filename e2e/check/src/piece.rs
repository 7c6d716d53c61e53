//! Parts of a state that most of the states after it have in common.
//!
//! Invariant: two pieces are equal if their hashes are: what is explored is told apart by hashes anyway.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    ops::Deref,
    sync::Arc,
};

/// Something that is cheap to clone, to compare and to hash.
#[derive(Clone, Debug)]
pub struct Piece<T>(Arc<(u64, T)>);

impl<T: Clone + Hash> Piece<T> {
    /// Hashes it once.
    pub fn new(it: T) -> Self {
        let mut hasher = DefaultHasher::new();
        it.hash(&mut hasher);
        Self(Arc::new((hasher.finish(), it)))
    }

    /// Changes a copy of it, and keeps that.
    pub fn change<R>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut it = self.0.1.clone();
        let result = change(&mut it);
        *self = Self::new(it);
        result
    }
}

impl<T> Deref for Piece<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.1
    }
}

impl<T> PartialEq for Piece<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.0 == other.0.0
    }
}

impl<T> Eq for Piece<T> {}

impl<T> Hash for Piece<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0.0);
    }
}
