//! What every reconcile shares.
//!
//! Invariant: nothing in here decides: what is decided depends on what is read each time.

use std::{
    collections::HashMap,
    fmt::Display,
    sync::atomic::{AtomicBool, Ordering},
};

use kube::{Client, runtime::events::Recorder};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    controllers::cluster::memory::Memory, job::Images, metrics::Metrics, sentinel::Sentinel,
    served::Served,
};

/// How the reconciles of an object have gone since it was last as wanted.
#[derive(Debug, Default)]
struct Efforts {
    failures: u32,
    steps: u32,
}

/// What every reconcile shares.
pub struct Context {
    /// To the API server.
    pub client: Client,
    /// For events.
    pub recorder: Recorder,
    /// The image of clusters that name none.
    pub default_image: String,
    /// The images of Jobs.
    pub images: Images,
    /// Who keeps clusters here: `namespace/name` of the lease.
    pub keeper: String,
    /// What is counted.
    pub metrics: &'static Metrics,
    /// What was seen of clusters over time.
    pub memory: Memory,
    /// Watches the members.
    pub sentinel: Sentinel,
    served: watch::Sender<Served>,
    is_stale_definition_known: AtomicBool,
    /// By kind, namespace and name of the object.
    efforts: Mutex<HashMap<String, Efforts>>,
}

impl Context {
    /// A context.
    #[must_use]
    pub fn new(
        client: Client,
        recorder: Recorder,
        default_image: String,
        keeper: String,
        sentinel: Sentinel,
        served: Served,
    ) -> Self {
        Self {
            client,
            recorder,
            default_image,
            images: Images::default(),
            keeper,
            metrics: crate::metrics::get(),
            memory: Memory::default(),
            sentinel,
            served: watch::Sender::new(served),
            is_stale_definition_known: AtomicBool::new(false),
            efforts: Mutex::default(),
        }
    }

    /// What the API server serves, as last asked.
    #[must_use]
    pub fn served(&self) -> Served {
        *self.served.borrow()
    }

    /// Tells when the API server serves something else.
    #[must_use]
    pub fn watch_served(&self) -> watch::Receiver<Served> {
        self.served.subscribe()
    }

    /// Notes what the API server serves.
    pub fn serves(&self, served: Served) {
        self.served.send_if_modified(|known| {
            let is_other = *known != served;
            *known = served;
            is_other
        });
    }

    /// Notes that the definition of `SyncCluster` lacks what this operator writes. True the first time.
    pub fn definition_is_stale(&self) -> bool {
        !self.is_stale_definition_known.swap(true, Ordering::Relaxed)
    }

    /// Counts failures in a row to reconcile an object, which an `ObjectRef` names.
    pub fn failed(&self, object: &impl Display) -> u32 {
        let mut efforts = self.efforts.lock();
        let of_object = efforts.entry(object.to_string()).or_default();
        of_object.failures = of_object.failures.saturating_add(1);
        of_object.steps = 0;
        of_object.failures
    }

    /// Counts steps in a row that were taken for an object, and after which it is still not as wanted.
    pub fn stepped(&self, object: &impl Display) -> u32 {
        let mut efforts = self.efforts.lock();
        let of_object = efforts.entry(object.to_string()).or_default();
        of_object.steps = of_object.steps.saturating_add(1);
        of_object.steps
    }

    /// Failures in a row so far.
    #[must_use]
    pub fn failures(&self, object: &impl Display) -> u32 {
        let efforts = self.efforts.lock();
        let of_object = efforts.get(&object.to_string());
        of_object.map_or(0, |efforts| efforts.failures)
    }

    /// An object is as wanted, or gone.
    pub fn succeeded(&self, object: &impl Display) {
        self.efforts.lock().remove(&object.to_string());
    }
}
