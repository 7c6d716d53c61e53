//! How a seed's process logs and ends. Any panic is a finding, and so is any error that the node's own code logs, except
//! for reports of the damage that was injected.
//!
//! Invariant: logging does not change a run.

use std::{
    backtrace::Backtrace,
    fmt::{Debug, Write as _},
    io::{self, Write as _},
    panic,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tracing::{Event, Level, Metadata, Subscriber, field::Field, span, subscriber::Interest};
use tracing_subscriber::filter::Targets;

use crate::{
    leases,
    os::{self, HostId},
};

/// The module that warns when a follower lacks entries that it has acknowledged. Only a move, a rebuild or an older copy may
/// cause that.
const LOG_REVERSION: &str = "openraft::progress::entry::update";
/// The module that reports a move, and its words.
const MOVE: (&str, &str) = ("lockstep_node::server::replica_host", "has moved away");

/// What a node says about damage on its disk, until that is repaired.
const DAMAGE_REPORTS: [&str; 7] = [
    "corrupt record",
    "the replica stays closed",
    "the replica has stopped",
    "damage cannot be repaired yet",
    "cannot be read",
    "cannot read",
    "cannot trim a log entry",
];

/// The host whose disk was damaged.
static DAMAGED: OnceLock<HostId> = OnceLock::new();

/// From now on this host may report damage, and rebuild its replicas. A run has one such host.
pub fn expect_damage(host: HostId) {
    assert_eq!(*DAMAGED.get_or_init(|| host), host);
}

/// True once a node was put back on an older copy of its directory.
static HAS_GONE_BACK: AtomicBool = AtomicBool::new(false);

/// From now on a follower may lack entries that it has acknowledged.
pub fn expect_older_copy() {
    HAS_GONE_BACK.store(true, Ordering::Relaxed);
}

fn is_about_injected_damage(line: &str) -> bool {
    DAMAGED.get() == Some(&os::position().host)
        && DAMAGE_REPORTS.iter().any(|words| line.contains(words))
}

/// What a seed's process writes to its standard output.
#[derive(Default, Serialize, Deserialize)]
pub struct Report {
    pub simulated: Duration,
    pub trace: u64,
    pub findings: Vec<String>,
}

/// Ends the run, from any thread.
pub fn finish(findings: Vec<String>) -> ! {
    let position = os::position();
    os::unsimulated(|| {
        let report = Report {
            simulated: position.time,
            trace: position.trace,
            findings,
        };
        // If this fails, the campaign is gone.
        let _ = serde_json::to_writer(io::stdout(), &report);
        let _ = io::stdout().flush();
    });
    os::exit()
}

/// Ends the run with a finding about the calling thread's host.
pub fn fail(what: impl FnOnce() -> String) -> ! {
    let os::Position { time, host, .. } = os::position();
    finish(os::unsimulated(|| {
        vec![format!("{host} at {time:.3?}: {}", what())]
    }))
}

/// Catches panics and logs from now on, and prints the lines that `printed` selects.
pub fn install(printed: Targets) {
    panic::set_hook(Box::new(|panic| {
        fail(|| format!("{panic}\n{}", Backtrace::force_capture()))
    }));
    tracing::subscriber::set_global_default(Logger {
        printed,
        has_moved: AtomicBool::new(false),
    })
    .expect("there is no other subscriber");
}

struct Logger {
    printed: Targets,
    /// True once a node has deleted a replica.
    has_moved: AtomicBool,
}

impl Logger {
    /// openraft also logs ordinary network failures as errors.
    fn is_finding(&self, metadata: &Metadata<'_>) -> bool {
        match *metadata.level() {
            Level::ERROR => metadata.target().starts_with("lockstep_node"),
            Level::WARN => {
                metadata.target() == LOG_REVERSION
                    && !self.has_moved.load(Ordering::Relaxed)
                    && !HAS_GONE_BACK.load(Ordering::Relaxed)
                    && DAMAGED.get().is_none()
            }
            _ => false,
        }
    }

    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && (leases::wants(metadata)
                || self.is_finding(metadata)
                || metadata.target() == MOVE.0
                || self.prints(metadata))
    }

    fn prints(&self, metadata: &Metadata<'_>) -> bool {
        self.printed
            .would_enable(metadata.target(), metadata.level())
    }
}

impl Subscriber for Logger {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.wants(metadata) {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    /// The event's arguments are evaluated next, and may allocate.
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_wanted = self.wants(metadata);
        os::set_counting(!is_wanted);
        is_wanted
    }

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        if leases::wants(metadata) {
            leases::check(event).unwrap_or_else(|violation| fail(|| violation.to_string()));
            return os::set_counting(true);
        }
        let mut line = format!("{} {}:", metadata.level(), metadata.target());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        if self.is_finding(metadata) && !is_about_injected_damage(&line) {
            fail(|| line);
        }
        self.has_moved
            .fetch_or(line.contains(MOVE.1), Ordering::Relaxed);
        if self.prints(metadata) {
            let os::Position { time, host, .. } = os::position();
            let line = format!("{:10.6} {host} {line}\n", time.as_secs_f64());
            let _ = io::stderr().write_all(line.as_bytes());
        }
        os::set_counting(true);
    }

    // No span is enabled.
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}
