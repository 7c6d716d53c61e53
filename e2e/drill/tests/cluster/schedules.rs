//! Schedules and jobs with calendars, on real nodes.
//!
//! `LOCKSTEP_PERIODS=200` makes the run over the changes of summer time longer.

use std::{
    collections::BTreeSet,
    env,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, ensure};
use lockstep_client::{Client, ClientConfig, Schedule, ScheduleSpec, ScheduleTarget};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, READY_LIMIT, with_cluster},
    figure::{Figures, Goal},
    poll::until,
};

/// 2027-03-28 01:00 UTC, in seconds: in Berlin, 02:00 becomes 03:00.
const SPRING: u64 = 1_806_195_600;
/// 2027-10-31 01:00 UTC: in Berlin, 03:00 becomes 02:00.
const AUTUMN: u64 = 1_824_944_400;
const HOUR: u64 = 3_600;
/// The nodes take this long to follow a step of their clocks, in seconds.
const CLOCK_LAG: u64 = 6;
const PRELUDE: &str = r#"set -x
    fails() { local said; ! said=$("${@:2}" 2>&1) && grep -q -- "$1" <<<"$said"; }
    eventually() { until "$@"; do sleep 0.1; done; }
    shows() { lockstepctl -o json schedule describe "$1" | jq -e "$2"; }
    "#;

async fn shell(cluster: &Cluster, script: &str) -> anyhow::Result<String> {
    let script = format!("{PRELUDE}{script}");
    cluster.script(&script, cluster.dir()).await
}

