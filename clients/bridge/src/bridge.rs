//! One client's thread, and the way of a call to it and back.
//!
//! A call first runs on its caller's thread. So calls reach the SDK in the order in which they were made, and a hit in a
//! near cache changes no thread. A call that has to wait for long moves to the client's thread.
//!
//! Invariant: a call that the host does not free gets exactly one reply, as a result or as an event.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, abortable},
};
use lockstep_client::TaskContext;
use parking_lot::Mutex;
use tokio::{
    runtime::{self, Runtime},
    sync::mpsc,
};
use tracing::{Dispatch, dispatcher};

use crate::{
    Error, Event, Fields, Value,
    arguments::Arguments,
    call::{Call, Reply, Started},
    events::Events,
    log::WarningSubscriber,
    operations,
    table::Table,
};

/// How long closing waits for releases and confirmations: the default TTL, after which the cluster frees locks anyway.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often it looks meanwhile: about the time of a commit.
const CLOSE_POLL: Duration = Duration::from_millis(2);
/// Marks the owner of a call that names no `caller`, and so is a thread of control of its own.
const WITHOUT_CALLER: u64 = 1 << 63;

/// One client. Dropping it closes the client in the background.
pub struct Bridge {
    runtime: runtime::Handle,
    log: Dispatch,
    table: Arc<Table>,
    events: Arc<Events>,
    /// None once it is closed.
    orders: Mutex<Option<mpsc::UnboundedSender<Order>>>,
}

/// For the client's thread. Unlike tokio's own queue, a channel wakes that thread once for many calls.
enum Order {
    /// [`Table::admit`] bounds these.
    Run(BoxFuture<'static, ()>),
    /// With the number of the call that is answered at the end.
    Close(u64),
}

impl Bridge {
    /// Starts a client's thread. The first call is `client.connect`.
    ///
    /// `notify` is called, on any thread, when there are [events](Self::events) again. It must not block, and must not
    /// enter the host's runtime.
    ///
    /// # Errors
    /// If the system has no thread or file descriptor left.
    pub fn new(notify: impl Fn() + Send + Sync + 'static) -> Result<Self, Error> {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Error::internal)?;
        let (orders, received) = mpsc::unbounded_channel();
        let events = Arc::new(Events::new(notify));
        let bridge = Self {
            runtime: runtime.handle().clone(),
            log: Dispatch::new(WarningSubscriber(Arc::clone(&events))),
            table: Arc::default(),
            events: Arc::clone(&events),
            orders: Mutex::new(Some(orders)),
        };
        let (log, table) = (bridge.log.clone(), Arc::clone(&bridge.table));
        let serve =
            move || dispatcher::with_default(&log, || serve(runtime, received, &table, &events));
        let thread = thread::Builder::new().name("lockstep".to_owned());
        thread.spawn(serve).map_err(Error::internal)?;
        Ok(bridge)
    }

    /// Calls an operation of the object `target`, under a number `id` that the host has not used before.
    ///
    /// Returns the result if it is there within `patience`, for which this thread blocks. Otherwise the result comes as
    /// an [`Event::Reply`], possibly before this returns.
    ///
    /// Every operation also takes `traceparent`, the caller's span, and `caller`, a number for its thread of control.
    /// Locks that one caller takes without a session of its own count as nested, for the search for deadlocks.
    pub fn call(
        &self,
        id: u64,
        target: u64,
        operation: &str,
        arguments: Fields,
        patience: Duration,
    ) -> Option<Result<Value, Error>> {
        let bytes = arguments.iter().map(|(_, value)| value.size()).sum();
        let call = Call {
            target,
            arguments: Arguments(arguments),
            table: Arc::clone(&self.table),
        };
        let attempt = || {
            let mut work = self.start(id, operation, call)?;
            let Poll::Ready(reply) = poll_for(&mut work, patience) else {
                return self.move_to_thread(id, work, bytes).map(|()| None);
            };
            let Reply { value, object } = reply?;
            object.map_or(Ok(()), |object| self.table.insert(id, object))?;
            Ok(Some(value))
        };
        self.enter(attempt).and_then(|result| result).transpose()
    }

    /// Cancels the call of this number, or drops the object that it has made: a lock is released, a message is given
    /// back. The host ignores a reply to it that is still on its way.
    pub fn free(&self, id: u64) {
        if let Err(error) = self.enter(|| self.table.free(id)) {
            self.events.push(Event::Warning(error.message));
        }
    }

