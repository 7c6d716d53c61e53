//! The directories and backups that `.ci/record-data` has kept of each release open, whole.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Protection, READY_LIMIT, with_cluster},
    poll::until,
};
use lockstep_model::VersionRange;
use serde_json::{Value, json};

use crate::{
    ports,
    testdata::{folder, releases},
    workload::write_anew,
};

/// For a scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);

/// One recorded cluster.
#[derive(Debug)]
pub(crate) struct Recorded {
    release: String,
    /// As in e2e/testdata/releases/README.md, such as `plain`.
    name: &'static str,
}

impl Recorded {
    pub(crate) fn new(release: &str, name: &'static str) -> Self {
        let release = release.to_owned();
        Self { release, name }
    }

    /// Of every release but the first, whose data the migration's tests read.
    pub(crate) fn all(name: &'static str) -> Vec<Self> {
        let releases = releases().into_iter().skip(1);
        releases.map(|release| Self { release, name }).collect()
    }

    /// The cluster version that it was founded at, which says what `.ci/record-data` has stored as `early` and `late`.
    pub(crate) fn version(&self) -> u32 {
        match (self.release.as_str(), self.name) {
            ("d300cc9", _) | ("46cadaa1", "unapplied") => 2,
            ("38f53c1", _) | ("46cadaa1", "unfinalized") => 3,
            ("7f1a9c18", _) | ("46cadaa1", "interrupted") => 4,
            ("46cadaa1", _) => 5,
            (other, _) => panic!("add the cluster version of release {other} here"),
        }
    }

    pub(crate) fn file(&self, name: &str) -> String {
        folder(&self.release).join(name).display().to_string()
    }

    fn keys(&self) -> Option<String> {
        (self.name == "encrypted").then(|| self.file("test.keys"))
    }

    /// Starts this build's nodes on a copy of the directories, and checks that they upgrade them by themselves.
    pub(crate) async fn open(&self) -> anyhow::Result<Cluster> {
        self.open_with(Protection::Off).await
    }

    /// As [`Self::open`], with TLS and authentication if `protection` has them.
    pub(crate) async fn open_with(&self, protection: Protection) -> anyhow::Result<Cluster> {
        let options = ClusterOptions::new("stored").with_protection(protection);
        let mut cluster = self.unpack(options).await?;
        self.start_all(&mut cluster).await?;
        for at in 0..cluster.size() {
            let version = cluster.status(at).await?.cluster_version;
            ensure!(
                version == VersionRange::SUPPORTED.min.0,
                "{self:?}: node {at} serves at cluster version {version}"
            );
        }
        Ok(cluster)
    }

    /// A cluster with a copy of the directories, none of whose nodes runs.
    pub(crate) async fn unpack(&self, options: ClusterOptions) -> anyhow::Result<Cluster> {
        let options = options.with_lock_shards(0).with_shards(4).with_front_ends();
        let mut cluster = Cluster::prepare(options).await?;
        let archive = self.file(&format!("{}.tar.gz", self.name));
        cluster.unpack(archive.as_ref()).await?;
        Ok(cluster)
    }

    /// Starts the nodes that do not run.
    pub(crate) async fn start_all(&self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let keys = self.keys();
        let env = keys
            .as_deref()
            .map(|keys| ("LOCKSTEP_ENCRYPTION_KEY_FILE", keys));
        for at in 0..cluster.size() {
            if !cluster.is_running(at) {
                cluster.spawn_with(at, env.as_slice())?;
            }
        }
        let started = async {
            cluster.wait_all_ready().await?;
            wait_described(cluster).await
        };
        started.await.map_err(|error| cluster.explain(error))
    }

    /// What the release was asked, as [`ask`] takes it, and its answers.
    pub(crate) fn answers(&self) -> anyhow::Result<Vec<(String, Value)>> {
        let lines = fs::read_to_string(self.file(&format!("{}.jsonl", self.name)))?;
        let answers = lines.lines().map(|line| {
            let mut line: Value = serde_json::from_str(line)?;
            let asked = line["asked"].as_str().context("arguments")?.to_owned();
            let mut answer = line["answer"].take();
            shorten_scores(&mut answer);
            add_active_times(&mut answer);
            add_unused_partitions(&mut answer);
            Ok((asked, answer))
        });
        answers.collect()
    }

    /// Checks that the cluster answers as the release did.
    pub(crate) async fn check_answers(&self, cluster: &Cluster) -> anyhow::Result<()> {
        for (asked, mut then) in self.answers()? {
            if self.release == "d300cc9" {
                name_origins(&asked, &mut then);
            } else if self.release == "7f1a9c18" {
                recount_hashes(&asked, &mut then);
            }
            let now = ask(cluster, &asked).await?;
            ensure!(
                includes(&now, &then),
                "{self:?}: {asked}\n was {then}\n is {now}"
            );
        }
        Ok(())
    }

