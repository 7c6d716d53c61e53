//! A running cluster moves to TLS, and a certificate is revoked.

use anyhow::ensure;
use lockstep_client::{Client, ClientConfig, SessionOptions};
use lockstep_harness::{
    cluster::{ClusterOptions, Protection, READY_LIMIT, with_cluster},
    poll::until,
};

use super::{alone, refusal, shell};

#[tokio::test(flavor = "multi_thread")]
async fn three_rolls_lead_from_plain_text_to_tls_under_a_lock() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("test-to-tls").with_shards(1),
        READY_LIMIT * 4,
        async |cluster| {
            shell(cluster, "lockstepctl certs init pki --nodes node-").await?;
            let dir = cluster.dir().join("pki/nodes").display().to_string();
            let plain = ClientConfig::new(cluster.endpoints());
            let private = ClientConfig {
                authority: Some(cluster.dir().join("pki/ca.crt")),
                ..plain.clone()
            };
            for (mode, config) in [
                ("accept", &plain),
                ("prefer", &plain),
                ("require", &private),
            ] {
                let client = Client::connect(config.clone()).await?;
                let session = client.open_session(SessionOptions::default()).await?;
                let guard = session.lock("held").acquire().await?;
                for at in 0..3 {
                    cluster.terminate(at).await?;
                    cluster.spawn_with(
                        at,
                        &[("LOCKSTEP_TLS_DIR", &dir), ("LOCKSTEP_TLS_MODE", mode)],
                    )?;
                    until("all are ready", READY_LIMIT, || async {
                        let nodes = client
                            .status()
                            .await
                            .map_err(|error| error.to_string())?
                            .nodes;
                        nodes
                            .iter()
                            .all(|node| node.ready)
                            .then_some(())
                            .ok_or_else(|| format!("{nodes:?}"))
                    })
                    .await?;
                    session.lock("passing").acquire().await?.release().await?;
                }
                guard.release().await?;
            }
            ensure!(refusal(plain).await.contains("speaks TLS"));
            Ok(())
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_certificate_is_out_and_others_stay() -> anyhow::Result<()> {
    const SCRIPT: &str = "
        as() { lockstepctl --token-file '' --cert pki/$1/tls.crt --cert-key pki/$1/tls.key whoami; }
        as monitor
        lockstepctl certs revoke pki pki/monitor/tls.crt
        cp pki/ca.crl pki/nodes
        eventually grep 'new certificates are in use' node-1.log
        for _ in {1..20}; do fails 'certificate.*Revoked' as monitor; done
        as admin";
    with_cluster(
        alone("test-revoked", Protection::Tls),
        READY_LIMIT * 2,
        async |cluster| shell(cluster, SCRIPT).await.map(drop),
    )
    .await
}
