//! Redis's commands and Lua, on a view of the cache's keys.
//!
//! A `program` is a sequence of parsed commands. The `interpreter` runs it wherever its view is: at the home for writes, and
//! on any replica for reads. The Redis port parses commands, and keeps the state of connections.
//!
//! Invariant: nothing here has an effect beside its view and its events. Neither Lua nor a command enters the log.

pub(crate) mod commands;
pub(crate) mod fault;
pub(crate) mod frames;
pub(crate) mod glob;
pub(crate) mod interpreter;
pub(crate) mod lru;
pub(crate) mod notifications;
pub(crate) mod number;
pub(crate) mod program;
pub(crate) mod publish;
pub(crate) mod reply;
pub(crate) mod reply_charge;
pub(crate) mod script;
pub(crate) mod store;
mod unblock;
