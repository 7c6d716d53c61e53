//! The audit log: a line of JSON for each denial, each act of administration, and each use of chosen names.
//!
//! Invariants: no call waits for it; a line that finds no room is dropped and counted. Administration has room that
//! denials cannot use up. No line has a value, a message or a secret.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    net::SocketAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use lockstep_model::rule::{Service, What};
use serde::Serialize;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::gate::Identity;
use crate::{clock, config::AuthConfig, metrics, throttle::Throttle};

/// Lines that wait to be written: a few hundred bytes each.
const MAX_WAITING: usize = 8_192;
/// So many of these places are kept for administration.
const RESERVED: usize = 1_024;
/// A file of this size is renamed to `NAME.1`, so the log takes twice as much at most.
const MAX_FILE_BYTES: u64 = 64 << 20;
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
    Line(Vec<u8>),
    /// Dropped once everything before it is written.
    Flush(oneshot::Sender<()>),
}

/// See the module.
pub(super) struct Audit {
    queue: mpsc::Sender<Message>,
    prefixes: Vec<String>,
}

impl Audit {
    /// Starts the thread that writes; it ends when this is dropped.
    pub(super) fn open(config: &AuthConfig) -> io::Result<Self> {
        let sink = match &config.audit_file {
            Some(path) => Sink::File(append_to(path)?, path.clone()),
            None => Sink::StandardOutput,
        };
        let (queue, waiting) = mpsc::channel(MAX_WAITING);
        thread::Builder::new()
            .name("audit".to_owned())
            .spawn(|| sink.run(waiting))?;
        let prefixes = config
            .audit_prefixes
            .iter()
            .map(|prefix| prefix.trim_end_matches('*').to_owned());
        Ok(Self {
            queue,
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

    pub(super) fn record(&self, call: Call, identity: Option<&Identity>, event: Event<'_>) {
        let has_room =
            self.queue.capacity() > RESERVED || matches!(event, Event::Administered { .. });
        let line = Line {
            at_ms: clock::now().0,
            event,
            who: identity.map(|identity| &*identity.name),
            proof: identity.map(|identity| identity.proof.as_str()),
            call,
        };
        let is_queued = has_room
            && serde_json::to_vec(&line)
                .is_ok_and(|line| self.queue.try_send(Message::Line(line)).is_ok());
        if !is_queued {
            metrics::get().audit_dropped.inc();
        }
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
    File(File, PathBuf),
}

impl Sink {
    fn run(mut self, mut waiting: mpsc::Receiver<Message>) {
        let failing = Throttle::new();
        while let Some(message) = waiting.blocking_recv() {
            match message {
                Message::Flush(done) => drop(done),
                Message::Line(mut line) => {
                    line.push(b'\n');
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
            Self::File(file, path) => {
                if file.metadata()?.len() >= MAX_FILE_BYTES {
                    let mut older = path.clone().into_os_string();
                    older.push(".1");
                    if path.exists() {
                        fs::rename(&path, older)?;
                    }
                    *file = append_to(path)?;
                }
                file.write_all(line)
            }
        }
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}
