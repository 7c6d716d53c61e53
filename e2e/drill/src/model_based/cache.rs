//! The cache: the reference model, the calls that are checked against it, and the comparison of all that it shows.
//!
//! Invariant: which keys are evicted, and which write meets a limit first, is the cluster's choice within the 10 % that
//! the manual allows. Everything else is exact.

mod calls;
mod compare;
mod reference;
mod transact;

pub(super) use self::{
    calls::call,
    compare::{compare_counts, compare_values, observe},
    reference::Namespaces,
};
