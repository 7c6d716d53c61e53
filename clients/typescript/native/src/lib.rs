//! [`lockstep_bridge::Bridge`] as a class for Node.js. `src/bridge/library.ts` declares it.
//!
//! Invariant: the client's thread only queues a wake-up for the event loop, and a panic becomes an exception.

mod arguments;
mod results;

use std::time::Duration;

use lockstep_bridge::{Error, ErrorKind, Event, Value};
use napi::{
    Env, Result, Status, Unknown,
    bindgen_prelude::{Function, Object},
    threadsafe_function::ThreadsafeFunctionCallMode,
};
use napi_derive::napi;

/// One client. When its worker thread is terminated, it is dropped, and so closes in the background.
#[napi]
pub struct Bridge(lockstep_bridge::Bridge);

#[napi]
impl Bridge {
    /// `notify` runs on the event loop when there are events, and does not keep that loop alive.
    #[napi(constructor, catch_unwind)]
    pub fn new(notify: Function<'_, (), ()>) -> Result<Self> {
        let notify = notify.build_threadsafe_function().weak::<true>().build()?;
        let bridge = lockstep_bridge::Bridge::new(move || {
            // It fails only if the event loop has ended.
            notify.call((), ThreadsafeFunctionCallMode::NonBlocking);
        });
        bridge
            .map(Self)
            .map_err(|error| napi::Error::from_reason(error.message))
    }

    /// Gives `[failure, value]`, or null if the reply will be an event.
    #[napi(catch_unwind)]
    pub fn call<'env>(
        &self,
        env: &'env Env,
        id: i64,
        target: i64,
        operation: String,
        arguments: Object<'_>,
    ) -> Result<Option<[Unknown<'env>; 2]>> {
        let (id, target) = (id.cast_unsigned(), target.cast_unsigned());
        let reply = match arguments::read(&arguments) {
            Ok(fields) => self.0.call(id, target, &operation, fields, Duration::ZERO),
            Err(error) if error.status == Status::InvalidArg => Some(Err(Error {
                kind: ErrorKind::InvalidArgument,
                reason: "INVALID_ARGUMENT".to_owned(),
                message: error.reason.clone(),
            })),
            Err(error) => return Err(error),
        };
        reply.map(|reply| results::reply(env, reply)).transpose()
    }

    /// Cancels a call, or drops the object that it has made.
    #[napi(catch_unwind)]
    pub fn free(&self, id: i64) {
        self.0.free(id.cast_unsigned());
    }

    /// Gives three items for each event: a call's number, its failure and its value. A warning has the number 0.
    #[napi(catch_unwind)]
    pub fn events<'env>(&self, env: &'env Env) -> Result<Vec<Unknown<'env>>> {
        let mut items = Vec::new();
        for event in self.0.events() {
            let (id, reply) = match event {
                Event::Reply(id, reply) => (id, reply),
                Event::Warning(text) => (0, Ok(Value::Text(text))),
            };
            items.push(results::value(env, id.into())?);
            items.extend(results::reply(env, reply)?);
        }
        Ok(items)
    }

    /// Begins to close the client. The reply to `id` is the last event.
    #[napi(catch_unwind)]
    pub fn close(&self, id: i64) {
        self.0.close(id.cast_unsigned());
    }
}
