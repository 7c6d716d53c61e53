//! The processes of RabbitMQ.
//!
//! Invariant: the nodes find each other by a port mapper of their own, which ends with them.

use std::{
    fmt::Write as _,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use lockstep_harness::{
    cluster::{NodeAddresses, PortBlock, Ports},
    poll::until,
};
use tokio::process::Command;

use crate::{
    servers::{self, Servers},
    usage::ProcessId,
};

/// As many as Lockstep has nodes.
const NODES: usize = 3;
/// How long a node may take to start; three of them share the processors.
const START_LIMIT: Duration = Duration::from_secs(120);

/// The program: what `LOCKSTEP_RABBITMQ` names, or else `rabbitmq-server` in the `PATH`; none if there is none.
#[must_use]
pub fn program() -> Option<PathBuf> {
    servers::program("LOCKSTEP_RABBITMQ", "rabbitmq-server")
}

/// The version, which is in the name of the directory of its core plugin: `4.2.5`.
#[must_use]
pub fn version(program: &Path) -> String {
    let program = program.canonicalize().unwrap_or_default();
    let plugins = program.ancestors().nth(2).map(|root| root.join("plugins"));
    let plugins = plugins.and_then(|dir| fs::read_dir(dir).ok());
    let mut names = plugins
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let version = names.find_map(|name| name.strip_prefix("rabbit-").map(str::to_owned));
    version.unwrap_or_else(|| "of an unknown version".to_owned())
}

/// All processes, and where their data is.
pub(super) struct Cluster {
    servers: Servers,
    clients: Vec<SocketAddr>,
    _ports: PortBlock,
}

impl Cluster {
    pub(super) async fn start(program: &Path) -> anyhow::Result<Self> {
        let ports = PortBlock::reserve(Ports::Free, NODES)?;
        let addresses: Vec<_> = (0..NODES).map(|at| ports.node(at)).collect();
        let mut cluster = Self {
            servers: Servers::new("rabbitmq")?,
            clients: addresses.iter().map(|own| own.client).collect(),
            _ports: ports,
        };
        match cluster.spawn(program, &addresses).await {
            Ok(()) => Ok(cluster),
            Err(error) => Err(cluster.explain(error)),
        }
    }

    async fn spawn(&mut self, program: &Path, addresses: &[NodeAddresses]) -> anyhow::Result<()> {
        let mapper = addresses.first().context("no node")?.http;
        let mut epmd = Command::new("epmd");
        epmd.args(["-address", "127.0.0.1", "-port", &mapper.port().to_string()]);
        self.servers.start("epmd", &mut epmd)?;
        // The first is there before the others look for it, so that none of them begins a cluster of its own.
        for (at, own) in addresses.iter().enumerate() {
            let dir = self.servers.dir()?.join(node(at));
            fs::create_dir(&dir)?;
            let mut command = command(program, &dir, at, *own, mapper)?;
            self.servers.start(&node(at), &mut command)?;
            if at == 0 {
                self.wait(own.client).await?;
            }
        }
        for own in addresses {
            self.wait(own.client).await?;
        }
        Ok(())
    }

    async fn wait(&self, client: SocketAddr) -> anyhow::Result<()> {
        let what = format!("RabbitMQ answers at {client}");
        let open = || async {
            let opened = super::open(client).await;
            opened.map(drop).map_err(|error| format!("{error:#}"))
        };
        Ok(until(what, START_LIMIT, open).await?)
    }

    pub(super) fn clients(&self) -> &[SocketAddr] {
        &self.clients
    }

    pub(super) fn processes(&self) -> anyhow::Result<Vec<ProcessId>> {
        self.servers.processes()
    }

    pub(super) fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.servers.explain(error)
    }
}

fn node(at: usize) -> String {
    format!("bench{}", at + 1)
}

/// With RabbitMQ's defaults but for addresses, directories, how nodes find each other, and unbound schedulers.
fn command(
    program: &Path,
    dir: &Path,
    at: usize,
    own: NodeAddresses,
    mapper: SocketAddr,
) -> anyhow::Result<Command> {
    let mut settings = format!(
        "listeners.tcp.1 = {}\n\
         cluster_formation.peer_discovery_backend = classic_config\n",
        own.client
    );
    // Not the later ones: RabbitMQ 4 would wait for them, and they are started only when it answers.
    for other in 0..=at {
        let name = node(other);
        let number = other + 1;
        writeln!(
            settings,
            "cluster_formation.classic_config.nodes.{number} = {name}@localhost"
        )?;
    }
    let (file, plugins) = (dir.join("rabbitmq.conf"), dir.join("plugins"));
    fs::write(&file, settings)?;
    fs::write(&plugins, "[].\n")?;
    let mut command = Command::new(program);
    command
        .env("RABBITMQ_NODENAME", format!("{}@localhost", node(at)))
        .env("RABBITMQ_DIST_PORT", own.peer.port().to_string())
        .env("ERL_EPMD_PORT", mapper.port().to_string())
        .env("RABBITMQ_MNESIA_BASE", dir.join("data"))
        .env("RABBITMQ_LOG_BASE", dir.join("log"))
        .env("RABBITMQ_PID_FILE", dir.join("pid"))
        .env("RABBITMQ_CONFIG_FILE", &file)
        .env("RABBITMQ_ENABLED_PLUGINS_FILE", &plugins)
        .env(
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
            "-setcookie bench -kernel inet_dist_use_interface {127,0,0,1}",
        )
        // By default each node binds its schedulers to the same cores, which is meant for a machine of its own.
        .env("RABBITMQ_SCHEDULER_BIND_TYPE", "u")
        // So that the script becomes the server, instead of watching it.
        .env("RUNNING_UNDER_SYSTEMD", "true")
        .env("HOME", dir);
    Ok(command)
}
