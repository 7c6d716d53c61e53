//! [`lockstep_bridge::Bridge`] as a class for Node.js, which `src/bridge/library.ts` declares. Requests and results are
//! buffers in the format of [`wire`].
//!
//! Invariant: the client's thread only queues a wake-up for the event loop, and a panic becomes an exception.

use std::time::Duration;

use lockstep_bridge::wire;
use mimalloc::MiMalloc;
use napi::{
    Env, Error, Result,
    bindgen_prelude::{BufferSlice, Function},
    threadsafe_function::ThreadsafeFunctionCallMode,
};
use napi_derive::napi;

/// Each call makes small allocations that another thread frees, which is the worst case for the system's allocator.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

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
            .map_err(|error| Error::from_reason(error.message))
    }

    /// The request is the first `length` bytes of `buffer`. Gives the result, or null if that will be an event.
    #[napi(catch_unwind)]
    pub fn call<'env>(
        &self,
        env: &'env Env,
        id: i64,
        target: i64,
        buffer: BufferSlice<'_>,
        length: u32,
    ) -> Result<Option<BufferSlice<'env>>> {
        let request = buffer.get(..length as usize).map(<[u8]>::to_vec);
        let (operation, arguments) = request
            .and_then(wire::decode_request)
            .ok_or_else(|| Error::from_reason("the request is malformed"))?;
        let (id, target) = (id.cast_unsigned(), target.cast_unsigned());
        self.0
            .call(id, target, &operation, arguments, Duration::ZERO)
            .map(|result| BufferSlice::copy_from(env, wire::encode_result(&result)))
            .transpose()
    }

    /// Cancels a call, or drops the object that it has made.
    #[napi(catch_unwind)]
    pub fn free(&self, id: i64) {
        self.0.free(id.cast_unsigned());
    }

    /// Takes the events that have come since the last time.
    #[napi(catch_unwind)]
    pub fn events<'env>(&self, env: &'env Env) -> Result<BufferSlice<'env>> {
        BufferSlice::copy_from(env, wire::encode_events(&self.0.events()))
    }

    /// Begins to close the client. The reply to `id` is the last event.
    #[napi(catch_unwind)]
    pub fn close(&self, id: i64) {
        self.0.close(id.cast_unsigned());
    }
}
