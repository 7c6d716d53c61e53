//! The operator's life: wait for the lease, act, release it.
//!
//! Invariant: nothing acts without the lease. An operator that loses it ends at once; one that is
//! told to stop first finishes what it is doing, then releases the lease.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use kube::{
    Client, Config,
    runtime::events::{Recorder, Reporter},
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::{
    context::Context, controller, health::Health, http, job::Images, kubernetes, lease::Election,
    metrics, sentinel::Sentinel, served::ask_served,
};

/// How often it is asked what the API server serves: kinds come with what users install.
const ASK_SERVED: Duration = Duration::from_secs(600);
/// How long reconciles may take to end when the operator stops.
const GRACE: Duration = Duration::from_secs(20);

/// How an operator runs.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "run")]
pub struct Options {
    /// The image of clusters that name none.
    #[arg(
        long,
        env = "LOCKSTEP_OPERATOR_NODE_IMAGE",
        default_value = "lockstep-node:dev"
    )]
    pub node_image: String,
    /// The images of Jobs.
    #[command(flatten)]
    pub images: Images,
    /// Namespaces whose clusters are kept, comma-separated [default: all].
    #[arg(long, env = "LOCKSTEP_OPERATOR_NAMESPACES", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// The namespace of the lease: the operator's own.
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    pub lease_namespace: String,
    /// The lease's name: each release of the chart has its own, so that two in one namespace, which keep
    /// clusters of different namespaces, do not wait for each other.
    #[arg(
        long,
        env = "LOCKSTEP_OPERATOR_LEASE",
        default_value = "lockstep-operator"
    )]
    pub lease: String,
    /// Who holds the lease: the pod's name.
    #[arg(long, env = "POD_NAME", default_value = "lockstep-operator")]
    pub identity: String,
    /// Where to listen for health checks and metrics. Where there is no IPv6, `[::]` is taken for `0.0.0.0`.
    #[arg(
        long,
        env = "LOCKSTEP_OPERATOR_HTTP_LISTEN",
        default_value = "[::]:7403"
    )]
    pub http_listen: SocketAddr,
}

/// Runs until cancelled.
///
/// # Errors
/// If the API server cannot be found, the lease is lost, or the listener fails.
pub async fn run(options: Options, stop: CancellationToken) -> anyhow::Result<()> {
    let listener = listen(options.http_listen)
        .await
        .with_context(|| format!("cannot listen on {} for health checks", options.http_listen))?;
    let health = Arc::new(Health::default());
    let server = tokio::spawn(http::serve(listener, Arc::clone(&health), stop.clone()));
    kubernetes::check_kubeconfig_sizes()?;
    let config = Config::infer()
        .await
        .context("no Kubernetes API server is configured")?;
    let client = kubernetes::client(config)?;
    // Outside of pods nothing else tells two operators apart.
    let me = format!("{}_{}", options.identity, std::process::id());
    let mut election = Election::new(client.clone(), &options.lease_namespace, &options.lease, me);
    tracing::info!(identity = %options.identity, "waiting for the lease");
    if election.acquire(&stop).await {
        tracing::info!("acting");
        metrics::get().leads(true);
        let ended = lead(&options, client, health, &mut election, &stop).await;
        metrics::get().leads(false);
        ended?;
    }
    stop.cancel();
    server.await??;
    Ok(())
}

/// Listens for connections of both IPv6 and IPv4 at `[::]`, or of IPv4 where there is no IPv6.
async fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

/// Acts while the lease is held.
async fn lead(
    options: &Options,
    client: Client,
    health: Arc<Health>,
    election: &mut Election,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let served = ask_served(&client)
        .await
        .context("the API server does not say what it serves")?;
    let reporter = Reporter {
        controller: "lockstep-operator".to_owned(),
        instance: Some(options.identity.clone()),
    };
    let recorder = Recorder::new(client.clone(), reporter);
    let (sentinel, changes) = Sentinel::new();
    let mut context = Context::new(
        client,
        recorder,
        options.node_image.clone(),
        format!("{}/{}", options.lease_namespace, options.lease),
        sentinel.clone(),
        served,
    );
    context.images = options.images.clone();
    let context = Arc::new(context);
    let watching = tokio::spawn(sentinel.run(stop.clone()));
    let asking = tokio::spawn(keep_asking(Arc::clone(&context), stop.clone()));
    let namespaces: Vec<String> = options
        .namespaces
        .iter()
        .filter(|name| !name.is_empty())
        .cloned()
        .collect();
    let mut controlling = Box::pin(controller::run(
        context,
        health,
        &namespaces,
        changes,
        stop.clone(),
    ));
    tokio::select! {
        // Dropping the controller ends what is under way where it is.
        is_held = election.hold(stop) => {
            anyhow::ensure!(is_held, "the lease is lost: another operator may act now, so this one ends");
            if tokio::time::timeout(GRACE, controlling).await.is_err() {
                tracing::warn!("reconciles did not end in time");
            }
        }
        () = &mut controlling => {}
    }
    election.release().await;
    watching.await?;
    asking.await?;
    Ok(())
}

async fn keep_asking(context: Arc<Context>, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(ASK_SERVED) => {}
        }
        match ask_served(&context.client).await {
            Ok(served) => context.serves(served),
            Err(error) => tracing::warn!(%error, "the API server does not say what it serves"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    /// What the chart names after the release.
    const NAMED: [&str; 2] = [
        "{{ include \"lockstep.name\" ",
        "{{ include \"lockstep.serviceAccount\" ",
    ];

    /// Two releases in one namespace: neither waits for the other's lease, nor has an object of its name.
    #[test]
    fn every_object_of_the_chart_is_named_after_its_release() {
        let chart = std::path::absolute("../charts/lockstep/templates").unwrap();
        let read = |name: &str| fs::read_to_string(chart.join(name)).unwrap();
        let mut found = 0;
        for entry in fs::read_dir(&chart).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let text = read(&name);
            let objects = text.split("\nmetadata:\n").skip(1);
            for object in objects {
                let named = object.lines().next().unwrap().trim_start();
                let named = named.strip_prefix("name: ").unwrap();
                let is_own = NAMED.iter().any(|start| named.starts_with(start));
                assert!(is_own, "{name}: {named}");
                found += 1;
            }
        }
        assert!(found >= 10, "only {found} objects");
        let lease = "{{ include \"lockstep.name\" . }}";
        let told = format!("- name: LOCKSTEP_OPERATOR_LEASE\n              value: {lease}\n");
        assert!(read("deployment.yaml").contains(&told));
        assert!(read("role.yaml").contains(&format!("resourceNames: [{lease}]")));
        let helpers = read("_helpers.tpl");
        let (_, name) = helpers.split_once("define \"lockstep.name\"").unwrap();
        let (name, _) = name.split_once("{{- end }}").unwrap();
        assert!(name.contains(".Release.Name | trunc"), "{name}");
    }
}
