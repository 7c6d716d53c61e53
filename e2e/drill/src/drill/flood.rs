//! Strangers flood the nodes' client ports, while a legitimate client works.

use std::{net::SocketAddr, time::Duration};

use futures::{FutureExt as _, future::join_all};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Protection},
    credentials,
    figure::{Figures, Goal, quantile},
};
use tokio::{
    io::{self, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{DrillOptions, Outcome, descriptors::allow_many, steady::Steady};

/// Connections to all nodes together that never finish their handshake.
const CONNECTIONS: usize = 10_000;
/// The head of a TLS record of 8 KiB, of which a slow client sends a byte a second.
const RECORD_HEAD: &[u8] = &[22, 3, 1, 32, 0];
/// HTTP/2's preface, and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Streams that are opened and reset on one connection.
const RESETS: u32 = 1_000;
/// Between two such connections to a node.
const RESET_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
enum Attack {
    HalfOpen,
    SlowHandshakes,
    Resets,
}

/// Measures a calm cluster, and then each attack, for a second a cycle.
///
/// # Errors
/// If the harness itself fails.
pub async fn flood(options: DrillOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    allow_many()?;
    let cluster = Cluster::start(
        cluster
            .with_shards(options.shards)
            .with_protection(Protection::Tls),
    )
    .await?;
    let nodes: Vec<SocketAddr> = cluster
        .endpoints()
        .iter()
        .map(|node| node.parse())
        .collect::<Result<_, _>>()?;
    let mut steady = Steady::start(&cluster).await?;
    let span = Duration::from_secs(options.cycles.into());
    let calm = quantile(&steady.during(sleep(span).map(Ok)).await?, 0.99);
    let mut figures = Figures::new("flood");
    figures.note("calm_p99", calm, "ms");
    for (name, attack) in [
        ("half_open", Attack::HalfOpen),
        ("slow_handshakes", Attack::SlowHandshakes),
        ("resets", Attack::Resets),
    ] {
        let attackers = nodes
            .iter()
            .map(|node| tokio::spawn(timeout(span, attack.run(*node, CONNECTIONS / nodes.len()))));
        let attacking = async {
            for ended in join_all(attackers).await {
                ended?.unwrap_or(Ok(()))?;
            }
            Ok(())
        };
        let p99 = quantile(&steady.during(attacking).await?, 0.99);
        figures.judge(
            &format!("{name}_p99_over_calm"),
            p99 / calm,
            "ratio",
            Goal::at_most(5.0).with_limit(50.0),
        );
    }
    Ok(steady.finish(cluster, figures).await)
}

impl Attack {
    /// Goes on until it is dropped.
    async fn run(self, node: SocketAddr, connections: usize) -> io::Result<()> {
        loop {
            match self {
                Self::HalfOpen => hold(node, connections, &[], &[]).await?,
                Self::SlowHandshakes => hold(node, connections, RECORD_HEAD, &[1]).await?,
                Self::Resets => reset(node).await?,
            }
        }
    }
}

/// Keeps connections open for the ten seconds that a node allows.
async fn hold(
    node: SocketAddr,
    connections: usize,
    first: &[u8],
    each_second: &[u8],
) -> io::Result<()> {
    let mut open = Vec::new();
    for _ in 0..connections {
        let mut stream = TcpStream::connect(node).await?;
        let _turned_away = stream.write_all(first).await;
        open.push(stream);
    }
    for _ in 0..10 {
        sleep(Duration::from_secs(1)).await;
        for stream in &mut open {
            let _closed = stream.write_all(each_second).await;
        }
    }
    Ok(())
}

/// The attack of CVE-2023-44487.
async fn reset(node: SocketAddr) -> io::Result<()> {
    let mut frames = PREFACE.to_vec();
    for stream in (0..RESETS).map(|number| (2 * number + 1).to_be_bytes()) {
        // HEADERS of `POST /`, then RST_STREAM with CANCEL.
        frames.extend([b"\0\0\x03\x01\x04".as_slice(), &stream, b"\x83\x87\x84"].concat());
        frames.extend([b"\0\0\x04\x03\0".as_slice(), &stream, b"\0\0\0\x08"].concat());
    }
    let mut stream = credentials::connect(&node.ip().to_string(), node.port()).await?;
    let _closed = stream.write_all(&frames).await.and(stream.flush().await);
    sleep(RESET_PAUSE).await;
    Ok(())
}