fn set_clocks(cluster: &Cluster, seconds: u64) -> anyhow::Result<()> {
    cluster.set_clocks_to(UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Kills all nodes, and starts them at another time.
async fn outage_until(cluster: &mut Cluster, seconds: u64) -> anyhow::Result<()> {
    cluster.kill_all().await?;
    set_clocks(cluster, seconds)?;
    cluster.spawn_all()?;
    cluster.wait_all_ready().await
}

/// The seconds that the messages of a schedule in a queue are for, in the order in which they are stored.
async fn times(cluster: &Cluster, queue: &str, schedule: &str) -> anyhow::Result<Vec<u64>> {
    let (name, time) = (Schedule::NAME_HEADER, Schedule::TIME_HEADER);
    let script = format!(
        r#"lockstepctl -o json queue peek {queue} --limit 1000 |
            jq -r '.messages[].headers | select(.["{name}"] == "{schedule}") | .["{time}"]'"#
    );
    let lines = shell(cluster, &script).await?;
    let seconds = lines.lines().map(|line| Ok(line.parse::<u64>()? / 1_000));
    seconds.collect()
}

/// Waits until a schedule has published this second, and returns the latest one.
async fn published(client: &Client, name: &str, second: u64) -> anyhow::Result<u64> {
    let schedules = &client.schedules();
    let what = format!("{name} publishes {second}");
    let look = || async move {
        let schedule = schedules.get(name).await.map_err(|it| it.to_string())?;
        let last = schedule
            .last
            .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        let last = last.map(|it| it.as_secs()).filter(|last| *last >= second);
        last.ok_or_else(|| format!("{schedule:?}"))
    };
    Ok(until(what, READY_LIMIT, look).await?)
}

/// What a run has found.
#[derive(Default)]
struct Tally {
    periods: u32,
    kills: u32,
    lost: u32,
    doubled: u32,
}

/// Kills the leader of the meta shard, that of a queue's shard, and all nodes in turn, until a second is published.
async fn kill_until(cluster: &mut Cluster, client: &Client, end: u64) -> anyhow::Result<u32> {
    for kills in 0.. {
        let last = published(client, "second", 0).await?;
        if last >= end {
            return Ok(kills);
        }
        if kills % 3 == 2 {
            cluster.kill_all().await?;
            cluster.spawn_all()?;
            cluster.wait_all_ready().await?;
        } else {
            let victim = cluster.leader_of(kills % 3).await.unwrap_or_default();
            cluster.kill(victim).await?;
            // The others go on without it.
            published(client, "second", last + 2).await?;
            cluster.restart(victim).await?;
        }
        published(client, "second", last + 1).await?;
    }
    Ok(u32::MAX)
}

/// Runs `half` periods on each side of a change. `fixed` has other expressions, and the seconds that they name then.
async fn across(
    cluster: &mut Cluster,
    (change, half): (u64, u64),
    fixed: &[(&str, &[u64])],
) -> anyhow::Result<Tally> {
    let queues = "lockstepctl topic create ticks
        for queue in a b; do lockstepctl queue create $queue; lockstepctl topic subscribe ticks $queue; done";
    shell(cluster, queues).await?;
    outage_until(cluster, change - half - 120).await?;
    let client = Client::connect(ClientConfig::new(cluster.endpoints())).await?;
    let put = async |name: &str, cron: &str| {
        let spec = ScheduleSpec::new(cron, ScheduleTarget::Topic("ticks".to_owned()), "tick");
        let spec = spec.with_time_zone("Europe/Berlin").with_catch_up(1_000);
        client.schedules().put(name, spec).await
    };
    put("second", "* * * * * *").await?;
    for (nth, (cron, _)) in fixed.iter().enumerate() {
        put(&nth.to_string(), cron).await?;
    }
    let first = published(&client, "second", 0).await?;
    ensure!(first < change - half - CLOCK_LAG, "the start was too slow");
    // It catches up on the seconds in between, which count as no periods.
    set_clocks(cluster, change - half - CLOCK_LAG)?;
    published(&client, "second", change - half).await?;
    let kills = kill_until(cluster, &client, change + half).await?;
    let last = published(&client, "second", 0).await?;
    let mut tally = Tally {
        periods: u32::try_from(last - (change - half))?,
        kills,
        ..Tally::default()
    };
    for queue in ["a", "b"] {
        let found = times(cluster, queue, "second").await?;
        let distinct: BTreeSet<_> = found.iter().collect();
        let lost = (first..=last).filter(|second| !distinct.contains(second));
        tally.lost += u32::try_from(lost.count())?;
        tally.doubled += u32::try_from(found.len() - distinct.len())?;
        ensure!(found.is_sorted(), "{found:?}");
        for (nth, (cron, expected)) in fixed.iter().enumerate() {
            let name = nth.to_string();
            if let Some(last) = expected.last() {
                published(&client, &name, *last).await?;
            }
            assert_eq!(times(cluster, queue, &name).await?, *expected, "{cron}");
        }
    }
    Ok(tally)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_time_is_lost_or_doubled_through_kills_and_summer_time() -> anyhow::Result<()> {
    if let Some(obstacle) = ClusterOptions::own_clocks_obstacle() {
        println!("skipped: {obstacle}");
        return Ok(());
    }
    let periods: u32 = env::var("LOCKSTEP_PERIODS").map_or(Ok(24), |it| it.parse())?;
    ensure!(
        (8..=1_000).contains(&periods),
        "LOCKSTEP_PERIODS must be 8 to 1000"
    );
    let half = u64::from(periods.div_ceil(4));
    let run = async |name: &str, change: u64, fixed: &[(&str, &[u64])]| {
        let options = ClusterOptions::new(name).with_shards(2).with_own_clocks();
        let limit = READY_LIMIT * 3 + Duration::from_secs(2 * half);
        with_cluster(options, limit, async |cluster| {
            across(cluster, (change, half), fixed).await
        })
        .await
    };
    let in_spring: [(_, &[u64]); 2] = [("30 2 * * *", &[SPRING]), ("* * 2 * * *", &[])];
    let in_autumn: [(_, &[u64]); 3] = [
        ("59 59 2 * * *", &[AUTUMN - 1]),
        ("1 0 2 * * *", &[]),
        ("1 */30 2 * * *", &[AUTUMN + 1]),
    ];
    let (spring, autumn) = tokio::join!(
        Box::pin(run("test-schedule-spring", SPRING, &in_spring)),
        Box::pin(run("test-schedule-autumn", AUTUMN, &in_autumn)),
    );
    let both = [spring.context("spring")?, autumn.context("autumn")?];
    let sum = |of: fn(&Tally) -> u32| f64::from(both.iter().map(of).sum::<u32>());
    let mut figures = Figures::new("schedule");
    let wanted = Goal::at_least(periods.into()).with_limit(periods.into());
    figures.judge("periods", sum(|it| it.periods), "periods", wanted);
    let some = Goal::at_least(2.0).with_limit(2.0);
    figures.judge("kills", sum(|it| it.kills), "kills", some);
    figures.judge("lost", sum(|it| it.lost), "messages", Goal::exactly(0.0));
    figures.judge(
        "doubled",
        sum(|it| it.doubled),
        "messages",
        Goal::exactly(0.0),
    );
    figures.print()?;
    let beyond = figures.beyond_limits();
    ensure!(beyond.is_empty(), "{}", beyond.join("; "));
    Ok(())
}

/// A full queue keeps the schedule from recording a time that another queue has. So each start sends that time again.
#[tokio::test(flavor = "multi_thread")]
async fn a_time_that_one_queue_lacks_outlasts_outages_and_a_restore() -> anyhow::Result<()> {
    const BLOCK: &str = r#"
        lockstepctl topic create ticks
        lockstepctl queue create roomy
        lockstepctl queue create tight --partitions 1 --max-length 1
        for queue in roomy tight; do lockstepctl topic subscribe ticks $queue; done
        echo other | lockstepctl queue publish tight
        lockstepctl schedule put hourly --cron @hourly --topic ticks --key k --catch-up 30
        lockstepctl queue create gone
        lockstepctl schedule put orphan --cron @hourly --queue gone --catch-up 2
        lockstepctl queue rm gone"#;
    const HELD: &str = r#"
        has() { lockstepctl -o json queue peek roomy --limit 100 | jq -e ".messages | length >= $1"; }
        eventually shows hourly '.error // "" | test("^subscription tight: ")'
        eventually shows orphan '.error // "" | test("no queue gone")'
        eventually has"#;
    const FREE: &str = "lockstepctl queue update tight --max-length 100
        lockstepctl queue create gone
        for name in hourly orphan; do eventually shows $name '.last_ms and .error == null'; done
        shows hourly '.skipped == 0'
        shows orphan '.skipped == 23'";
    if let Some(obstacle) = ClusterOptions::own_clocks_obstacle() {
        println!("skipped: {obstacle}");
        return Ok(());
    }
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("test-schedule-outage").with_shards(2)
    };
    with_cluster(
        options.with_own_clocks(),
        READY_LIMIT * 3,
        async |cluster| {
            let hour = |nth: u64| SPRING + nth * HOUR;
            outage_until(cluster, hour(0) + 60).await?;
            shell(cluster, BLOCK).await?;
            // Far longer than ids and producers are remembered.
            for nth in [1, 25] {
                outage_until(cluster, hour(nth) + 60).await?;
                shell(cluster, &format!("{HELD} {nth}")).await?;
            }
            shell(cluster, "lockstepctl backup save saved").await?;
            cluster.kill(0).await?;
            cluster.wipe(0)?;
            outage_until(cluster, hour(26) + 60).await?;
            shell(
                cluster,
                &format!("lockstepctl backup restore saved {HELD} 26"),
            )
            .await?;
            shell(cluster, FREE).await?;
            let all: Vec<_> = (1..=26).map(hour).collect();
            for queue in ["roomy", "tight"] {
                assert_eq!(times(cluster, queue, "hourly").await?, all, "{queue}");
            }
            assert_eq!(
                times(cluster, "gone", "orphan").await?,
                [24, 25, 26].map(hour)
            );
            Ok(())
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_runs_calendars_and_refuses_bad_ones() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        lockstepctl queue create q --partitions 1
        put() { lockstepctl schedule put s "$@"; }
        fails 'five fields' put --queue q --cron '* * *'
        fails 'names no time' put --queue q --cron '0 0 30 2 *'
        fails 'Europe/Berlin' put --queue q --cron @daily --time-zone Berlin
        fails 'no topic q' put --topic q --cron @daily
        fails '16384 bytes' put --queue q --cron @daily --data "$(printf %16385s)"
        fails 'only the cluster' put --queue q --cron @daily --header lockstep-schedule=other
        fails 'at most 1000' put --queue q --cron @daily --catch-up 1001
        fails 'nothing was deleted' lockstepctl schedule rm s
        put --queue q --cron '30 5 1 1 *' --time-zone Asia/Kolkata | grep -- '-01-01 05:30:00 IST'
        shows s '.next_ms % 86400000 == 0'
        put --queue q --cron '* * * * * *' --data tick --key k --header a=b --priority 3
        eventually shows s .last_ms
        lockstepctl -o json queue peek q | jq -e '.messages[0] | [.data, .key, .headers.a, .priority] == ["tick", "k", "b", 3]'
        lockstepctl schedule pause s
        lockstepctl schedule ls | grep '^s .*queue q .*paused'
        lockstepctl schedule resume s | grep 'publishes next'
        lockstepctl schedule rm s

        run() { lockstepctl job run "$@" --once -- sh -c 'echo $LOCKSTEP_PERIOD_MS'; }
        yearly=(--cron '30 5 1 1 *' --time-zone Asia/Kolkata)
        fails 'five fields' run bad --cron nightly
        test "$(run now "${yearly[@]}")" = "$(date -u -d "$(date -u +%Y)-01-01" +%s)000"
        test -z "$(run now "${yearly[@]}")"
        lockstepctl job ls | grep -F '30 5 1 1 * (Asia/Kolkata)'
        fails 'time-zone Asia/Kolkata' lockstepctl job skip now --every 1d
        test -z "$(run later "${yearly[@]}" --start-with-next)$(run fixed --every 300d --start-with-next)"
        fails 'no period is due' lockstepctl job skip later "${yearly[@]}"
        run later --cron '*/2 * * * * *' --start-with-next >starts
        enough() { run later --cron '*/2 * * * * *' --start-with-next >>starts; test "$(wc -l <starts)" -ge 3; }
        eventually enough
        jq -se '. == [range(.[0]; .[-1] + 1; 2000)]' starts"#;
    let options = ClusterOptions::new("test-calendars").with_shards(1);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}
