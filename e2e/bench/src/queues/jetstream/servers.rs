//! The processes of NATS.
//!
//! Invariant: clients connect only once JetStream has a leader.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use futures::TryStreamExt as _;
use lockstep_harness::{
    cluster::{NodeAddresses, PortBlock, Ports},
    poll::until,
};
use tokio::process::Command;

use super::{Sync, open};
use crate::{
    servers::{self, Servers},
    usage::ProcessId,
};

/// As many as Lockstep has nodes.
const NODES: usize = 3;
/// How long they may take to elect a leader.
const START_LIMIT: Duration = Duration::from_secs(30);
/// How long a server that has no leader takes to say nothing.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// The first version, by its first two numbers, that knows `sync_interval: always`.
const SYNCING: (u32, u32) = (2, 10);

/// The program: what `LOCKSTEP_NATS` names, or else `nats-server` in the `PATH`; none if there is none.
#[must_use]
pub fn program() -> Option<PathBuf> {
    servers::program("LOCKSTEP_NATS", "nats-server")
}

/// What the program says of its version: `2.15.1`.
///
/// # Errors
/// If it cannot be run, or says nothing of the kind.
pub async fn version(program: &Path) -> anyhow::Result<String> {
    let ran = Command::new(program).arg("--version").output().await;
    let ran = ran.with_context(|| format!("starting {}", program.display()))?;
    let said = String::from_utf8_lossy(&ran.stdout);
    let version = said.trim().strip_prefix("nats-server: v");
    let version =
        version.with_context(|| format!("{} is no nats-server: {said}", program.display()))?;
    Ok(version.to_owned())
}

/// Whether a version can sync before it confirms.
#[must_use]
pub fn knows_sync_interval(version: &str) -> bool {
    let mut numbers = version.split('.').map_while(|number| number.parse().ok());
    numbers.next().zip(numbers.next()) >= Some(SYNCING)
}

/// All processes, and where their data is.
pub(super) struct Cluster {
    servers: Servers,
    clients: Vec<SocketAddr>,
    _ports: PortBlock,
}

impl Cluster {
    pub(super) async fn start(program: &Path, sync: Sync) -> anyhow::Result<Self> {
        let ports = PortBlock::reserve(Ports::Free, NODES)?;
        let addresses: Vec<_> = (0..NODES).map(|at| ports.node(at)).collect();
        let mut cluster = Self {
            servers: Servers::new("nats")?,
            clients: addresses.iter().map(|own| own.client).collect(),
            _ports: ports,
        };
        match cluster.spawn(program, &addresses, sync).await {
            Ok(()) => Ok(cluster),
            Err(error) => Err(cluster.explain(error)),
        }
    }

    async fn spawn(
        &mut self,
        program: &Path,
        addresses: &[NodeAddresses],
        sync: Sync,
    ) -> anyhow::Result<()> {
        for (at, own) in addresses.iter().enumerate() {
            let name = format!("server-{}", at + 1);
            let dir = self.servers.dir()?;
            let file = dir.join(format!("{name}.conf"));
            let text = settings(&name, &dir.join(&name), addresses, *own, sync);
            fs::write(&file, text).with_context(|| format!("writing {}", file.display()))?;
            let mut command = Command::new(program);
            command.arg("--config").arg(&file);
            self.servers.start(&name, &mut command)?;
        }
        for client in &self.clients {
            let what = format!("JetStream answers at {client}");
            until(what, START_LIMIT, || async {
                let asked = async {
                    let mut names = open(*client).await?.stream_names();
                    anyhow::Ok(names.try_next().await?)
                };
                match tokio::time::timeout(ANSWER_LIMIT, asked).await {
                    Ok(answer) => answer.map_err(|error| format!("{error:#}")),
                    Err(_) => Err("no answer".to_owned()),
                }
            })
            .await?;
        }
        Ok(())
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

fn settings(
    name: &str,
    store: &Path,
    addresses: &[NodeAddresses],
    own: NodeAddresses,
    sync: Sync,
) -> String {
    let routes = addresses
        .iter()
        .map(|other| format!("\"nats://{}\"", other.peer));
    let routes = routes.collect::<Vec<_>>().join(", ");
    let sync = match sync {
        Sync::Default => "",
        Sync::Always => "sync_interval: always",
    };
    format!(
        "server_name: {name}\nlisten: \"{}\"\njetstream {{ store_dir: \"{}\"\n{sync}\n}}\n\
         cluster {{ name: bench, listen: \"{}\", routes: [{routes}] }}\n",
        own.client,
        store.display(),
        own.peer
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_cannot_sync() {
        assert!(!knows_sync_interval("2.9.10") && !knows_sync_interval("unknown"));
        assert!(knows_sync_interval("2.10.0") && knows_sync_interval("2.15.1-beta"));
    }
}
