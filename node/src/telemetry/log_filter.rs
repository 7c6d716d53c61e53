//! Keeps openraft's warnings and heartbeats from flooding the log.
//!
//! Invariant: the first warning of each place in openraft's code is logged at once, and at most
//! [`BURST`] per interval after that. With many shards and one node away openraft warns hundreds of
//! times a second about that one node. All messages of our own are logged, and all errors but those of calls to a stopped Raft.

use std::{
    collections::HashMap,
    fmt::Debug,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tracing::{Event, Level, Metadata, callsite::Identifier, field::Field};
use tracing_subscriber::{
    filter::LevelFilter,
    layer::{Context, Filter},
};

/// Lines per place and interval: a few, because they may concern several shards.
const BURST: u32 = 3;
/// The interval.
const INTERVAL: Duration = crate::telemetry::throttle::EVERY;
/// Where openraft logs an error for each call that finds Raft stopped, as peers' calls do during every orderly stop. The
/// caller gets that error too, and the replica's host reports a Raft that has failed.
const RAFT_CALLS: &str = "openraft::raft::raft_inner";
/// Marks the one error of [`RAFT_CALLS`] that the host cannot report: a running Raft has dropped a reply.
const STILL_RUNNING: &str = "while RaftCore is running";
/// Where openraft logs each command that it is given.
const RAFT_CORE: &str = "openraft::core::raft_core";
/// Marks the line of [`RAFT_CORE`] for a periodic heartbeat, which every leader triggers several times a second.
const HEARTBEAT: &str = "cmd: Heartbeat";

/// See the module. Remembers one entry for each place in the code that warns, which are few.
#[derive(Debug, Default)]
pub struct Thinned(Mutex<HashMap<Identifier, Heard>>);

#[derive(Debug)]
struct Heard {
    since: Instant,
    times: u32,
}

impl Thinned {
    fn lets(&self, place: Identifier, now: Instant) -> bool {
        let mut places = self.0.lock();
        let heard = places.entry(place).or_insert(Heard {
            since: now,
            times: 0,
        });
        if now.saturating_duration_since(heard.since) >= INTERVAL {
            *heard = Heard {
                since: now,
                times: 0,
            };
        }
        heard.times = heard.times.saturating_add(1);
        heard.times <= BURST
    }
}

fn mentions(event: &Event<'_>, words: &str) -> bool {
    let mut is_found = false;
    event.record(&mut |_: &Field, value: &dyn Debug| {
        is_found |= format!("{value:?}").contains(words);
    });
    is_found
}

impl<S> Filter<S> for Thinned {
    fn enabled(&self, about: &Metadata<'_>, _context: &Context<'_, S>) -> bool {
        let thinned = about.is_event()
            && *about.level() == Level::WARN
            && about.target().starts_with("openraft");
        !thinned || self.lets(about.callsite(), Instant::now())
    }

    fn event_enabled(&self, event: &Event<'_>, _context: &Context<'_, S>) -> bool {
        let about = event.metadata();
        match (*about.level(), about.target()) {
            (Level::ERROR, RAFT_CALLS) => mentions(event, STILL_RUNNING),
            (Level::INFO, RAFT_CORE) => !mentions(event, HEARTBEAT),
            _ => true,
        }
    }

    /// Without one, the other filter's would not count, and what it never lets through would be looked at each time.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::TRACE)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::{Arc, Mutex as StdMutex},
    };

    use tracing_subscriber::{Layer as _, layer::SubscriberExt as _};

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<StdMutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_lasting_warning_of_openraft_is_told_a_few_times_and_ours_always() {
        let lines = Lines::default();
        let writer = lines.clone();
        let layer = tracing_subscriber::fmt::layer()
            .with_writer(move || writer.clone())
            .with_filter(Thinned::default());
        let subscriber = tracing_subscriber::registry().with(layer);
        tracing::subscriber::with_default(subscriber, || {
            for _ in 0..100 {
                tracing::warn!(target: "openraft::replication", "a node is away");
                tracing::warn!(target: "openraft::core", "another thing");
                tracing::error!(target: "openraft::core", "an error");
                tracing::error!(target: "openraft::raft::raft_inner", "raft stopped");
                tracing::error!(target: "openraft::raft::raft_inner", "no reply while RaftCore is running");
                tracing::info!(target: "openraft::core::raft_core", "cmd: Heartbeat");
                tracing::info!(target: "openraft::core::raft_core", "cmd: Elect");
                tracing::warn!("one of ours");
            }
        });
        let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        let count = |words: &str| text.matches(words).count();
        assert_eq!(count("a node is away"), BURST as usize);
        assert_eq!(count("another thing"), BURST as usize);
        assert_eq!((count("an error"), count("one of ours")), (100, 100));
        assert_eq!((count("raft stopped"), count("no reply")), (0, 100));
        assert_eq!((count("Heartbeat"), count("Elect")), (0, 100));
    }
}
