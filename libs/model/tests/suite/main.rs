//! Tests of the model through its public interface: properties against a naive model, the formats,
//! and one test for each rule that random histories seldom reach.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "a test names the variants that it expects; any other fails it"
)]

#[cfg(test)]
mod arbitrary;
#[cfg(test)]
mod backup;
#[cfg(test)]
mod barriers;
#[cfg(test)]
mod chase;
#[cfg(test)]
mod cluster_versions;
mod conversions;
#[cfg(test)]
mod deadlocks;
#[cfg(test)]
mod format;
#[cfg(test)]
mod heavy;
#[cfg(test)]
mod history;
#[cfg(test)]
mod jobs;
#[cfg(test)]
mod lines;
#[cfg(test)]
mod locks;
#[cfg(test)]
mod naive;
#[cfg(test)]
mod replacing;
#[cfg(test)]
mod requests;
#[cfg(test)]
mod seed;
#[cfg(test)]
mod semaphores;
#[cfg(test)]
mod sessions;
#[cfg(test)]
mod succession;
#[cfg(test)]
mod tenants;
#[cfg(test)]
mod topics;
#[cfg(test)]
mod world;
