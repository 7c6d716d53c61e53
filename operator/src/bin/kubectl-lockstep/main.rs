//! `kubectl lockstep`: runs lockstepctl on a cluster that it finds by its SyncCluster.
//!
//! Connections go through the API server, by port-forward, to a ready pod, so no port of the
//! cluster has to be reachable from here. Invariant: exit code and standard output are
//! lockstepctl's own, unless the command is the plugin's.

mod arguments;
mod backups;
mod change;
mod find;
mod logs;
mod pass;
mod program;
mod recover;
mod report;
mod tolerance;
mod tunnel;

use std::{io::Write as _, process::ExitCode};

use anyhow::Context as _;
use clap::Parser as _;
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use lockstep_operator::kubernetes;
use lockstep_text_io::stderr;
use tokio::net::TcpListener;

use arguments::{Arguments, Own};
use lockstep_operator::controllers::cluster::{
    build::{admin_secret, speaks_tls},
    ports::{CLIENT_PORT, HTTP_PORT},
};
use pass::Pass;
use tunnel::Tunnel;

/// As lockstepctl's, for what it was not even asked: something else failed.
const FAILED: u8 = 1;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::try_parse().unwrap_or_else(|error| stderr::exit_with_usage(&error));
    match Box::pin(run(arguments)).await {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            say(&describe(&error));
            ExitCode::from(FAILED)
        }
    }
}

/// An error and its causes, without the debug format that kube gives to the API server's answers.
fn describe(error: &anyhow::Error) -> String {
    let mut parts: Vec<String> = Vec::new();
    for cause in error.chain() {
        let boxed = cause
            .downcast_ref::<Box<kube::Error>>()
            .map(|boxed| &**boxed);
        let of_kube = cause.downcast_ref::<kube::Error>().or(boxed);
        let text = of_kube.map_or_else(|| cause.to_string(), kubernetes::describe);
        if !parts.last().is_some_and(|last| last.contains(&text)) {
            parts.push(text);
        }
        if matches!(of_kube, Some(kube::Error::Api(_))) {
            break;
        }
    }
    parts.join(": ")
}

/// Tells people something.
fn say(words: &str) {
    stderr::say(format_args!("kubectl-lockstep: {words}"));
}

async fn run(arguments: Arguments) -> anyhow::Result<u8> {
    let own = arguments
        .own()
        .transpose()
        .unwrap_or_else(|error| stderr::exit_with_usage(&error));
    let config = Box::pin(configuration(&arguments)).await?;
    let namespace = arguments.namespace.as_deref();
    let namespace = namespace.unwrap_or(&config.default_namespace).to_owned();
    let client = kubernetes::client(kubernetes::with_proxy_of_environment(config))
        .context("the Kubernetes API cannot be reached")?;
    let clusters = Api::namespaced(client.clone(), &namespace);
    let cluster = if matches!(own, Some(Own::Backups { .. })) {
        String::new()
    } else {
        find::cluster(&clusters, &namespace, arguments.cluster.as_deref()).await?
    };
    let pods = Api::namespaced(client.clone(), &namespace);
    match own {
        Some(Own::Backups { store, image }) => {
            backups::list(&client, &namespace, &store, image.as_deref()).await?;
        }
        Some(Own::Hibernate { switch }) => change::hibernate(&clusters, &cluster, switch).await?,
        Some(Own::Restart) => change::restart(&clusters, &cluster).await?,
        Some(Own::Logs { follow, tail }) => logs::print(&pods, &cluster, follow, tail).await?,
        Some(Own::Console { port }) => {
            console(
                Tunnel::new(pods, cluster.clone(), HTTP_PORT),
                &cluster,
                port,
            )
            .await?;
        }
        Some(Own::Report { file }) => report::write(&client, &namespace, &cluster, &file).await?,
        Some(Own::Recover {
            survivors,
            lost,
            yes,
        }) => {
            Box::pin(recover::run(
                &client, &namespace, &cluster, &survivors, &lost, yes,
            ))
            .await?;
        }
        None => {
            Box::pin(tolerance::warn(&clusters, &cluster, &arguments.command)).await;
            let tunnel = Tunnel::new(pods, cluster.clone(), CLIENT_PORT);
            let secrets = Api::namespaced(client, &namespace);
            return lockstepctl(&arguments, tunnel, &secrets, &cluster).await;
        }
    }
    Ok(0)
}

/// Prints the console's address, and serves it until the program is ended.
async fn console(tunnel: Tunnel, cluster: &str, port: u16) -> anyhow::Result<()> {
    let has_tls = tunnel.pod().await?.spec.as_ref().is_some_and(speaks_tls);
    let scheme = if has_tls { "https" } else { "http" };
    let listener = TcpListener::bind(("127.0.0.1", port))
        .await
        .with_context(|| format!("cannot listen at port {port}: name another with --port"))?;
    writeln!(std::io::stdout(), "{scheme}://{}/", listener.local_addr()?)?;
    if has_tls {
        say(&format!(
            "log in with the entry `token` of the Secret {}",
            admin_secret(cluster)
        ));
    }
    tunnel.serve(listener).await;
    Ok(())
}

async fn lockstepctl(
    arguments: &Arguments,
    tunnel: Tunnel,
    secrets: &Api<Secret>,
    cluster: &str,
) -> anyhow::Result<u8> {
    let program = program::find(arguments.lockstepctl.as_deref())?;
    // Says what is wrong before lockstepctl could only say that nobody answers.
    let pod = tunnel.pod().await?;
    let pass = if pod.spec.as_ref().is_some_and(speaks_tls) {
        Some(Pass::of(secrets, cluster).await?)
    } else {
        None
    };
    let listener = TcpListener::bind(("127.0.0.1", 0))
        .await
        .context("cannot listen on any local port")?;
    let endpoint = listener.local_addr()?.to_string();
    let serving = tokio::spawn(tunnel.serve(listener));
    let variables = pass.iter().flat_map(Pass::variables);
    let ended = program::run(&program, &endpoint, variables, &arguments.command).await;
    serving.abort();
    ended
}

async fn configuration(arguments: &Arguments) -> anyhow::Result<Config> {
    let nowhere = "no Kubernetes is configured: set KUBECONFIG, or give --kubeconfig";
    if arguments.kubeconfig.is_none() {
        kubernetes::check_kubeconfig_sizes()?;
    }
    if arguments.kubeconfig.is_none() && arguments.context.is_none() {
        return Config::infer().await.context(nowhere);
    }
    let file = match &arguments.kubeconfig {
        Some(path) => kubernetes::read_kubeconfig(path)
            .with_context(|| format!("{} is no kubeconfig", path.display()))?,
        None => Kubeconfig::read().context(nowhere)?,
    };
    let options = KubeConfigOptions {
        context: arguments.context.clone(),
        ..KubeConfigOptions::default()
    };
    Ok(Config::from_custom_kubeconfig(file, &options).await?)
}
