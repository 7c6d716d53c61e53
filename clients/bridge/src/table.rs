//! The running calls and the objects of one client, by their numbers.
//!
//! Invariant: a number that the host has freed, or any number once the client is closing, never gets an object. So a
//! lock that is granted while its call is cancelled is released again.

use std::{any::Any, collections::HashMap, ops::Deref, sync::Arc};

use futures::future::AbortHandle;
use lockstep_client::Reason;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::Error;

/// Most memory for running calls: sixteen times what a producer buffers. Only a program that never awaits gets there.
const MAX_RUNNING_BYTES: usize = 256 << 20;
/// What a running call takes beside its arguments.
const CALL_OVERHEAD: usize = 1_024;

/// An object, shared with the calls that use it.
pub(crate) struct Object<T: ?Sized = dyn Any + Send + Sync> {
    value: Arc<T>,
    /// Cancelled when it leaves the table.
    removed: CancellationToken,
    /// The handle of the object that it came from.
    parent: Option<u64>,
}

impl Object {
    pub(crate) fn new(value: impl Any + Send + Sync, parent: Option<u64>) -> Self {
        Self {
            value: Arc::new(value),
            removed: CancellationToken::new(),
            parent,
        }
    }
}

impl<T> Object<T> {
    /// Runs a wait that may never end by itself. None if the object is closed first.
    pub(crate) async fn while_open<F: Future>(&self, wait: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.removed.cancelled() => None,
            output = wait => Some(output),
        }
    }
}

impl<T> Deref for Object<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

#[derive(Default)]
pub(crate) struct Table(Mutex<State>);

#[derive(Default)]
struct State {
    /// With the memory that each counts for.
    running: HashMap<u64, (AbortHandle, usize)>,
    running_bytes: usize,
    objects: HashMap<u64, Object>,
    is_closing: bool,
}

impl State {
    fn end_call(&mut self, id: u64) -> Option<AbortHandle> {
        let (abort, bytes) = self.running.remove(&id)?;
        self.running_bytes -= bytes;
        Some(abort)
    }
}

impl Table {
    /// Refuses a call for which there is no room. It is asked before the call can take effect.
    pub(crate) fn admit(&self) -> Result<(), Error> {
        if self.0.lock().running_bytes < MAX_RUNNING_BYTES {
            return Ok(());
        }
        let mib = MAX_RUNNING_BYTES >> 20;
        Err(Error::refused(
            &Reason::Overloaded,
            format!(
                "this client's unfinished calls take {mib} MiB: wait for some before you make more"
            ),
        ))
    }

    pub(crate) fn begin(&self, id: u64, abort: AbortHandle, argument_bytes: usize) {
        let (mut state, bytes) = (self.0.lock(), argument_bytes + CALL_OVERHEAD);
        state.running_bytes += bytes;
        state.running.insert(id, (abort, bytes));
    }

    /// Ends a call, and keeps its object. None if the host has freed the call.
    pub(crate) fn complete(&self, id: u64, object: Option<Object>) -> Option<Result<(), Error>> {
        let mut state = self.0.lock();
        state.end_call(id)?;
        Some(Self::keep(&mut state, id, object))
    }

    /// Keeps the object of a call that never had to wait.
    pub(crate) fn insert(&self, id: u64, object: Object) -> Result<(), Error> {
        Self::keep(&mut self.0.lock(), id, Some(object))
    }

    fn keep(state: &mut State, id: u64, object: Option<Object>) -> Result<(), Error> {
        if state.is_closing && object.is_some() {
            return Err(Error::closed("client"));
        }
        state.objects.extend(object.map(|object| (id, object)));
        Ok(())
    }

    pub(crate) fn get<T: Any + Send + Sync>(&self, id: u64) -> Option<Object<T>> {
        let state = self.0.lock();
        let object = state.objects.get(&id)?;
        Some(Object {
            value: Arc::clone(&object.value).downcast().ok()?,
            removed: object.removed.clone(),
            parent: object.parent,
        })
    }

    /// Aborts the call of this number, or removes its object.
    pub(crate) fn free(&self, id: u64) {
        let mut state = self.0.lock();
        let (abort, object) = (state.end_call(id), state.objects.remove(&id));
        drop(state);
        abort.inspect(AbortHandle::abort);
        object.inspect(|object| object.removed.cancel());
    }

    pub(crate) fn free_children(&self, parent: u64) {
        self.remove_where(|object| object.parent == Some(parent));
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.0.lock().is_closing
    }

    /// Removes all objects, for good.
    pub(crate) fn close(&self) {
        self.0.lock().is_closing = true;
        self.remove_where(|_| true);
    }

    fn remove_where(&self, matches: impl Fn(&Object) -> bool) {
        let mut state = self.0.lock();
        let removed: Vec<_> = state.objects.extract_if(|_, it| matches(it)).collect();
        drop(state);
        for (_, object) in &removed {
            object.removed.cancel();
        }
    }

    /// The numbers of the calls that still run, which are forgotten.
    pub(crate) fn take_running(&self) -> Vec<u64> {
        let mut state = self.0.lock();
        state.running_bytes = 0;
        state.running.drain().map(|(id, _)| id).collect()
    }
}
