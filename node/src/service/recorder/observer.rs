//! Samples and times the requests of a call or a stream.
//!
//! Invariant: only names that the caller may see are recorded, so nobody can put an entry before another tenant's eyes.

use std::{sync::Arc, time::Duration};

use lockstep_model::rule::What;
use lockstep_proto::diagnostics::v1::{Kind, SlowRequest};
use smallvec::SmallVec;

use super::{
    Recorder,
    hottest::{KEY_INTERVAL, REQUEST_INTERVAL, sample},
    key_prefix,
    slow_log::Slow,
    subject::Subject,
};
use crate::{auth::Access, process::clock};

/// A name and a key that have at most so many bytes together are kept without an allocation.
const INLINE_BYTES: usize = 64;

/// Cheap to clone. Each stream has its own, so that busy streams share no reference count.
#[derive(Clone)]
pub struct Observer(Arc<(Arc<Recorder>, Access)>);

/// Times a request until it is dropped. So one that its client gives up counts too.
#[must_use]
pub struct Timing {
    observer: Observer,
    operation: &'static str,
    kind: Kind,
    /// Its name, and then its key: the request itself is gone when it turns out slow.
    text: SmallVec<[u8; INLINE_BYTES]>,
    name_bytes: usize,
    /// By the coarse clock: its start, plus the wait that it has asked for.
    counts_from: Duration,
}

impl Observer {
    /// For a caller, with its rights in the service that it calls.
    #[must_use]
    pub fn new(recorder: &Arc<Recorder>, access: Access) -> Self {
        Self(Arc::new((Arc::clone(recorder), access)))
    }

    /// A request begins. None if it may wait for ever.
    #[must_use]
    pub fn begin(&self, operation: &'static str, subject: &Subject<'_>) -> Option<Timing> {
        if subject.batch.is_empty()
            && let Some(weight) = sample(subject.operations, REQUEST_INTERVAL)
        {
            self.count(subject, subject.key, weight);
        }
        for one in subject.batch {
            if let Some(weight) = sample(1, KEY_INTERVAL) {
                self.count(subject, &one.key, weight);
            }
        }
        let counts_from = subject.wait?.checked_add(clock::coarse())?;
        let mut text = SmallVec::from_slice(subject.name.as_bytes());
        text.extend_from_slice(key_prefix(subject.key));
        Some(Timing {
            observer: self.clone(),
            operation,
            kind: subject.kind,
            text,
            name_bytes: subject.name.len(),
            counts_from,
        })
    }

    #[cold]
    fn count(&self, subject: &Subject<'_>, key: &[u8], weight: u64) {
        let (recorder, access) = &*self.0;
        let (user, named) = (
            access.name().map(AsRef::as_ref),
            (subject.kind, subject.name),
        );
        match subject.kind != Kind::Unspecified && self.may_see(subject.name.as_bytes()) {
            true => recorder.hottest.count(user, named, key, weight),
            false => (recorder.hottest).count(user, (Kind::Unspecified, ""), &[], weight),
        }
    }

    fn may_see(&self, name: &[u8]) -> bool {
        self.0.1.may_see(&What::Name(name))
    }
}

impl Timing {
    #[cold]
    fn log(&self, duration: Duration) {
        let (recorder, access) = &*self.observer.0;
        let (name, key) = self.text.split_at(self.name_bytes);
        if self.kind != Kind::Unspecified && !self.observer.may_see(name) {
            return;
        }
        let slow = Slow {
            operation: self.operation,
            is_redis: false,
            kind: self.kind,
            name: str::from_utf8(name).unwrap_or_default(),
            user: access.name().map_or("", AsRef::as_ref),
            count: 1,
            duration,
        };
        recorder.slow_log.add(&slow, &|| SlowRequest {
            key: key.to_vec(),
            client_address: access
                .address()
                .map(|it| it.to_string())
                .unwrap_or_default(),
            ..SlowRequest::default()
        });
    }
}

impl Drop for Timing {
    fn drop(&mut self) {
        let duration = clock::coarse().checked_sub(self.counts_from);
        let threshold = self.observer.0.0.slow_log.threshold();
        if let Some(duration) = duration.filter(|it| *it >= threshold) {
            self.log(duration);
        }
    }
}
