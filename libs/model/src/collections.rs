//! Collections that keep much state cheaply.

pub(crate) mod allocation;
pub(crate) mod chunked_set;
pub(crate) mod cow_map;
pub(crate) mod cow_tree;
pub mod live_bodies;
pub(crate) mod rows;
pub(crate) mod sequence_set;
