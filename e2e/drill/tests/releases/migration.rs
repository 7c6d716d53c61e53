//! The directories and the backup of release 7544b96 open, whole. See e2e/testdata/releases/7544b96/README.md.

mod large_state;
mod old_cluster;
mod old_peer;
mod recorded;

use std::{fs, time::Duration};

use anyhow::ensure;
use lockstep_harness::cluster::{ClusterOptions, Medium, Protection, READY_LIMIT, with_cluster};

use self::{
    large_state::LargeState,
    old_cluster::{Old, options},
    old_peer::OldPeer,
    recorded::{
        check_every_hold_is_released, check_replicas_are_equal, check_sessions_go_on, check_state,
        file, last_token,
    },
};

/// Node 1 has snapshots and all that was acknowledged, node 2 a log with one more entry, and node 3 lags.
const COMPLETE: usize = 0;
const AHEAD: usize = 1;
const BEHIND: usize = 2;
const ALL: [usize; 3] = [COMPLETE, AHEAD, BEHIND];

/// Starts a majority, and the third node only when that one serves.
async fn a_majority_then_the_third(archive: &str, first: usize, late: usize) -> anyhow::Result<()> {
    let mut old = Old::unpack(archive, options()).await?;
    old.hold(late)?;
    old.start(&[BEHIND, first]).await?;
    // The entry that was never committed counts if its replica is elected, and must then count everywhere.
    let unacknowledged = Some(first == AHEAD);
    check_state(&old.cluster, first, unacknowledged).await?;
    old.start(&[late]).await?;
    check_replicas_are_equal(&old.cluster).await?;
    old.wait_until_ordinary().await?;
    old.kill_all().await?;
    old.start(&ALL).await?;
    check_state(&old.cluster, late, unacknowledged).await?;
    check_sessions_go_on(&old.cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_open_and_a_late_node_gives_up_its_uncommitted_entry() -> anyhow::Result<()> {
    a_majority_then_the_third("plain", COMPLETE, AHEAD).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_has_its_old_effect_even_after_d300cc9_has_damaged_it() -> anyhow::Result<()> {
    a_majority_then_the_third("damaged", AHEAD, COMPLETE).await
}

#[tokio::test(flavor = "multi_thread")]
async fn old_sessions_go_on_working_at_the_newest_cluster_version() -> anyhow::Result<()> {
    let mut old = Old::unpack("plain", options()).await?;
    old.start(&ALL).await?;
    let status = ["upgrade", "status", "-o", "json"];
    let status: serde_json::Value = serde_json::from_str(&old.cluster.lockstepctl(&status).await?)?;
    ensure!(status["cluster_version"] == 6, "{status}");
    check_state(&old.cluster, COMPLETE, None).await?;
    check_sessions_go_on(&old.cluster).await?;
    check_every_hold_is_released(&old.cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_larger_than_a_message_outlives_a_leader_that_dies_between_its_pieces()
-> anyhow::Result<()> {
    let mut old = Old::unpack("plain", options()).await?;
    let large = LargeState::new(66)?;
    for at in [COMPLETE, AHEAD] {
        large.append_to(&old.cluster, at)?;
    }
    for at in ALL {
        old.spawn(at, &[("LOCKSTEP_CRASH_AT", "migration-piece:10")])?;
    }
    // The followers have given up their own states, and die before they have the leader's.
    let leader = old.wait_last_running().await?;
    old.cluster.kill(leader).await?;
    let followers: Vec<usize> = ALL.into_iter().filter(|at| *at != leader).collect();
    for at in &followers {
        old.cluster.wait_exit(*at, READY_LIMIT).await?;
    }
    let refusal = old.cluster.recover(&followers).await.unwrap_err();
    let words = "only a part of the migrated state";
    ensure!(refusal.to_string().contains(words), refusal);

    old.start(&ALL).await?;
    old.wait_until_ordinary().await?;
    old.cluster.kill(leader).await?;
    old.start(&followers).await?;
    large.check(&old.cluster, followers[0]).await?;
    check_state(&old.cluster, followers[0], None).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upgrade_may_turn_on_tls_authentication_and_encryption() -> anyhow::Result<()> {
    let mut old = Old::unpack("plain", options().with_protection(Protection::Encrypted)).await?;
    let readable = |old: &Old| -> anyhow::Result<bool> {
        let has_name = |bytes: &Vec<u8>| bytes.windows(7).any(|part| part == b"node-2.");
        Ok(old.files(AHEAD)?.values().any(has_name))
    };
    ensure!(readable(&old)?);
    old.start(&ALL).await?;
    check_state(&old.cluster, BEHIND, None).await?;
    check_sessions_go_on(&old.cluster).await?;
    old.cluster.terminate_all().await?;
    ensure!(!readable(&old)?, "plain text is left");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_at_any_step_is_finished_by_the_next_start() -> anyhow::Result<()> {
    let steps: [&[&str]; 3] = [
        &["read", "staged", "committed", "moving", "moving:2", "moved"],
        &["moving:3", "moving"],
        &["moved"],
    ];
    let mut old = Old::unpack("plain", options()).await?;
    for (at, steps) in steps.into_iter().enumerate() {
        let before = old.files(at)?;
        old.hold_others(at)?;
        for (nth, step) in steps.iter().enumerate() {
            old.spawn(at, &[("LOCKSTEP_CRASH_AT", &format!("migration-{step}"))])?;
            old.cluster.wait_exit(at, READY_LIMIT).await?;
            ensure!(
                old.cluster.said(at, "crash point reached")? == nth + 1,
                "{step}"
            );
            let mut now = old.files(at)?;
            now.retain(|path, _| !path.starts_with("migration"));
            let is_early = ["read", "staged"].contains(step);
            ensure!((now == before) == is_early, "{step}");
        }
        old.kill_all().await?;
    }
    old.start(&ALL).await?;
    for at in ALL {
        ensure!(!old.cluster.data_dir(at)?.join("migration").exists());
    }
    check_state(&old.cluster, COMPLETE, None).await?;
    check_replicas_are_equal(&old.cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_in_use_or_damaged_stays_as_it_is() -> anyhow::Result<()> {
    let mut old = Old::unpack("plain", options()).await?;
    let in_use = fs::File::open(old.cluster.data_dir(BEHIND)?.join("lock"))?;
    in_use.lock()?;
    check_is_refused(&mut old, BEHIND, "in use by another process").await?;
    drop(in_use);

    let dir = old.cluster.data_dir(AHEAD)?;
    let journal = dir.join("journal/0000000000000001.log");
    let mut bytes = fs::read(&journal)?;
    bytes[20_000] ^= 1;
    fs::write(journal, bytes)?;
    check_is_refused(&mut old, AHEAD, "is damaged at byte").await
}

async fn check_is_refused(old: &mut Old, at: usize, words: &str) -> anyhow::Result<()> {
    let before = old.files(at)?;
    old.hold_others(at)?;
    old.spawn(at, &[])?;
    ensure!(!old.cluster.wait_exit(at, READY_LIMIT).await?.success());
    ensure!(old.cluster.said(at, words)? == 1, "{words}");
    ensure!(old.files(at)? == before, "{words}");
    old.kill_all().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_delays_the_migration_and_changes_nothing() -> anyhow::Result<()> {
    let volume = Medium::Memory(128);
    if let Some(obstacle) = volume.obstacle() {
        eprintln!("skipped: {obstacle}");
        return Ok(());
    }
    let mut old = Old::unpack("plain", options().with_volumes(volume)).await?;
    let before = old.files(AHEAD)?;
    old.cluster.fill(AHEAD)?;
    old.hold_others(AHEAD)?;
    old.spawn(AHEAD, &[])?;
    old.wait_not_ready(AHEAD, "disk full").await?;
    old.cluster.kill(AHEAD).await?;
    let now = old.files(AHEAD)?;
    ensure!(
        before
            .iter()
            .all(|(path, bytes)| now.get(path) == Some(bytes))
    );
    old.spawn(AHEAD, &[])?;
    old.wait_not_ready(AHEAD, "disk full").await?;
    old.cluster.relieve(AHEAD)?;
    old.start(&[BEHIND, AHEAD]).await?;
    check_state(&old.cluster, AHEAD, Some(true)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_of_that_release_is_recognized_and_waited_for() -> anyhow::Result<()> {
    let mut old = Old::unpack("plain", options()).await?;
    let (address, before) = (old.cluster.addresses(COMPLETE)?.peer, old.files(BEHIND)?);
    let peer = OldPeer::start(address)?;
    old.spawn(BEHIND, &[])?;
    let words = "an earlier release still runs at node-1.invalid:7401 (0.1.0)";
    old.wait_not_ready(BEHIND, words).await?;
    ensure!(old.files(BEHIND)? == before);

    peer.stop().await?;
    old.start(&ALL).await?;
    check_state(&old.cluster, BEHIND, None).await
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_reads_an_old_directory_and_changes_it_only_when_told_to() -> anyhow::Result<()> {
    let mut old = Old::unpack("damaged", options().with_own_clocks()).await?;
    let (dir, before) = (old.cluster.data_dir(AHEAD)?, old.files(AHEAD)?);
    let look = ["recover", "--data-dir", &dir.to_string_lossy()];
    let refused = old.cluster.lockstepctl(&look).await.unwrap_err();
    ensure!(
        refused
            .to_string()
            .contains("repeat the command with --yes"),
        refused
    );
    ensure!(old.files(AHEAD)? == before);

    old.cluster.recover(&[AHEAD]).await?;
    // A recovered node waits until the old sessions, of an hour, have run out.
    old.cluster.set_clock(AHEAD, Duration::from_secs(7_200))?;
    old.start(&[AHEAD]).await?;
    let token = recorded::take(&old.cluster, AHEAD, "late/exclusive").await?;
    ensure!(token > last_token()? + (1 << 40), "{token}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_restores_and_tokens_continue() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("old-backup"),
        READY_LIMIT,
        async |cluster| {
            let backup = file("plain.backup");
            cluster
                .lockstepctl(&["backup", "verify", &backup.to_string_lossy()])
                .await?;
            let restore = ["backup", "restore", &backup.to_string_lossy(), "-o", "json"];
            let said: serde_json::Value =
                serde_json::from_str(&cluster.lockstepctl(&restore).await?)?;
            let above = last_token()? + (1 << 40);
            ensure!(said["tokens_above"] == above, "{said}");
            ensure!(recorded::take(cluster, 0, "late/exclusive").await? > above);
            Ok(())
        },
    )
    .await
}
