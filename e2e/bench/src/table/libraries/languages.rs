//! What each language's client is compared with, on which loads, and with which goals.
//!
//! Invariant: a load has one peer in each language.

use tokio::process::Command;

use super::{program::file, system::Peer};
use crate::{
    servers,
    table::{Options, commands::KEYS},
};

/// The callers of a busy program.
pub(super) const MANY: u16 = 64;

/// A row's program, and how long it runs.
pub(in crate::table) struct Language {
    pub(in crate::table) name: &'static str,
    pub(in crate::table) comparisons: &'static [Comparison],
    pub(super) command: fn() -> Command,
    pub(super) keys: u32,
    /// The length of a window and of its warm-up, as a multiple of the table's.
    pub(super) window: f64,
    /// Whether each round has new servers and programs, as loads need that leave a backlog.
    pub(super) restarts: bool,
}

/// Loads that Lockstep's client and one other library make.
pub(in crate::table) struct Comparison {
    pub(in crate::table) library: &'static str,
    /// None: the library uses the Redis port of the same nodes.
    pub(super) peer: Option<Peer>,
    /// How long each call runs before the first round, as a multiple of `--millis`, so that JIT compilers finish.
    pub(super) warmup: f64,
    pub(in crate::table) loads: &'static [Load],
}

/// `CALL_CALLERS`, and the least rate as a multiple of the other library's.
pub(in crate::table) type Load = (&'static str, Option<f64>);

const LOCKS: &[Load] = &[("lock_1", None), ("lock_64", Some(2.0))];
const QUEUE: &[Load] = &[("queue_1", None), ("queue_64", Some(2.0))];
const CACHE: &[Load] = &[
    ("get_1", Some(0.8)),
    ("get_64", Some(0.8)),
    ("put_1", Some(0.8)),
    ("put_64", Some(0.8)),
];

pub(in crate::table) const PYTHON: Language = Language {
    name: "python",
    comparisons: &[Comparison {
        library: "redis_py",
        peer: None,
        warmup: 0.0,
        loads: &[
            ("get_1", Some(0.3)),
            ("get_16", Some(0.7)),
            ("put_1", Some(0.8)),
            ("put_16", Some(0.8)),
            ("lock_1", Some(0.8)),
            ("lock_16", Some(0.8)),
            ("publish_1", Some(0.8)),
            ("publish_16", Some(0.8)),
            ("send_1", Some(1.0)),
        ],
    }],
    command: python,
    keys: KEYS,
    window: 1.0,
    restarts: true,
};

pub(in crate::table) const JAVA: Language = Language {
    name: "java",
    comparisons: &[
        Comparison::new("curator", Some(Peer::ZooKeeper), 6.0, LOCKS),
        Comparison::new("rabbitmq", Some(Peer::RabbitMq), 2.0, QUEUE),
        Comparison::new("lettuce", None, 1.2, CACHE),
    ],
    command: java,
    keys: 10_000,
    // Short, so that the 200 windows of Java, Node.js and Go fit into ten minutes.
    window: 0.25,
    restarts: false,
};

pub(in crate::table) const NODE: Language = Language {
    name: "node",
    comparisons: &[
        Comparison::new("bullmq", Some(Peer::Redis), 0.6, QUEUE),
        Comparison::new("ioredis", None, 0.4, CACHE),
    ],
    command: node,
    ..JAVA
};

pub(in crate::table) const GO: Language = Language {
    name: "go",
    comparisons: &[
        Comparison::new("etcd", Some(Peer::Etcd), 0.2, LOCKS),
        Comparison::new("go_redis", None, 0.2, CACHE),
    ],
    command: || Command::new(file("go/target/calls")),
    ..JAVA
};

impl Comparison {
    const fn new(
        library: &'static str,
        peer: Option<Peer>,
        warmup: f64,
        loads: &'static [Load],
    ) -> Self {
        Self {
            library,
            peer,
            warmup,
            loads,
        }
    }

    pub(in crate::table) fn wanted(&self, options: &Options) -> impl Iterator<Item = Load> {
        let loads = self.loads.iter().copied();
        loads.filter(|(name, _)| options.wants(name))
    }
}

fn python() -> Command {
    let python = servers::program("BENCH_PYTHON", "python3");
    let mut command = Command::new(python.unwrap_or_else(|| "python3".into()));
    command.arg(file("calls.py"));
    command
}

/// The options of the JVM are in a file, so that they are the same when the program is run by hand.
fn java() -> Command {
    let mut command = Command::new("java");
    command.current_dir(file("java")).arg("@java.args");
    command
}

fn node() -> Command {
    let mut command = Command::new("node");
    command.arg(file("node/calls.mjs"));
    command
}
