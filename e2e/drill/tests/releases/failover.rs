//! The cache stays linearizable while its leaders die and the cluster version is raised from that of release 0.2.0.
//! `make drill NAME=upgrade` does the same after a roll from that release's programs.

use anyhow::ensure;
use lockstep_drill::{caches::CacheLoad, drill::raise_amid_kills};
use lockstep_harness::figure::Figures;
use lockstep_proto::cache::v1::WritePolicy;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use crate::stored::Recorded;

/// Every second one reads through a near cache.
const CLIENTS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn near_caches_stay_right_while_leaders_die_around_the_raise() -> anyhow::Result<()> {
    let seed = rand::random();
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = Recorded::new("38f53c1", "plain").open().await?;
    ensure!(cluster.status(0).await?.cluster_version == 3);
    let (endpoints, policy) = (cluster.endpoints(), WritePolicy::Back);
    let load = CacheLoad::start(&endpoints, "drill", CLIENTS, policy, rng.random()).await?;
    load.serving().await?;

    let mut figures = Figures::new("raise");
    let raised = raise_amid_kills(&mut cluster, &load, &mut rng, &mut figures).await;
    raised.map_err(|error| cluster.explain(error))?;
    figures.print()?;
    ensure!(cluster.status(0).await?.cluster_version > 3);
    ensure!(load.near_hits() > 0, "no near cache was used");
    let summary = load.finish(rng).await?;
    ensure!(summary.violation_count + summary.lost == 0, "{summary:#?}");
    Ok(())
}
