//! Kills leaders of the cache around the raise of the cluster version.
//!
//! Invariant: each node that is killed serves again before the next one is.

use std::time::Duration;

use lockstep_harness::{
    cluster::{Cluster, READY_LIMIT},
    console::say,
    figure::{Figures, Goal},
    poll::until,
};
use rand::{RngExt as _, rngs::StdRng};
use tokio::time::sleep;

use crate::{
    caches::{CacheLoad, HOT},
    drill::cache::{FAILOVER_GOAL, LONG_GOAL},
};

const FINALIZE: [&str; 2] = ["upgrade", "finalize"];
/// About how long `lockstepctl` takes to start and raise the version, in milliseconds.
const RAISE_MS: u64 = 100;

/// Raises the cluster version under a load. A leader dies during the first attempt, one right after the raise, and one
/// later. The load's history has to be judged afterwards.
///
/// # Errors
/// If the version cannot be raised, or the cache does not serve again.
pub(super) async fn raise_amid_kills(
    cluster: &mut Cluster,
    load: &CacheLoad,
    rng: &mut StdRng,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let delay = Duration::from_millis(rng.random_range(0..RAISE_MS));
    let found = load.whereabouts(rng.random_range(0..HOT)).await?;
    let pausing = async {
        sleep(delay).await;
        load.ledger().watch();
        // Stopped first, because a kill needs the cluster for itself.
        cluster.pause(found.home)?;
        load.serving().await
    };
    let (raised, paused) = tokio::join!(cluster.lockstepctl(&FINALIZE), pausing);
    paused?;
    let during = load.ledger().longest_silence(found.key).as_secs_f64();
    cluster.kill(found.home).await?;
    restart(cluster, load, found.home).await?;
    let raised = raised.map_err(|error| format!("{error:#}"));
    say(format_args!("a leader died during the raise: {raised:?}"));

    let finalize = || async {
        let raised = cluster.lockstepctl(&FINALIZE).await;
        raised.map_err(|error| format!("{error:#}"))
    };
    until("the cluster version is raised", READY_LIMIT, finalize).await?;
    let right_after = kill_home(cluster, load, rng).await?;
    let later = kill_home(cluster, load, rng).await?;
    for (when, silence, goal) in [
        ("during_raise", during, LONG_GOAL),
        ("right_after_raise", right_after, FAILOVER_GOAL),
        ("after_raise", later, FAILOVER_GOAL),
    ] {
        figures.judge(
            &format!("failover_{when}"),
            silence,
            "s",
            Goal::seconds(goal),
        );
    }
    Ok(())
}

/// Kills the home of a hot key, and starts it again. For how many seconds the key had no answer.
async fn kill_home(
    cluster: &mut Cluster,
    load: &CacheLoad,
    rng: &mut StdRng,
) -> anyhow::Result<f64> {
    let found = load.whereabouts(rng.random_range(0..HOT)).await?;
    load.ledger().watch();
    cluster.kill(found.home).await?;
    load.serving().await?;
    restart(cluster, load, found.home).await?;
    Ok(load.ledger().longest_silence(found.key).as_secs_f64())
}

async fn restart(cluster: &mut Cluster, load: &CacheLoad, at: usize) -> anyhow::Result<()> {
    cluster.restart(at).await?;
    load.serving().await
}
