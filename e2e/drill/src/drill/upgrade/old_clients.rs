//! Programs with the last release's own clients, which hold locks, publish and consume through the upgrade.
//!
//! Each prints a line once it is at work, and works on until its input ends. Then it checks what it has seen.
//!
//! Invariant: each ends by itself, with all that it has started, within a bounded time after its input does.

use std::{fs, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, READY_LIMIT},
    console::say,
    credentials,
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    time::timeout,
};

use super::Release;
use crate::checker::Violation;

const SHELL: &str = include_str!("old_client.sh");
const PYTHON: &str = include_str!("old_client.py");
/// For a program's last steps, several of which wait for up to a minute before they fail.
const FINISH_LIMIT: Duration = Duration::from_secs(120);

pub(super) struct OldClients(Vec<(&'static str, Child)>);

impl OldClients {
    /// Returns once all are at work. Their files and what they say are in the cluster's directory.
    pub(super) async fn start(cluster: &Cluster, release: &Release) -> anyhow::Result<Self> {
        let mut shell = Command::new("bash");
        shell.args(["-c", SHELL]);
        shell.env("ctl", release.programs.join("lockstepctl"));
        let mut programs = vec![("lockstepctl", shell)];
        if let Some(python) = &release.python {
            let mut python = Command::new(python);
            python.args(["-c", PYTHON]);
            python.env("PYTHONPATH", release.programs.join("python"));
            programs.push(("python", python));
        }
        let mut started = Vec::new();
        for (name, mut command) in programs {
            let dir = cluster.dir().join(format!("old-{name}"));
            fs::create_dir(&dir)?;
            command
                .current_dir(&dir)
                .env("LOCKSTEP_ENDPOINTS", cluster.endpoints().join(","))
                .envs(credentials::environment())
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(fs::File::create(dir.join("log"))?);
            let mut child = command.spawn().context(name)?;
            let mut lines = BufReader::new(child.stdout.take().context("its output")?).lines();
            let line = timeout(READY_LIMIT, lines.next_line()).await;
            ensure!(
                matches!(line, Ok(Ok(Some(_)))),
                "the release's client did not begin: see old-{name}/log"
            );
            started.push((name, child));
        }
        Ok(Self(started))
    }

    /// Lets them end. A violation for each that did not go on as it should.
    pub(super) async fn finish(self) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (name, mut child) in self.0 {
            // `wait` closes the input.
            match timeout(FINISH_LIMIT, child.wait()).await {
                Ok(Ok(status)) if status.success() => {
                    say(format_args!("the release's client went on: {name}"));
                }
                ended => violations.push(Violation::Unmet {
                    what: format!("the release's client goes on: {ended:?}, see old-{name}/log"),
                }),
            }
        }
        violations
    }
}
