//! Counts, samples and times the commands of a connection.
//!
//! Invariants: the clock is read for each batch, never for each of its commands. Only commands that were admitted to a
//! database reach the slow log, or count for its keys.

use std::{
    cell::LazyCell,
    sync::{Arc, LazyLock, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_proto::diagnostics::v1::{Kind, SlowRequest};
use memchr::memmem::Finder;
use prost::Message as _;

use super::Session;
use crate::service::{
    recorder::{
        Recorder,
        command_stats::{Counts, DatabaseStats},
        hottest::{KEY_INTERVAL, sample},
        slow_log::Slow,
    },
    redis::{
        commands::{self, COMMANDS, Command, arguments},
        frames,
        program::{Call, Step},
    },
};

/// Most keys of a sampled command that are counted one by one. The others count only for their user and database.
const MAX_SAMPLED_KEYS: usize = 128;

/// Finds what may be an error behind another reply.
static LATER_ERROR: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\r\n-"));
static EXEC: LazyLock<Option<&'static Command>> = LazyLock::new(|| commands::named(b"exec"));

/// Of a connection, for as long as it keeps its user, its name and its database.
pub(super) struct Observer {
    recorder: Arc<Recorder>,
    stats: DatabaseStats,
    /// The fields that all its entries in the slow log share.
    client: SlowRequest,
    encoded_client: Bytes,
}

/// Times steps until it is dropped. So those that their client gives up count too.
pub(super) struct Timing {
    observer: Arc<Observer>,
    steps: Arc<[Step]>,
    began: Instant,
}

impl Session {
    pub(super) fn observer(&self) -> &Arc<Observer> {
        self.selected.observer.get_or_init(|| {
            let (recorder, namespace) = (self.services.entry.recorder(), &self.selected.namespace);
            let user = self.caller().and_then(|caller| caller.name());
            let client = SlowRequest {
                name: namespace.clone(),
                user: user.map(|name| name.to_string()).unwrap_or_default(),
                client_address: self
                    .remote
                    .address
                    .map(|it| it.to_string())
                    .unwrap_or_default(),
                client_name: self.client.with_profile(|it| it.name.clone()),
                ..SlowRequest::default()
            };
            Arc::new(Observer {
                recorder: Arc::clone(recorder),
                stats: recorder.command_stats.open(namespace, COMMANDS.len()),
                encoded_client: client.encode_to_vec().into(),
                client,
            })
        })
    }

    /// None before the caller is known: a stranger counts in no database.
    pub(super) fn observer_of_known(&self) -> Option<&Arc<Observer>> {
        self.caller.is_some().then(|| self.observer())
    }
}

impl Observer {
    pub(super) fn encoded_client(&self) -> Bytes {
        self.encoded_client.clone()
    }

    fn counts(&self, command: &Command) -> Option<&Counts> {
        self.stats.get(command.index)
    }

    fn add_calls(&self, command: &Command, calls: u64) {
        if let Some(counts) = self.counts(command) {
            counts.calls.fetch_add(calls, Relaxed);
        }
    }

    fn add_time(&self, command: &Command, time: Duration) {
        if let Some(counts) = self.counts(command) {
            let nanoseconds = u64::try_from(time.as_nanos()).unwrap_or_default();
            counts.nanoseconds.fetch_add(nanoseconds, Relaxed);
        }
    }

    pub(super) fn rejected(&self, command: &Command) {
        if let Some(counts) = self.counts(command) {
            counts.rejected.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn failed(&self, command: &Command) {
        if let Some(counts) = self.counts(command) {
            counts.failed.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn admitted(&self, call: &Call) {
        self.add_calls(call.command, 1);
        if let Some(weight) = sample(1, KEY_INTERVAL) {
            self.count_call(call, weight);
        }
    }

    /// Without a key, only the user counts.
    #[cold]
    fn count_call(&self, call: &Call, weight: u64) {
        let mut keys = call.command.keys_in(arguments(&call.request)).peekable();
        if keys.peek().is_none() {
            return self.count(Kind::Unspecified, &[], weight);
        }
        for key in keys.by_ref().take(MAX_SAMPLED_KEYS) {
            self.count(Kind::Namespace, key, weight);
        }
        let others = keys.count() as u64;
        if others > 0 {
            self.count(Kind::Namespace, &[], others * weight);
        }
    }

    #[cold]
    fn count(&self, kind: Kind, key: &[u8], weight: u64) {
        let user = Some(&*self.client.user).filter(|name| !name.is_empty());
        let hottest = &self.recorder.hottest;
        hottest.count(user, (kind, &self.client.name), key, weight);
    }

    /// `GET`s were admitted and answered on their fast path.
    pub(super) fn got(&self, get: &'static Command, keys: &[&[u8]], time: Duration) {
        self.add_calls(get, keys.len() as u64);
        self.add_time(get, time);
        for key in keys {
            if let Some(weight) = sample(1, KEY_INTERVAL) {
                self.count(Kind::Namespace, key, weight);
            }
        }
        if let Some(first) = keys.first().filter(|_| self.is_slow(time)) {
            let request = vec![Bytes::from(get.name), Bytes::copy_from_slice(first)];
            let command = get;
            self.log(&Call { command, request }, keys.len(), time);
        }
    }

    /// A command that the connection runs itself has ended.
    pub(super) fn ran_alone(&self, call: &Call, time: Duration, has_failed: bool) {
        self.add_time(call.command, time);
        if has_failed {
            self.failed(call.command);
        }
        let is_flush = call.command.name == "flushall" && !has_failed;
        if self.is_slow(time) && (call.needs_database() || is_flush) {
            self.log(call, 1, time);
        }
    }

    /// Steps have run together. Their commands get equal parts of the time, and the first that writes stands for all.
    pub(super) fn ran(&self, steps: &[Step], time: Duration) {
        let calls = || steps.iter().flat_map(Step::calls);
        let count = calls().count();
        let each = time / u32::try_from(count.max(1)).unwrap_or(u32::MAX);
        // Pipelines repeat their commands, and other connections count in the same place.
        let (mut commands, mut run) = (calls().map(|call| call.command).peekable(), 0);
        while let Some(command) = commands.next() {
            run += 1;
            if commands
                .peek()
                .is_none_or(|next| next.index != command.index)
            {
                self.add_time(command, each * std::mem::take(&mut run));
            }
        }
        if self.is_slow(time) {
            let on_keys =
                || calls().filter(|it| it.needs_database() && !it.command.uses_channels());
            let first = on_keys().find(|call| call.command.writes());
            if let Some(call) = first.or_else(|| on_keys().next()) {
                self.log(call, count, time);
            }
        }
    }

    /// Counts the errors among the encoded replies of steps; none: all have failed.
    pub(super) fn answered(&self, steps: &[Step], replies: Option<&[u8]>) {
        let mut rest = replies.unwrap_or_default();
        let has_later_error =
            LazyCell::new(|| replies.is_none_or(|it| LATER_ERROR.find(it).is_some()));
        for (left, step) in (0..steps.len()).rev().zip(steps) {
            let command = match step {
                Step::Single(call) => Some(call.command),
                Step::Transaction { .. } => *EXEC,
            };
            let mark = rest.first().copied().unwrap_or(b'-');
            if let Some(command) = command.filter(|_| mark == b'-') {
                self.failed(command);
            }
            // Skipping an array element by element takes far longer than a search.
            if left == 0 || (matches!(mark, b'*' | b'%' | b'~') && !*has_later_error) {
                return;
            }
            frames::next(&mut rest);
        }
    }

    pub(super) fn time(self: &Arc<Self>, steps: &Arc<[Step]>) -> Timing {
        Timing {
            observer: Arc::clone(self),
            steps: Arc::clone(steps),
            began: Instant::now(),
        }
    }

    fn is_slow(&self, time: Duration) -> bool {
        time >= self.recorder.slow_log.threshold()
    }

    #[cold]
    fn log(&self, call: &Call, count: usize, duration: Duration) {
        let slow = Slow {
            operation: call.command.name,
            is_redis: true,
            kind: Kind::Namespace,
            name: &self.client.name,
            user: &self.client.user,
            count: count as u64,
            duration,
        };
        let slow_log = &self.recorder.slow_log;
        slow_log.add(&slow, &|| call.logged(&self.client));
    }
}

impl Timing {
    /// See [`Observer::answered`].
    pub(super) fn answered(self, replies: Option<&[u8]>) {
        self.observer.answered(&self.steps, replies);
    }
}

impl Drop for Timing {
    fn drop(&mut self) {
        self.observer.ran(&self.steps, self.began.elapsed());
    }
}
