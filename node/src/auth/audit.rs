//! The audit log: a line of JSON for each denial, each act of administration, and each use of chosen names.
//!
//! Invariants: no call waits for it; a line that finds no room is dropped and counted. A caller uses up its own share
//! of the queue and nobody else's, and administration has room that other events cannot use up. No line has a value, a
//! message, a secret or a control character.

mod file;

use std::{
    io::{self, Write as _},
    net::SocketAddr,
    num::NonZeroU32,
    sync::{Arc, atomic::AtomicUsize},
    thread,
    time::Duration,
};

use governor::{DefaultDirectRateLimiter, RateLimiter};
use lockstep_model::rule::{Service, What};
use lockstep_text_io::log::json_line;
use serde::Serialize;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use self::file::LogFile;
use super::{
    gate::Identity,
    limits::{AUDITED_REFUSALS, Charge},
};
use crate::{
    process::{clock, config::AuthConfig},
    telemetry::{metrics, throttle::Throttle},
};

/// Bytes of the lines that wait to be written: some 50,000 ordinary ones.
const MAX_WAITING_BYTES: usize = 16 << 20;
/// So many of them are kept for administration that succeeded.
const RESERVED_BYTES: usize = 4 << 20;
/// What one caller may have of them: for administration that succeeded, and again for the rest.
const SHARE_BYTES: usize = 2 << 20;
/// Less than any line has, so that bytes bound the queue.
const MIN_LINE_BYTES: usize = 64;
/// A refusal counts against [`AUDITED_REFUSALS`] once for each so many bytes of its line.
const REFUSAL_BYTES: usize = 512;
/// How long a stopping node waits for the last lines.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// The call that a line is about.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Call {
    pub(super) method: &'static str,
    pub(super) from: Option<SocketAddr>,
}

/// The right that a call needs.
#[derive(Serialize)]
pub(super) struct Right {
    pub(super) service: &'static str,
    pub(super) verb: &'static str,
    pub(super) names: Option<String>,
}

/// What happened.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum Event<'a> {
    Unauthenticated {
        why: &'a str,
    },
    Denied(Right),
    Allowed(Right),
    ForeignSession {
        allowed: bool,
        owner: &'a str,
    },
    Administered {
        request: serde_json::Value,
        outcome: String,
    },
}

/// The `outcome` of administration that succeeded.
pub(super) const OK: &str = "Ok";

impl Event<'_> {
    /// A caller can cause any number of these at no cost, so their rate is bounded.
    fn is_refusal(&self) -> bool {
        match self {
            Self::Denied(_) => true,
            Self::ForeignSession { allowed, .. } => !allowed,
            Self::Administered { outcome, .. } => outcome != OK,
            // Failed logins are bounded where they are refused.
            Self::Unauthenticated { .. } | Self::Allowed(_) => false,
        }
    }
}

/// What one caller uses of the log.
pub(super) struct Share {
    refusals: DefaultDirectRateLimiter,
    /// Waiting bytes of administration that succeeded.
    administered: Arc<AtomicUsize>,
    /// Waiting bytes of the rest.
    other: Arc<AtomicUsize>,
}

