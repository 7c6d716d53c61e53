//! Makes the calling task the owner of its locks, so that the deadlock detector sees nested ones.
//!
//! A task is recognized by its waker. Unlike tokio's task id, that exists in `block_on`, and differs among the futures
//! of a `FuturesUnordered`. The branches of a `join!` do share it.
//!
//! Invariant: a task's owner never asks for a lock that it may hold, so these locks are never re-entrant. Once a task is
//! seen to run several things at once, its requests get no owner until it holds nothing.

use std::{
    collections::HashMap,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{session::Handle, task_context::TaskContext};

/// How long a request waits for its task's dropped guards to be released, before it goes on without an owner.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often it looks meanwhile: about the time of a commit.
const RELEASE_POLL: Duration = Duration::from_millis(2);

/// How a task is recognized.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum TaskKey {
    /// By the address of its waker.
    Waker(usize),
    /// By its [`TaskContext`].
    Foreign(u64),
}

/// The tasks that hold or wait for locks.
#[derive(Default)]
pub(crate) struct TaskOwners {
    tasks: HashMap<TaskKey, Task>,
    last_id: u64,
}

struct Task {
    /// New whenever the task has held nothing, so that releases still in flight are not counted as its holds.
    id: u64,
    session: Arc<Handle>,
    /// Its live claims, counted by lock.
    claims: HashMap<String, usize>,
    /// Claims that were dropped since its last request.
    dropped: Vec<String>,
    is_acquiring: bool,
    is_concurrent: bool,
}

/// Counts a lock as a task's, from its request until its guard is dropped.
pub(crate) struct Claim {
    owners: Arc<Mutex<TaskOwners>>,
    /// Kept so that no other task gets its address.
    _waker: Waker,
    id: u64,
    key: TaskKey,
    name: String,
    is_granted: bool,
}

/// How a task's request is to be sent.
pub(crate) struct TaskRequest {
    pub(crate) session: Arc<Handle>,
    pub(crate) owner: Option<String>,
    /// True if the task holds other locks in that session.
    pub(crate) is_nested: bool,
    /// One for each name.
    pub(crate) claims: Vec<Claim>,
}

impl TaskOwners {
    /// Registers a request of the calling task. A task that holds locks stays in their session.
    pub(crate) async fn claim(
        owners: &Arc<Mutex<Self>>,
        session: Arc<Handle>,
        names: &[&str],
    ) -> TaskRequest {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let (mut request, dropped) = Self::register(owners, &waker, session, names);
        if request.owner.is_some() && !dropped.is_empty() {
            // Until then the cluster counts them as held, and could find a cycle that is none.
            let released = async {
                while request.session.is_giving_up(&dropped) {
                    sleep(RELEASE_POLL).await;
                }
            };
            let is_released = timeout(RELEASE_TIMEOUT, released).await.is_ok();
            if let Some(claim) = request.claims.first() {
                claim.with_task(|task| {
                    task.is_concurrent |= !is_released;
                    task.dropped.retain(|name| !dropped.contains(name));
                });
            }
            request.owner = request.owner.filter(|_| is_released);
        }
        request
    }

    fn register(
        owners: &Arc<Mutex<Self>>,
        waker: &Waker,
        session: Arc<Handle>,
        names: &[&str],
    ) -> (TaskRequest, Vec<String>) {
        let key = TaskContext::task().map_or(TaskKey::Waker(waker.data().addr()), TaskKey::Foreign);
        let mut all = owners.lock();
        if all
            .tasks
            .get(&key)
            .is_some_and(|task| !task.session.is_alive())
        {
            all.tasks.remove(&key);
        }
        all.last_id += 1;
        let id = all.last_id;
        let task = all.tasks.entry(key).or_insert_with(|| Task {
            id,
            session: Arc::clone(&session),
            claims: HashMap::new(),
            dropped: Vec::new(),
            is_acquiring: false,
            is_concurrent: false,
        });
        task.is_concurrent |= std::mem::replace(&mut task.is_acquiring, true);
        let held = names.iter().find(|name| task.claims.contains_key(**name));
        if let (Some(lock), false) = (held, task.is_concurrent) {
            tracing::warn!(
                lock,
                "this task asks for a lock that it holds, and may wait for itself: set an owner to re-enter it, or an empty one if the guard was handed on"
            );
            task.is_concurrent = true;
        }
        let mut request = TaskRequest {
            session,
            owner: None,
            is_nested: false,
            claims: Vec::new(),
        };
        if !task.is_concurrent {
            request.session = Arc::clone(&task.session);
            request.owner = Some(format!("lockstep-task-{}", task.id));
            request.is_nested = !task.claims.is_empty();
        }
        for name in names {
            *task.claims.entry((*name).to_owned()).or_default() += 1;
            request.claims.push(Claim {
                owners: Arc::clone(owners),
                _waker: waker.clone(),
                key,
                id: task.id,
                name: (*name).to_owned(),
                is_granted: false,
            });
        }
        (request, task.dropped.clone())
    }
}

impl Claim {
    pub(crate) fn granted(mut self) -> Self {
        self.with_task(|task| task.is_acquiring = false);
        self.is_granted = true;
        self
    }

    /// Changes the task's entry, and removes it with its last claim.
    fn with_task(&self, change: impl FnOnce(&mut Task)) {
        let (mut all, key) = (self.owners.lock(), self.key);
        if let Some(task) = all.tasks.get_mut(&key).filter(|task| task.id == self.id) {
            change(task);
            if task.claims.is_empty() {
                all.tasks.remove(&key);
            }
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.with_task(|task| {
            task.is_acquiring &= self.is_granted;
            if let Some(count @ 2..) = task.claims.remove(&self.name) {
                task.claims.insert(self.name.clone(), count - 1);
            }
            if !task.is_concurrent {
                task.dropped.push(self.name.clone());
            }
        });
    }
}
