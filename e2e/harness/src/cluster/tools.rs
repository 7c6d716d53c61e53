//! Runs programs and scripts on a cluster and its directories, as an operator would.
//!
//! Invariant: the programs come from the same build as the nodes, and each run takes a bounded
//! time.

use std::{
    env,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use tokio::{process::Command, time::timeout};

use super::{Cluster, Protection, READY_LIMIT, binary};
use crate::credentials;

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
        let said = String::from_utf8_lossy(&ran.stdout).into_owned();
        ensure!(
            ran.status.success(),
            "{}: {said}{}",
            ran.status,
            String::from_utf8_lossy(&ran.stderr)
        );
        Ok(said)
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
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    ensure!(
        ran.status.success(),
        "lockstepctl {arguments:?}: {}: {said}{}",
        ran.status,
        String::from_utf8_lossy(&ran.stderr)
    );
    Ok(said)
}