impl Default for Share {
    fn default() -> Self {
        Self {
            refusals: RateLimiter::direct(AUDITED_REFUSALS),
            administered: Arc::default(),
            other: Arc::default(),
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    at_ms: u64,
    #[serde(flatten)]
    event: Event<'a>,
    who: Option<&'a str>,
    proof: Option<&'static str>,
    #[serde(flatten)]
    call: Call,
}

enum Message {
    /// With its room in the queue and in its caller's share.
    Line(Vec<u8>, [Charge; 2]),
    /// Dropped once everything before it is written.
    Flush(oneshot::Sender<()>),
}

/// See the module.
pub(super) struct Audit {
    queue: mpsc::Sender<Message>,
    waiting_bytes: Arc<AtomicUsize>,
    prefixes: Vec<String>,
}

impl Audit {
    /// Starts the thread that writes; it ends when this is dropped.
    pub(super) fn open(config: &AuthConfig) -> io::Result<Self> {
        let sink = match &config.audit_file {
            Some(path) => Sink::File(LogFile::open(path)?),
            None => Sink::StandardOutput,
        };
        let (queue, waiting) = mpsc::channel(MAX_WAITING_BYTES / MIN_LINE_BYTES);
        thread::Builder::new()
            .name("audit".to_owned())
            .spawn(|| sink.run(waiting))?;
        let prefixes = config
            .audit_prefixes
            .iter()
            .map(|prefix| prefix.trim_end_matches('*').to_owned());
        Ok(Self {
            queue,
            waiting_bytes: Arc::default(),
            prefixes: prefixes.collect(),
        })
    }

    /// True if this may touch a name whose use is audited.
    pub(super) fn follows(&self, service: Service, what: &What<'_>) -> bool {
        self.prefixes
            .iter()
            .map(String::as_bytes)
            .any(|prefix| match what {
                What::Name(name) => name.starts_with(prefix),
                What::Prefix(asked) => asked.starts_with(prefix) || prefix.starts_with(asked),
                What::All => service != Service::Cluster,
                What::Something => false,
            })
    }

    pub(super) fn record(
        &self,
        call: Call,
        identity: Option<&Identity>,
        share: &Share,
        event: Event<'_>,
    ) {
        let line = Line {
            at_ms: clock::now().0,
            event,
            who: identity.map(|identity| &*identity.name),
            proof: identity.map(|identity| identity.proof.as_str()),
            call,
        };
        if self.enqueue(&line, share).is_none() {
            metrics::get().audit_dropped.inc();
        }
    }

    fn enqueue(&self, line: &Line<'_>, share: &Share) -> Option<()> {
        let is_refusal = line.event.is_refusal();
        let bytes = json_line(&serde_json::to_string(line).ok()?).into_bytes();
        if is_refusal {
            let cost = u32::try_from(bytes.len().div_ceil(REFUSAL_BYTES)).ok()?;
            share.refusals.check_n(NonZeroU32::new(cost)?).ok()?.ok()?;
        }
        let (own, most) = if matches!(line.event, Event::Administered { .. }) && !is_refusal {
            (&share.administered, MAX_WAITING_BYTES)
        } else {
            (&share.other, MAX_WAITING_BYTES - RESERVED_BYTES)
        };
        let room = [
            Charge::try_take(own, bytes.len(), SHARE_BYTES)?,
            Charge::try_take(&self.waiting_bytes, bytes.len(), most)?,
        ];
        self.queue.try_send(Message::Line(bytes, room)).ok()
    }

    pub(super) async fn flush(&self) {
        let (flush, flushed) = oneshot::channel();
        if self.queue.try_send(Message::Flush(flush)).is_ok() {
            let _late = timeout(FLUSH_LIMIT, flushed).await;
        }
    }
}

enum Sink {
    StandardOutput,
    File(LogFile),
}

impl Sink {
    fn run(mut self, mut waiting: mpsc::Receiver<Message>) {
        let failing = Throttle::new();
        while let Some(message) = waiting.blocking_recv() {
            match message {
                Message::Flush(done) => drop(done),
                Message::Line(line, _room) => {
                    let Err(error) = self.write(&line) else {
                        continue;
                    };
                    metrics::get().audit_dropped.inc();
                    if let Some(times) = failing.happened() {
                        tracing::error!(%error, times, "the audit log cannot be written");
                    }
                }
            }
        }
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Self::StandardOutput => io::stdout().write_all(line),
            Self::File(file) => file.write(line),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_stalled_reader_one_caller_leaves_room_for_the_others() {
        let (queue, _stalled) = mpsc::channel(MAX_WAITING_BYTES / MIN_LINE_BYTES);
        let audit = Audit {
            queue,
            waiting_bytes: Arc::default(),
            prefixes: Vec::new(),
        };
        let line = |outcome: &str| Line {
            at_ms: 0,
            event: Event::Administered {
                request: "x".repeat(4_000).into(),
                outcome: outcome.to_owned(),
            },
            who: None,
            proof: None,
            call: Call {
                method: "Test",
                from: None,
            },
        };
        let flood = |line: Line<'_>| {
            let share = Share::default();
            let queued = (0..5_000).take_while(|_| audit.enqueue(&line, &share).is_some());
            queued.count() * 4_000
        };
        assert!((SHARE_BYTES * 9 / 10..=SHARE_BYTES).contains(&flood(line(OK))));
        assert!((1..SHARE_BYTES / 2).contains(&flood(line("InvalidArgument"))));
        while flood(line("InvalidArgument")) > 0 {}
        assert!(flood(line(OK)) > SHARE_BYTES / 2);
    }

    #[test]
    fn a_name_is_escaped_for_terminals_and_decodes_to_itself() {
        const NAME: &str = "é\n\u{1b}\u{7f}\u{9b}\u{202e}";
        let (queue, mut written) = mpsc::channel(1);
        let audit = Audit {
            queue,
            waiting_bytes: Arc::default(),
            prefixes: Vec::new(),
        };
        let (method, from) = ("Test", None);
        let denied = Event::Denied(Right {
            service: "lock",
            verb: "use",
            names: Some(NAME.to_owned()),
        });
        audit.record(Call { method, from }, None, &Share::default(), denied);
        let Ok(Message::Line(line, _)) = written.try_recv() else {
            panic!("nothing was recorded");
        };
        let line = String::from_utf8(line).unwrap();
        let line = line.strip_suffix('\n').unwrap();
        assert!(!line.contains(lockstep_model::text::is_control), "{line:?}");
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(line["names"], NAME);
    }
}
