//! The space on a node's volume: its budget, what is free, and the reserve.

pub(super) mod ballast;
pub(super) mod budget;
pub(super) mod space;
