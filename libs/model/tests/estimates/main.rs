//! Compares the estimates by which a node admits state with the bytes that are really allocated for that state.
//!
//! `cargo test -p lockstep-model --test estimates -- --nocapture` prints all figures.

#[cfg(test)]
mod allocator;
#[cfg(test)]
mod collections;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod locks;
#[cfg(test)]
mod queues;
#[cfg(test)]
mod table;
#[cfg(test)]
mod world;
