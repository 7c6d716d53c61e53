//! Text on its way into and out of a program: the files that people name, errors, and logs.
//!
//! Invariant: no input is read or repeated without a bound, and a terminal obeys nothing that is repeated.

pub mod file;
#[cfg(feature = "programs")]
pub mod log;
#[cfg(feature = "programs")]
pub mod stderr;
