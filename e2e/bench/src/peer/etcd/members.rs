//! The members of an etcd cluster.
//!
//! Invariant: clients are led to the member that leads.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use lockstep_harness::{
    cluster::{NodeAddresses, PortBlock, Ports, get},
    poll::until,
};
use tokio::process::Command;
use tonic::transport::{Channel, Endpoint};

use super::rpc;
use crate::{
    servers::{self, Servers},
    usage::ProcessId,
};

/// As many as Lockstep has nodes.
const MEMBERS: usize = 3;
/// How long they may take to agree on a leader: some elections of a second each.
const LEADER_LIMIT: Duration = Duration::from_secs(30);

/// The program: what `LOCKSTEP_ETCD` names, or else `etcd` in the `PATH`; none if there is none.
#[must_use]
pub fn program() -> Option<PathBuf> {
    servers::program("LOCKSTEP_ETCD", "etcd")
}

/// What the program says of its version: `3.4.23`.
///
/// # Errors
/// If it cannot be run, or says nothing of the kind.
pub async fn version(program: &Path) -> anyhow::Result<String> {
    let ran = Command::new(program).arg("--version").output().await;
    let ran = ran.with_context(|| format!("starting {}", program.display()))?;
    let said = String::from_utf8_lossy(&ran.stdout);
    let version = said
        .lines()
        .find_map(|line| line.strip_prefix("etcd Version: "));
    let version = version.with_context(|| format!("{} is no etcd: {said}", program.display()))?;
    Ok(version.trim().to_owned())
}

/// Where a member takes calls.
pub(super) struct Entrance(pub(super) SocketAddr);

impl Entrance {
    pub(super) async fn connect(&self) -> anyhow::Result<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.0))?;
        Ok(endpoint.connect().await?)
    }
}

/// All processes, and where their data is.
pub(super) struct Members {
    servers: Servers,
    /// Where each takes calls.
    clients: Vec<SocketAddr>,
    /// Which of them leads.
    leader: usize,
    _ports: PortBlock,
}

impl Members {
    /// Starts them and waits until they agree on who leads.
    pub(super) async fn start(program: &Path) -> anyhow::Result<Self> {
        let ports = PortBlock::reserve(Ports::Free, MEMBERS)?;
        let addresses: Vec<_> = (0..MEMBERS).map(|at| ports.node(at)).collect();
        let mut members = Self {
            servers: Servers::new("etcd")?,
            clients: addresses.iter().map(|own| own.client).collect(),
            leader: 0,
            _ports: ports,
        };
        match members.spawn_all(program, &addresses).await {
            Ok(()) => Ok(members),
            Err(error) => Err(members.explain(error)),
        }
    }

    async fn spawn_all(
        &mut self,
        program: &Path,
        addresses: &[NodeAddresses],
    ) -> anyhow::Result<()> {
        for (at, own) in addresses.iter().enumerate() {
            let mut command = command(program, self.servers.dir()?, at, addresses, *own);
            self.servers.start(&name(at), &mut command)?;
        }
        let what = "the members of etcd agree on who leads";
        self.leader = until(what, LEADER_LIMIT, || self.agreed_leader()).await?;
        Ok(())
    }

    async fn agreed_leader(&self) -> Result<usize, String> {
        let mut leaders = Vec::with_capacity(self.clients.len());
        let mut ids = Vec::with_capacity(self.clients.len());
        for client in &self.clients {
            let channel = Entrance(*client).connect().await;
            let channel = channel.map_err(|error| format!("{client}: {error:#}"))?;
            let status = rpc::status(&channel).await;
            let status = status.map_err(|error| format!("{client}: {error}"))?;
            leaders.push(status.leader);
            ids.push(status.header.unwrap_or_default().member_id);
        }
        let leader = leaders.first().copied().unwrap_or_default();
        if leader == 0 || leaders.iter().any(|other| *other != leader) {
            return Err(format!("leaders {leaders:x?}"));
        }
        let at = ids.iter().position(|id| *id == leader);
        at.ok_or_else(|| format!("leader {leader:x} is none of {ids:x?}"))
    }

    pub(super) fn leader(&self) -> anyhow::Result<Entrance> {
        let client = self.clients.get(self.leader).context("no member leads")?;
        Ok(Entrance(*client))
    }

    pub(super) fn processes(&self) -> anyhow::Result<Vec<ProcessId>> {
        self.servers.processes()
    }

    /// What each says of itself to Prometheus.
    pub(super) async fn metrics(&self) -> anyhow::Result<Vec<String>> {
        let mut texts = Vec::with_capacity(self.clients.len());
        for client in &self.clients {
            let answer = get(*client, "/metrics").await;
            let answer = answer.with_context(|| format!("metrics of {client}"))?;
            ensure!(answer.status == 200, "/metrics says {}", answer.status);
            texts.push(answer.body);
        }
        Ok(texts)
    }

    /// Adds to an error where data and logs are, and keeps them.
    pub(super) fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.servers.explain(error)
    }
}

fn name(at: usize) -> String {
    format!("member-{}", at + 1)
}

/// With etcd's defaults but for addresses and directories, and less said in its log.
fn command(
    program: &Path,
    dir: &Path,
    at: usize,
    addresses: &[NodeAddresses],
    own: NodeAddresses,
) -> Command {
    let url = |address: SocketAddr| format!("http://{address}");
    let all = addresses.iter().enumerate();
    let all: Vec<String> = all
        .map(|(at, other)| format!("{}={}", name(at), url(other.peer)))
        .collect();
    let mut command = Command::new(program);
    command
        .args(["--name", &name(at)])
        .arg("--data-dir")
        .arg(dir.join(name(at)))
        .args(["--listen-client-urls", &url(own.client)])
        .args(["--advertise-client-urls", &url(own.client)])
        .args(["--listen-peer-urls", &url(own.peer)])
        .args(["--initial-advertise-peer-urls", &url(own.peer)])
        .args(["--initial-cluster", &all.join(",")])
        .args(["--initial-cluster-state", "new"])
        .args(["--initial-cluster-token", "lockstep-bench"])
        .args(["--logger", "zap", "--log-level", "warn"])
        // Nothing that is set for another etcd changes this one.
        .env_clear();
    command
}
