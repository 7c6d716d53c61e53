//! Runs programs and scripts on a cluster and its directories, as an operator would.
//!
//! Invariant: the programs come from the same build as the nodes, and each run takes a bounded
//! time. A panic of one of them unwinds, because callers often expect an error.

use std::{
    env,
    path::{Path, PathBuf},
    process::Output,
};

use anyhow::{Context, anyhow, ensure};
use tokio::{process::Command, time::timeout};

use super::{Cluster, Protection, READY_LIMIT, binary, options::node_name, panics::first_panic};
use crate::{credentials, violation::Violated};

impl Cluster {
    /// The data directory of a node.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn data_dir(&self, at: usize) -> anyhow::Result<PathBuf> {
        Ok(self.node(at)?.data().to_owned())
    }

    /// Runs `lockstepctl` on the cluster; what it says.
    ///
    /// # Errors
    /// If it is not beside the node program, takes too long, or fails; with what it says.
    pub async fn lockstepctl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        lockstepctl(arguments, &self.endpoints().join(",")).await
    }

    /// Runs a script of `bash` that finds the built programs in its path and the cluster in its environment;
    /// what it says.
    ///
    /// # Errors
    /// If it takes too long or a command of it fails; with what it says.
    pub async fn script(&self, script: &str, dir: &Path) -> anyhow::Result<String> {
        let program = binary::node_program()?;
        let mut path = program
            .parent()
            .context("where the programs are")?
            .as_os_str()
            .to_owned();
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        let mut command = Command::new("bash");
        command
            .args(["-eu", "-o", "pipefail", "-c", script])
            .current_dir(dir)
            .env("PATH", path)
            .env("LOCKSTEP_ENDPOINTS", self.endpoints().join(","))
            .envs(credentials::environment())
            .kill_on_drop(true);
        let ran = timeout(READY_LIMIT, command.output()).await;
        let ran = ran.context("it takes too long")?.context("starting bash")?;
        stdout(&ran)
    }

    /// Fills the nodes' directories from an archive of `e2e/testdata/releases`. From their next start on, the nodes go
    /// by the addresses that those directories know.
    ///
    /// # Errors
    /// If the archive cannot be unpacked.
    pub async fn unpack(&mut self, archive: &Path) -> anyhow::Result<()> {
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(archive).arg("-C").arg(&self.dir);
        stdout(&tar.output().await?).context("tar")?;
        let known = (0..self.size()).map(|at| format!("{}.invalid:7401", node_name(at)));
        let known: Vec<_> = known.collect();
        let dial = known.iter().zip(&self.nodes);
        let dial = dial.map(|(known, node)| format!("{known}={}", node.addresses().peer));
        let dial = dial.collect::<Vec<_>>().join(",");
        for (node, own) in self.nodes.iter_mut().zip(&known) {
            node.set_env("LOCKSTEP_PEER_ADVERTISE", own);
            node.set_env("LOCKSTEP_INITIAL_NODES", &known.join(","));
            node.set_env("LOCKSTEP_DIAL", &dial);
        }
        Ok(())
    }

    /// Makes a new cluster of the directories of these nodes, which must not run.
    ///
    /// # Errors
    /// As [`Self::lockstepctl`].
    pub async fn recover(&self, nodes: &[usize]) -> anyhow::Result<String> {
        let mut arguments = vec!["recover".to_owned(), "--yes".to_owned()];
        if self.options.protection == Protection::Encrypted {
            arguments.push(format!(
                "--encryption-key-file={}/pki/keys",
                self.dir.display()
            ));
        }
        for at in nodes {
            let dir = self.data_dir(*at)?;
            arguments.push("--data-dir".to_owned());
            arguments.push(dir.display().to_string());
        }
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.lockstepctl(&arguments).await
    }
}

pub(super) async fn lockstepctl(arguments: &[&str], endpoints: &str) -> anyhow::Result<String> {
    let program = binary::node_program()?.with_file_name("lockstepctl");
    let mut command = Command::new(&program);
    command
        .args(arguments)
        .env("LOCKSTEP_ENDPOINTS", endpoints)
        .envs(credentials::environment())
        .kill_on_drop(true);
    let ran = timeout(READY_LIMIT, command.output()).await;
    let ran = ran.with_context(|| format!("lockstepctl {arguments:?} takes too long"))?;
    let ran = ran.with_context(|| format!("starting {}", program.display()))?;
    stdout(&ran).map_err(|error| anyhow!("lockstepctl {arguments:?}: {error}"))
}

/// What a program printed, if it succeeded.
fn stdout(ran: &Output) -> anyhow::Result<String> {
    if let Some(panic) = first_panic(&ran.stderr).or_else(|| first_panic(&ran.stdout)) {
        Violated(format!("a program panicked: {panic}")).raise();
    }
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    ensure!(
        ran.status.success(),
        "{}: {said}{}",
        ran.status,
        String::from_utf8_lossy(&ran.stderr)
    );
    Ok(said)
}