    /// Checks that locks get tokens above those that the release gave, and that messages come in their order.
    pub(crate) async fn check_goes_on(&self, cluster: &Cluster) -> anyhow::Result<()> {
        for (asked, then) in self.answers()? {
            if let Some(name) = asked.strip_prefix("lock show ") {
                let take =
                    format!("lockstepctl lock run {name} --timeout 20s -- printenv LOCKSTEP_TOKEN");
                let token: u64 = cluster.script(&take, cluster.dir()).await?.trim().parse()?;
                let before = then["holders"][0]["token"].as_u64().context("a token")?;
                ensure!(token > before, "{name}: token {token} came after {before}");
            }
        }
        let long: Vec<_> = (1..=1_200).map(|nth| nth.to_string()).collect();
        let mut expected: Vec<_> = (11..=60).map(|nth| nth.to_string()).collect();
        expected.push(long.join(","));
        for queue in ["early", "late"] {
            let take = ["queue", "consume", queue, "--count", "51", "--wait", "20s"];
            let taken = cluster.lockstepctl(&take).await?;
            ensure!(taken.lines().eq(&expected), "{queue} gave {taken}");
            // Version 2 had neither these ports nor topics.
            if self.version() >= 3 {
                ports::check_goes_on(cluster, queue).await?;
            }
        }
        Ok(())
    }
}

/// Up to 0.4.0, the Redis port wrote a score with 17 digits. The number is the same.
fn shorten_scores(then: &mut Value) {
    if let Value::String(replies) = then {
        *replies = replies.replace("$23\r\n1.0000000000000001e+300\r\n", "$6\r\n1e+300\r\n");
    }
}

/// Up to 0.4.0, a stream's consumer had only a `seen-time`. That is also its `active-time` now.
fn add_active_times(then: &mut Value) {
    let Value::String(replies) = then else { return };
    let mut lines: Vec<String> = replies.split("\r\n").map(str::to_owned).collect();
    for at in 0..lines.len() {
        // Before it stand the length of the consumer's array, and the two lines each of `name` and the name.
        if lines[at] == "seen-time" && lines[at - 6] == "*8" {
            lines[at - 6] = "*10".to_owned();
            lines[at + 1] = format!("{0}\r\n$11\r\nactive-time\r\n{0}", lines[at + 1]);
        }
    }
    *replies = lines.join("\r\n");
}

/// Waits until every node knows where clients reach all of them now.
async fn wait_described(cluster: &Cluster) -> anyhow::Result<()> {
    for at in 0..cluster.size() {
        let described = until(
            "the nodes have their new addresses",
            READY_LIMIT,
            || async {
                let status = cluster
                    .status(at)
                    .await
                    .map_err(|error| error.to_string())?;
                let known: Vec<_> = status
                    .nodes
                    .into_iter()
                    .map(|node| node.client_address)
                    .collect();
                (known == cluster.endpoints())
                    .then_some(())
                    .ok_or(format!("{known:?}"))
            },
        );
        described.await?;
    }
    Ok(())
}

/// What `lockstepctl` answers, as JSON; after `redis` or `sqs`, what that port does.
pub(crate) async fn ask(cluster: &Cluster, asked: &str) -> anyhow::Result<Value> {
    if let Some(command) = asked.strip_prefix("redis ") {
        return Ok(ports::redis(cluster, command).await?.into());
    }
    if let Some((action, request)) = asked.strip_prefix("sqs ").and_then(|it| it.split_once(' ')) {
        return ports::sqs(cluster, action, &serde_json::from_str(request)?).await;
    }
    let arguments: Vec<_> = asked.split(' ').chain(["-o", "json"]).collect();
    Ok(serde_json::from_str(
        &cluster.lockstepctl(&arguments).await?,
    )?)
}

/// Corrects a wrong result of d300cc9, which gave the origin of a dead letter as a queue's id. The dead-letter queue of
/// `NAME` is `NAME-failed`.
fn name_origins(asked: &str, then: &mut Value) {
    let queue = asked.strip_prefix("queue peek ");
    let Some(source) = queue.and_then(|queue| queue.strip_suffix("-failed")) else {
        return;
    };
    let messages = then.get_mut("messages").and_then(Value::as_array_mut);
    for origin in messages
        .into_iter()
        .flatten()
        .filter_map(|it| it.pointer_mut("/origin/queue"))
    {
        *origin = source.into();
    }
}

/// Corrects the sizes of 7f1a9c18's Redis databases. That release counted 192 bytes for a hash and 24 for a field, where
/// all others count only 4 for a field.
fn recount_hashes(asked: &str, then: &mut Value) {
    let (hashes, fields) = match asked.strip_prefix("cache ns describe redis-") {
        Some("1" | "2" | "3" | "4") => (200, 6),
        Some("5") => (4, 4),
        Some(_) | None => return,
    };
    let bytes = then["bytes"].as_u64().expect("a size");
    then["bytes"] = (bytes - hashes * (192 + fields * (24 - 4))).into();
}

