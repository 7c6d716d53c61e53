//! Starts and ends the nodes' processes.
//!
//! Invariant: a node that ends without being told to is a finding.

use std::{net::SocketAddr, path::PathBuf};

use lockstep_node::process::config::{self, Config, Flags};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio_util::sync::CancellationToken;

use crate::{
    crash_image, damage,
    os::{self, HostId, ProcessId},
    outages,
    plan::{LockShards, MEMORY_BYTES, Plan},
    report,
};

pub const CLIENT_PORT: u16 = 7400;
const PEER_PORT: u16 = 7401;
const HTTP_PORT: u16 = 7402;
pub const SQS_PORT: u16 = 9324;
pub const REDIS_PORT: u16 = 6379;

/// The hosts of the first so many nodes.
pub fn hosts(count: usize) -> impl Iterator<Item = HostId> + Clone {
    (1..=count).map(HostId)
}

pub fn addresses(count: usize, port: u16) -> Vec<SocketAddr> {
    hosts(count).map(|host| (host.ip(), port).into()).collect()
}

pub fn endpoints(count: usize, port: u16) -> Vec<String> {
    addresses(count, port)
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// Wakes another worker whenever a thread stalls. Otherwise an idle runtime would stand still as a whole, because nobody
/// polls its sockets and timers (tokio issue 4730).
fn spawn_watchdog(runtime: tokio::runtime::Handle) {
    std::thread::spawn(move || {
        loop {
            os::await_stall();
            runtime.spawn(async {});
        }
    });
}

struct Running {
    process: ProcessId,
    stop: CancellationToken,
    stopped: CancellationToken,
}

pub struct Node {
    host: HostId,
    config: Config,
    /// Each of its processes has a directory of its own.
    directory: u32,
    running: Option<Running>,
}

impl Node {
    pub fn new(host: HostId, plan: &Plan) -> anyhow::Result<Self> {
        let flags = Flags {
            initial_nodes: Some(endpoints(plan.founders, PEER_PORT).join(",")),
            shards: Some(plan.shards),
            replication_factor: Some(plan.replication_factor),
            lock_shards: (plan.lock_shards == LockShards::All).then_some(plan.shards),
            snapshot_entries: Some(plan.snapshot_entries),
            ..Flags::default()
        };
        Self::with_flags(host, flags, plan.memory_bytes())
    }

    /// A cluster of its own, on the spare host.
    pub fn alone() -> anyhow::Result<Self> {
        let flags = Flags {
            initial_nodes: Some(format!("{}:{PEER_PORT}", HostId::SPARE.ip())),
            shards: Some(2),
            replication_factor: Some(1),
            ..Flags::default()
        };
        Self::with_flags(HostId::SPARE, flags, MEMORY_BYTES)
    }

    fn with_flags(host: HostId, flags: Flags, memory: u64) -> anyhow::Result<Self> {
        let address = |port: u16| Some(format!("{}:{port}", host.ip()));
        let mut config = config::load(&Flags {
            name: Some(host.to_string()),
            client_listen: address(CLIENT_PORT),
            peer_listen: address(PEER_PORT),
            http_listen: address(HTTP_PORT),
            sqs_listen: address(SQS_PORT),
            redis_listen: address(REDIS_PORT),
            insecure: Some(true),
            ..flags
        })?;
        config.memory = Some(memory);
        // At this rate the scrub never begins. What it reads depends on RocksDB's compactions.
        config.scrub_bytes_per_second = 1;
        Ok(Self {
            host,
            config,
            directory: 0,
            running: None,
        })
    }

    /// Relative, because nodes send it to each other in messages.
    fn data_dir(&self) -> PathBuf {
        format!("{}.{}", self.host, self.directory).into()
    }

    pub fn process(&self) -> Option<ProcessId> {
        self.running.as_ref().map(|running| running.process)
    }

    /// Starts it, unless it runs.
    pub fn start(&mut self, worker_threads: usize) {
        if self.running.is_some() {
            return;
        }
        outages::end(self.host);
        let config = Config {
            data_dir: self.data_dir(),
            ..self.config.clone()
        };
        let (stop, stopped) = (CancellationToken::new(), CancellationToken::new());
        let (told, on_exit) = (stop.clone(), stopped.clone().drop_guard());
        let process = os::spawn(self.host, move || {
            let _on_exit = on_exit;
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(worker_threads)
                .enable_all()
                .build();
            let runtime = runtime.expect("a runtime starts");
            spawn_watchdog(runtime.handle().clone());
            let ended = runtime.block_on(lockstep_node::server::run(config, told.clone()));
            if ended.is_err() || !told.is_cancelled() {
                report::fail(|| format!("the node has ended: {ended:?}"));
            }
            lockstep_node::process::blocking::shut_down(runtime);
        });
        self.running = Some(Running {
            process,
            stop,
            stopped,
        });
    }

    pub fn freeze(&self) {
        if let Some(process) = self.process() {
            os::freeze(process);
            outages::begin(self.host);
        }
    }

    pub fn thaw(&self) {
        if let Some(process) = self.process() {
            outages::end(self.host);
            os::thaw(process);
        }
    }

    /// Its next process finds an empty directory.
    pub fn replace_disk(&mut self) {
        self.directory += 1;
    }

    /// Kills it, and copies its directory.
    pub fn save_directory(&mut self) -> anyhow::Result<()> {
        self.kill()?;
        let (directory, copy) = (self.data_dir(), self.saved_dir());
        Ok(os::unsimulated(|| {
            crash_image::copy_files(&directory, &copy)
        })?)
    }

    /// Kills it, and puts that copy back.
    pub fn go_back(&mut self) -> anyhow::Result<()> {
        self.kill()?;
        tracing::info!(host = %self.host, "putting an older copy back");
        report::expect_older_copy();
        self.directory += 1;
        let (copy, directory) = (self.saved_dir(), self.data_dir());
        Ok(os::unsimulated(|| std::fs::rename(copy, directory))?)
    }

    fn saved_dir(&self) -> PathBuf {
        format!("{}.saved", self.host).into()
    }

    /// Damages a few records on its disk, unless it runs.
    pub fn damage(&self) -> anyhow::Result<()> {
        if self.running.is_some() {
            return Ok(());
        }
        report::expect_damage(self.host);
        let (directory, mut rng) = (self.data_dir(), StdRng::seed_from_u64(rand::random()));
        let records = os::unsimulated(|| damage::flip_bits(&directory, &mut rng))?;
        tracing::info!(host = %self.host, ?records, "flipped bits");
        Ok(())
    }

    /// Like SIGTERM.
    pub fn terminate(&self) {
        if let Some(running) = &self.running {
            running.stop.cancel();
        }
    }

    pub fn is_stopping(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|it| it.stop.is_cancelled() && !it.stopped.is_cancelled())
    }

    pub fn has_stopped(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|it| it.stopped.is_cancelled())
    }

    /// Like SIGKILL. If its host has no power, the last unsynced writes may be lost.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        let Some(running) = self.running.take() else {
            return Ok(());
        };
        let unsynced = os::kill(running.process);
        outages::begin(self.host);
        let has_power = os::configure(self.host, |host| host.has_power);
        let kept = if has_power {
            unsynced.len()
        } else {
            rand::rng().random_range(0..=unsynced.len())
        };
        let old = self.data_dir();
        self.directory += 1;
        Ok(os::unsimulated(|| {
            crash_image::take(&old, &self.data_dir(), &unsynced[kept..])
        })?)
    }
}
