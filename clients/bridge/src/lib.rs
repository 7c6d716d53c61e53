//! The Rust SDK as calls and replies, for the bindings of other languages.
//!
//! A binding, the *host*, makes one [`Bridge`] for each client. It numbers its calls, and names an operation and its
//! arguments in each. The modules of `operations` list them. An operation that makes an object, such as a held lock,
//! leaves it under the call's number, which is then the object's *handle*. [`Bridge::free`] ends a call or an object.
//!
//! Invariants: the thread that renews sessions and leases never runs the host's code or waits for it, so neither a
//! blocked event loop nor a garbage collector loses a lock. A panic in an operation becomes its call's error.

mod arguments;
mod bridge;
mod call;
mod error;
mod events;
mod log;
mod operations;
mod table;
#[cfg(test)]
mod tests;
mod value;
pub mod wire;

pub use self::{
    bridge::Bridge,
    error::{Error, ErrorKind},
    events::Event,
    value::{Fields, Value},
};