/// Releases left out the partitions of a queue that had never been used.
fn add_unused_partitions(answer: &mut Value) {
    let count = answer["settings"]["partitions"].as_u64().unwrap_or(0);
    let Some(listed) = answer.get_mut("partitions").and_then(Value::as_array_mut) else {
        return;
    };
    for (at, number) in (0..count).enumerate() {
        if listed.get(at).is_none_or(|it| it["partition"] != number) {
            listed.insert(at, json!({"partition": number, "published": 0, "ready": 0}));
        }
    }
}

/// Equal, but for ages, estimates of memory, and fields that were added since.
fn includes(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => then
            .iter()
            .filter(|(key, _)| {
                !["age_ms", "oldest_ms", "used_memory_bytes"].contains(&key.as_str())
            })
            .all(|(key, then)| now.get(key).is_some_and(|now| includes(now, then))),
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| includes(now, then))
        }
        _ => now == then,
    }
}

/// Frees all that the recorded clients held.
pub(crate) async fn close_sessions(cluster: &Cluster) -> anyhow::Result<()> {
    let sessions = ask(cluster, "session ls").await?;
    for session in sessions["sessions"].as_array().context("sessions")? {
        let id = session["session"].as_str().context("an id")?;
        cluster
            .lockstepctl(&["session", "close", id, "--now"])
            .await?;
    }
    Ok(())
}

async fn directories_open(name: &'static str) -> anyhow::Result<()> {
    for recorded in Recorded::all(name) {
        let cluster = recorded.open().await?;
        recorded.check_answers(&cluster).await?;
        close_sessions(&cluster).await?;
        recorded.check_goes_on(&cluster).await?;
        write_anew(&cluster).await?;
    }
    Ok(())
}

/// Checks that a restored cluster has what the release answered. Versions, sequences and times are given anew.
async fn check_restored(cluster: &Cluster, asked: &str, then: &Value) -> anyhow::Result<()> {
    let contents = |answer: &Value, list: &str, field: &str| -> Value {
        let rows = answer[list].as_array().into_iter().flatten();
        let mut rows: Vec<_> = rows.map(|row| json!([row["key"], row[field]])).collect();
        // A restore may give a key another partition. The sort keeps the order of each key's messages.
        rows.sort_by_key(|row| row[0].to_string());
        rows.into()
    };
    let kept: &(dyn Fn(&Value) -> Value + Sync) = match asked.split(' ').collect::<Vec<_>>()[..] {
        ["cache", "scan", ..] => &|answer| contents(answer, "keys", "value"),
        ["queue", "peek", ..] => &|answer| contents(answer, "messages", "data"),
        ["cache", "ns", ..] | ["queue", "describe", ..] => &|answer| answer["settings"].clone(),
        // The settings for keyspace notifications are not in backups.
        ["redis", "CONFIG", ..] => return Ok(()),
        ["redis" | "sqs" | "topic" | "quota", ..] | ["lock", "records", ..] => &Value::clone,
        _ => return Ok(()),
    };
    let (then, now) = (kept(then), kept(&ask(cluster, asked).await?));
    ensure!(then != json!([]) && !then.is_null(), "{asked} gave nothing");
    ensure!(includes(&now, &then), "{asked}\n was {then}\n is {now}");
    Ok(())
}

async fn backups_restore(all: Vec<Recorded>) -> anyhow::Result<()> {
    for recorded in all {
        let options = ClusterOptions::new("restored").with_front_ends();
        let restored = with_cluster(options, LIMIT, async |cluster| {
            let backup = recorded.file(&format!("{}.backup", recorded.name));
            let keys = recorded.keys();
            let mut restore = vec!["backup", "restore", &backup];
            restore.extend(keys.iter().flat_map(|keys| ["--encryption-key-file", keys]));
            cluster.lockstepctl(&restore).await?;
            let mut verify = restore.clone();
            verify[1] = "verify";
            cluster.lockstepctl(&verify).await?;
            for (asked, then) in recorded.answers()? {
                check_restored(cluster, &asked, &then).await?;
            }
            recorded.check_goes_on(cluster).await?;
            write_anew(cluster).await
        });
        restored.await.with_context(|| format!("{recorded:?}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directories_of_each_release_open() -> anyhow::Result<()> {
    directories_open("plain").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_directories_of_each_release_open() -> anyhow::Result<()> {
    directories_open("encrypted").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_each_release_restores() -> anyhow::Result<()> {
    backups_restore(Recorded::all("plain")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_backup_of_each_release_restores() -> anyhow::Result<()> {
    backups_restore(Recorded::all("encrypted")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_an_unfinalized_cluster_restores() -> anyhow::Result<()> {
    backups_restore(vec![Recorded::new("46cadaa1", "unfinalized")]).await
}
