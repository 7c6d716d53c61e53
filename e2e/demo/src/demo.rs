//! What `make run` shows: a cluster of three nodes on this machine, and what its locks, queues and cache
//! guarantee, step by step.
//!
//! Invariant: each step checks what it says. A sentence that does not hold ends the demo.

mod cache;
mod contention;
mod leader_death;
mod queue;
mod readers;
mod stage;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context;
use lockstep_client::Client;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, NodeAddresses, Ports, Protection},
    console::{Style, say, styled},
    credentials::{self, client_config},
};

use self::stage::Stage;

/// What the demo is asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DemoOptions {
    /// Where the nodes keep data and logs.
    pub(crate) dir: PathBuf,
    /// Whether data of an earlier run is used again, instead of being removed.
    pub(crate) keep: bool,
}

/// A cluster that has shown what it can.
pub(crate) struct Demo {
    cluster: Cluster,
}

impl Demo {
    /// Starts the nodes and walks through the steps.
    ///
    /// # Errors
    /// If the nodes do not start, or something that is said does not hold; with the ends of the
    /// logs.
    pub(crate) async fn run(options: &DemoOptions) -> anyhow::Result<Self> {
        let mut cluster = start(options).await?;
        match walk(&mut cluster).await {
            Ok(()) => Ok(Self { cluster }),
            Err(error) => Err(cluster.explain(error)),
        }
    }

    /// Says what can be done with the cluster now.
    pub(crate) fn invite(&self) {
        let endpoints = self.cluster.endpoints();
        say(styled(Style::Bold, "\nThe cluster is yours until Ctrl-C."));
        say(format_args!(
            "  clients connect to {}",
            endpoints.join(", ")
        ));
        if let Ok(addresses) = self.cluster.addresses(0) {
            say(format_args!("  the console: https://{}/", addresses.http));
            say(
                "    (your browser does not know its CA; sign in with the token in the file below)",
            );
        }
        say("  in another terminal:");
        if let Some(programs) = std::env::current_exe()
            .ok()
            .as_deref()
            .and_then(Path::parent)
        {
            say(format_args!(
                "    export PATH=$PATH:'{}'",
                programs.display()
            ));
        }
        say(format_args!(
            "    export LOCKSTEP_ENDPOINTS={}",
            endpoints.join(",")
        ));
        for (name, file) in credentials::environment() {
            say(format_args!("    export {name}='{}'", file.display()));
        }
        for command in [
            "status --watch",
            "lock run my-job -- sh -c 'echo working under token $LOCKSTEP_TOKEN; sleep 30'",
            "lock ls",
            "session ls",
            "cache top",
        ] {
            say(format_args!("    lockstepctl {command}"));
        }
        if let Ok(addresses) = self.cluster.addresses(0) {
            say("  or, after those exports, with the clients of Redis and SQS:");
            for command in other_clients(addresses) {
                say(format_args!("    {command}"));
            }
        }
    }

    /// Stops the nodes in an orderly way.
    ///
    /// # Errors
    /// If one does not stop so.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        let stopped = self.cluster.terminate_all().await;
        stopped.map_err(|error| self.cluster.explain(error))
    }
}

fn other_clients(NodeAddresses { redis, sqs, .. }: NodeAddresses) -> [String; 2] {
    let token = r#""$(cat "$LOCKSTEP_TOKEN_FILE")""#;
    [
        format!(
            r#"REDISCLI_AUTH={token} redis-cli --tls --cacert "$LOCKSTEP_CA" -h {} -p {} incr visits"#,
            redis.ip(),
            redis.port()
        ),
        format!(
            r#"AWS_ACCESS_KEY_ID=$(lockstepctl token access-key) AWS_SECRET_ACCESS_KEY={token} aws --region us-east-1 --ca-bundle "$LOCKSTEP_CA" --endpoint-url https://{sqs} sqs create-queue --queue-name jobs"#
        ),
    ]
}

async fn start(options: &DemoOptions) -> anyhow::Result<Cluster> {
    let mut cluster = ClusterOptions {
        dir: Some(options.dir.clone()),
        ports: Ports::Friendly,
        own_group: true,
        front_ends: true,
        protection: Protection::Tls,
        ..ClusterOptions::new("demo").with_lock_shards(0)
    };
    if !options.keep {
        for node in 1..=cluster.nodes {
            let name = format!("node-{node}");
            remove(fs::remove_dir_all(options.dir.join(&name)))?;
            remove(fs::remove_file(options.dir.join(format!("{name}.log"))))?;
        }
    }
    cluster
        .env
        .insert("LOCKSTEP_LOG".to_owned(), "info".to_owned());
    say(format_args!(
        "Starting three nodes, with TLS and authentication. Data and logs: {}",
        options.dir.display()
    ));
    let cluster = Cluster::start(cluster).await?;
    say(format_args!(
        "They are up: {}.",
        cluster.endpoints().join(", ")
    ));
    Ok(cluster)
}

fn remove(removed: io::Result<()>) -> anyhow::Result<()> {
    match removed {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error).context("removing the data of an earlier run"),
    }
}

async fn walk(cluster: &mut Cluster) -> anyhow::Result<()> {
    let client = Client::connect(client_config(cluster.endpoints())).await?;
    let stage = Stage::new(client);
    contention::show(&stage).await?;
    readers::show(&stage).await?;
    leader_death::show(&stage, cluster).await?;
    queue::show(&stage, cluster).await?;
    cache::show(&stage, cluster).await
}
