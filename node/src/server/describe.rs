//! What a node says of itself, and of what keeps it from being heard.
//!
//! Invariant: it is repeated until the meta shard has it; nothing else waits for it. Only the certificate, the zone and the
//! machine can change while a node runs: on Kubernetes the last two may be written into the node's files after the start.

use std::{future::pending, io, path::Path, sync::Arc, time::Duration};

use lockstep_model::{
    Command, MetaCommand, ShardId,
    meta::{MAX_MACHINE_BYTES, MAX_ZONE_BYTES, NodeRecord, certificates::CertificateReport},
};
use tokio::time::sleep;

use crate::{
    cluster::{neighbours, router::Router},
    net::{request::Request, transport::tls::Tls},
    process::{config::Config, text_file},
    storage::identity::{Identity, founding_command},
    telemetry::throttle::Throttle,
};

/// Pause before the meta shard is asked again.
const PAUSE: Duration = Duration::from_millis(200);
/// How often the files of zone and machine are read. Until both are known, replicas may be placed wrongly and then move
/// again, so this is short.
const READ_ZONE: Duration = Duration::from_secs(1);

static UNREADABLE: Throttle = Throttle::new();

/// Writes the founding plan into the meta shard if that is not done yet, then keeps this node's record up to date.
/// Does not end by itself.
pub(super) async fn describe_self(
    config: Config,
    identity: Identity,
    router: Arc<Router>,
    tls: Tls,
) {
    tell(&router, founding_command(&identity.plan)).await;
    let reporting = report_certificates(&router, &tls, config.may_rejoin);
    tokio::join!(describe(&config, &identity, &router), reporting);
}

/// Tells each certificate that the node takes up, so that none can join once the node was removed.
async fn report_certificates(router: &Arc<Router>, tls: &Tls, may_rejoin: bool) {
    let mut told = None;
    while let Some(fingerprint) = tls.next_fingerprint(told).await {
        let report = MetaCommand::ReportCertificate(CertificateReport {
            node: router.directory().me,
            fingerprint,
            may_rejoin,
        });
        tell(router, Command::Meta(report)).await;
        told = Some(fingerprint);
    }
}

async fn describe(config: &Config, identity: &Identity, router: &Arc<Router>) {
    let mut told = None;
    let mut told_machine = String::new();
    loop {
        let file = config.zone_file.as_deref();
        let zone = setting("zone", &config.zone, file, MAX_ZONE_BYTES).await;
        if told.as_ref() != Some(&zone) {
            let node = NodeRecord {
                node: identity.node,
                name: config.name.clone(),
                client_address: config.client_advertise.clone(),
                peer_address: config.peer_advertise.clone(),
                zone: zone.clone(),
                version: crate::build_info::version().to_owned(),
            };
            tell(router, Command::Meta(MetaCommand::DescribeNode { node })).await;
            told = Some(zone);
        }
        let file = config.machine_file.as_deref();
        let machine = setting("machine", &config.machine, file, MAX_MACHINE_BYTES).await;
        // A new pod's file is empty at first. The last machine counts until then, so that a restart moves no replica.
        let is_new = !machine.is_empty() && machine != told_machine;
        if is_new {
            told_machine.clone_from(&machine);
            let node = identity.node;
            tell(
                router,
                Command::Meta(MetaCommand::SetMachine { node, machine }),
            )
            .await;
        }
        if !is_new && config.zone_file.is_none() && config.machine_file.is_none() {
            return pending().await;
        }
        sleep(READ_ZONE).await;
    }
}

/// The `given` value of the setting `key`, or else that in its file, of at most `most` bytes. Empty while it is not known.
async fn setting(key: &str, given: &str, file: Option<&Path>, most: usize) -> String {
    let Some(file) = file.filter(|_| given.is_empty()) else {
        return given.to_owned();
    };
    let written = text_file::spawn(text_file::read, file).await;
    let written = written.unwrap_or_else(|error| {
        // The file may be written after the start.
        if error.kind() != io::ErrorKind::NotFound && UNREADABLE.happened().is_some() {
            tracing::warn!(file = %file.display(), "{key}_file cannot be read: {error}");
        }
        String::new()
    });
    let mut lines = written.lines().map(lockstep_model::text::without_comment);
    let written = lines.find(|line| !line.is_empty()).unwrap_or_default();
    if written.len() > most {
        tracing::warn!(file = %file.display(), "the {key} in this file is longer than {most} bytes, and is ignored");
        return String::new();
    }
    written.to_owned()
}

/// Repeats a command until the meta shard has it.
async fn tell(router: &Arc<Router>, command: Command) {
    while let Err(error) = router
        .execute(ShardId::META, &Request::Command(command.clone()))
        .await
    {
        tracing::debug!(%error, "the meta shard does not answer yet");
        explain(router).await;
        sleep(PAUSE).await;
    }
    *router.unheard.lock() = None;
}

/// Finds out why nobody answers, for `/readyz`, and says so once.
async fn explain(router: &Router) {
    let why = neighbours::look(router).await;
    let mut known = router.unheard.lock();
    if let Some(words) = &why
        && *known != why
    {
        tracing::warn!("the cluster's tables cannot be reached: {words}");
    }
    *known = why;
}
