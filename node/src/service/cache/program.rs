//! Programs: code that reads and writes several keys atomically, on the node of their home.
//!
//! A [`Database`] is a namespace as a front end uses it. `submit` queues a program on this node, and its queue's task
//! either has the `runner` fold what waits into one transaction, or has it sent to the home (`remote`). The
//! `flow` releases what a transaction has brought about.
//!
//! Invariant: a program is tried again only if its last attempt has surely changed nothing, or its home can tell.

mod budget;
mod check;
mod database;
mod execution;
mod flow;
mod flush;
mod language;
mod pending;
pub(crate) mod queue;
mod recall;
mod receipts;
mod refresh;
mod remote;
mod runner;
mod source;
mod submit;
pub(crate) mod task;
mod window;

pub use lockstep_model::cache::{
    store::transact::MAX_KEYS,
    view::{Entry, Undeclared, View, WriteError},
};

pub use self::database::{Database, Page, TooLarge};
pub(crate) use self::remote::serve;
pub(super) use self::{
    check::check_supported,
    refresh::refresh,
    submit::{submit, submit_fenced, submit_uncounted},
};