    /// Takes the events that have come since the last time.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        self.events.take()
    }

    /// Closes all objects, and ends the waits on them. Writes and messages that are under way get ten seconds to
    /// finish. The reply to `id` is the last event, and comes when the client's thread ends. False if it was closed
    /// before: there is no reply then.
    pub fn close(&self, id: u64) -> bool {
        let orders = self.orders.lock().take();
        orders.is_some_and(|orders| {
            // Here, so that no lock counts as held once this returns.
            let _panic_is_printed = self.enter(|| self.table.close());
            orders.send(Order::Close(id)).is_ok()
        })
    }

    /// Runs the SDK's code on the host's thread.
    fn enter<T>(&self, work: impl FnOnce() -> T) -> Result<T, Error> {
        let _runtime = self.runtime.enter();
        let work = || dispatcher::with_default(&self.log, work);
        catch_unwind(AssertUnwindSafe(work)).map_err(panicked)
    }

    fn start(&self, id: u64, operation: &str, mut call: Call) -> Started {
        let context = TaskContext {
            task: call.optional("caller")?.unwrap_or(id | WITHOUT_CALLER),
            traceparent: call.optional("traceparent")?,
        };
        if operations::adds_work(operation) {
            self.table.admit()?;
        }
        let work = operations::start(operation, &mut call)?;
        call.finish()?;
        Ok(context.scope(work).boxed())
    }

    fn move_to_thread(
        &self,
        id: u64,
        work: BoxFuture<'static, Result<Reply, Error>>,
        bytes: usize,
    ) -> Result<(), Error> {
        let (work, abort) = abortable(AssertUnwindSafe(work).catch_unwind());
        let (table, events) = (Arc::clone(&self.table), Arc::clone(&self.events));
        let task = async move {
            let Ok(reply) = work.await else { return };
            let (result, object) = match reply.unwrap_or_else(|panic| Err(panicked(panic))) {
                Ok(Reply { value, object }) => (Ok(value), object),
                Err(error) => (Err(error), None),
            };
            if let Some(kept) = table.complete(id, object) {
                events.push(Event::Reply(id, kept.and(result)));
            }
        };
        // Held until the order is sent, so that it is ahead of the one to close.
        let orders = self.orders.lock();
        let orders = orders.as_ref().ok_or_else(Error::cut_short)?;
        self.table.begin(id, abort, bytes);
        let sent = orders.send(Order::Run(task.boxed()));
        sent.map_err(|_| Error::internal("its thread has ended"))
    }
}

fn serve(
    runtime: Runtime,
    mut orders: mpsc::UnboundedReceiver<Order>,
    table: &Table,
    events: &Events,
) {
    let metrics = runtime.metrics();
    let closer = runtime.block_on(async {
        let closer = loop {
            match orders.recv().await {
                Some(Order::Run(task)) => drop(tokio::spawn(task)),
                Some(Order::Close(id)) => break Some(id),
                None => break None,
            }
        };
        table.close();
        // What was dropped releases, flushes and disconnects in tasks of its own.
        let give_up = Instant::now() + CLOSE_TIMEOUT;
        while metrics.num_alive_tasks() > 0 && Instant::now() < give_up {
            tokio::time::sleep(CLOSE_POLL).await;
        }
        closer
    });
    runtime.shutdown_background();
    for id in table.take_running() {
        events.push(Event::Reply(id, Err(Error::cut_short())));
    }
    if let Some(id) = closer {
        events.push(Event::Reply(id, Ok(Value::Null)));
    }
}

struct Unparker(Thread);

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Polls on this thread: once, and then until `patience` is over.
fn poll_for<T>(work: &mut BoxFuture<'_, T>, patience: Duration) -> Poll<T> {
    if patience.is_zero() {
        return work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    }
    let (waker, started) = (Arc::new(Unparker(thread::current())).into(), Instant::now());
    loop {
        let polled = work.as_mut().poll(&mut Context::from_waker(&waker));
        let left = patience.saturating_sub(started.elapsed());
        if polled.is_ready() || left.is_zero() {
            return polled;
        }
        thread::park_timeout(left);
    }
}

fn panicked(panic: Box<dyn Any + Send>) -> Error {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    Error::internal(text.unwrap_or("a panic"))
}
