//! Tests of the cache's memory through its public interface: random histories against a naive model. The
//! protocol between agents and homes is explored by the model check.

#[cfg(test)]
mod calls;
#[cfg(test)]
mod checkpoints;
#[cfg(test)]
mod collections;
#[cfg(test)]
mod expiry;
#[cfg(test)]
mod history;
#[cfg(test)]
mod homes;
#[cfg(test)]
mod inline;
#[cfg(test)]
mod keep_alives;
#[cfg(test)]
mod limits;
#[cfg(test)]
mod naive;
#[cfg(test)]
mod near;
#[cfg(test)]
mod read_leases;
#[cfg(test)]
mod receipts;
#[cfg(test)]
mod redis;
#[cfg(test)]
mod repeats;
#[cfg(test)]
#[path = "../suite/seed.rs"]
mod seed;
#[cfg(test)]
mod store;
#[cfg(test)]
mod tombstones;
#[cfg(test)]
mod transactions;
#[cfg(test)]
mod ttl;
