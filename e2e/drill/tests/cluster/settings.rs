//! The SDK's builders of settings: each setting arrives, a change leaves the others alone, and none is silently dropped.

use std::time::Duration;

use anyhow::{bail, ensure};
use lockstep_client::{
    Client, ClientConfig, Eviction, ExtraSettings, NamespaceOptions, NamespaceSettings, Namespaces,
    Overflow, QueueOptions, QueueSettings, Queues, Reason, Redis, RequestError, ServerError,
    WritePolicy,
};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    redis::RedisServer,
};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

async fn with_client(
    name: &str,
    scenario: impl AsyncFnOnce(&Cluster, Client) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let options = ClusterOptions::new(name).with_shards(2);
    with_cluster(options, LIMIT, async |cluster| {
        let config = ClientConfig {
            request_timeout: MINUTE,
            ..ClientConfig::new(cluster.endpoints())
        };
        scenario(cluster, Client::connect(config).await?).await
    })
    .await
}

fn refusal<T: std::fmt::Debug>(result: Result<T, RequestError>) -> anyhow::Result<ServerError> {
    match result {
        Err(RequestError::Refused(error)) => Ok(error),
        other => bail!("it is not refused: {other:?}"),
    }
}

/// Options in which every setting differs from its default, except encryption, which these nodes lack.
fn queue_options() -> QueueOptions {
    QueueOptions::new()
        .partitions(3)
        .visibility(MINUTE)
        .max_deliveries(7)
        .dead_letter_queue("dead")
        .single_active_consumer(true)
        .paused(true)
        .max_length(100)
        .max_bytes(1 << 20)
        .overflow(Overflow::DropOldest)
        .max_message_bytes(2_000)
        .id_window(2 * MINUTE)
        .max_in_flight(9)
        .retention(HOUR)
        .count_timeouts(true)
        .min_backoff(MINUTE)
        .max_backoff(HOUR)
        .attempt_timeout(2 * HOUR)
        .deletion_protection(true)
        .label("team", "shop")
        .label("tier", "1")
}

/// What [`queue_options`] come to.
fn queue_settings() -> (QueueSettings, ExtraSettings) {
    let settings = QueueSettings {
        partitions: 3,
        visibility: MINUTE,
        max_deliveries: 7,
        dead_letter_queue: Some("dead".to_owned()),
        single_active_consumer: true,
        paused: true,
        require_encryption: false,
        max_length: Some(100),
        max_bytes: Some(1 << 20),
        overflow: Overflow::DropOldest,
        max_message_bytes: 2_000,
        id_window: 2 * MINUTE,
        max_in_flight: 9,
    };
    let mut extra = ExtraSettings::default();
    (extra.retention, extra.count_timeouts) = (Some(HOUR), true);
    (extra.min_backoff, extra.max_backoff) = (Some(MINUTE), Some(HOUR));
    (extra.attempt_timeout, extra.deletion_protection) = (Some(2 * HOUR), true);
    extra.labels.insert("team".into(), "shop".into());
    extra.labels.insert("tier".into(), "1".into());
    (settings, extra)
}

async fn read_queue(queues: &Queues, name: &str) -> anyhow::Result<(QueueSettings, ExtraSettings)> {
    let found = queues.describe(name).await?;
    Ok((found.info.queue.settings, found.extra))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_setting_of_a_queue_arrives_and_changes_alone() -> anyhow::Result<()> {
    type Effect = fn(&mut QueueSettings, &mut ExtraSettings);
    let only = QueueOptions::new;
    let changes: [(QueueOptions, Effect); 17] = [
        (only().visibility(HOUR), |it, _| it.visibility = HOUR),
        (only().max_deliveries(u32::MAX), |it, _| {
            it.max_deliveries = u32::MAX;
        }),
        (only().dead_letter_queue(None), |it, _| {
            it.dead_letter_queue = None;
        }),
        (only().single_active_consumer(false), |it, _| {
            it.single_active_consumer = false;
        }),
        (only().paused(false), |it, _| it.paused = false),
        (only().max_length(None), |it, _| it.max_length = None),
        (only().max_bytes(None), |it, _| it.max_bytes = None),
        (only().overflow(Overflow::Reject), |it, _| {
            it.overflow = Overflow::Reject;
        }),
        (only().max_message_bytes(3_000), |it, _| {
            it.max_message_bytes = 3_000;
        }),
        (only().id_window(HOUR), |it, _| it.id_window = HOUR),
        (only().max_in_flight(1), |it, _| it.max_in_flight = 1),
        (only().label("tier", "2"), |_, it| {
            it.labels.insert("tier".into(), "2".into());
        }),
        (only().remove_label("team"), |_, it| {
            it.labels.remove("team");
        }),
        (only().retention(None), |_, it| it.retention = None),
        (only().count_timeouts(false), |_, it| {
            it.count_timeouts = false;
        }),
        (only().min_backoff(None), |_, it| it.min_backoff = None),
        (only().remove_label("tier"), |_, it| it.labels.clear()),
    ];
    Box::pin(with_client("settings-queue", async |_, client| {
        let queues = client.queues();
        queues.create_with("dead", &only()).await?;
        let created = queues.create_with("q", &queue_options()).await?;
        queues.declare_with("declared", &queue_options()).await?;
        queues
            .declare_with("declared", &only().max_length(1))
            .await?;
        assert_eq!(read_queue(&queues, "declared").await?, queue_settings());
        assert_eq!(read_queue(&queues, "q").await?, queue_settings());
        assert_eq!(queues.create_with("q", &queue_options()).await?, created);
        assert_eq!(queues.change_with("q", &queue_options()).await?, created);

        let mut expected = queue_settings();
        for (options, effect) in changes {
            effect(&mut expected.0, &mut expected.1);
            queues.change_with("q", &options).await?;
            assert_eq!(read_queue(&queues, "q").await?, expected, "{options:?}");
        }

        // Changes at the same time lose nothing. Spawning them also shows that their futures are `Send`.
        let tasks = ["a", "b", "c"].map(|label| {
            let (queues, options) = (queues.clone(), only().label(label, "1"));
            expected.1.labels.insert(label.into(), "1".into());
            tokio::spawn(async move { queues.change_with("q", &options).await })
        });
        for task in tasks {
            task.await??;
        }
        // The calls that take whole settings keep the extra ones, and the other way round.
        queues.pause("q").await?;
        ensure!(
            queues
                .change_extra_settings("q", |it| it.retention = Some(MINUTE))
                .await?
        );
        (expected.0.paused, expected.1.retention) = (true, Some(MINUTE));
        assert_eq!(read_queue(&queues, "q").await?, expected);
        Ok(())
    }))
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_a_queue_cannot_take_is_refused_with_the_whole_call() -> anyhow::Result<()> {
    with_client("settings-queue-refused", async |_, client| {
        let (queues, only) = (client.queues(), QueueOptions::new);
        let brief = only().retention(Duration::from_millis(1));
        let refused = refusal(queues.create_with("q", &brief).await)?;
        assert_eq!(refused.metadata["field"], "settings.retention_ms");
        assert_eq!(
            refusal(queues.get("q").await)?.reason,
            Reason::QueueNotFound
        );

        let created = queues.create_with("q", &only().partitions(2)).await?;
        for other in [only().paused(true), only().retention(HOUR)] {
            let refused = refusal(queues.create_with("q", &other).await)?;
            assert_eq!(refused.reason, Reason::QueueExists, "{other:?}");
        }
        let fixed = only().partitions(3).max_length(1);
        let refused = refusal(queues.change_with("q", &fixed).await)?;
        assert_eq!(refused.reason, Reason::FixedPartitions);
        let refused = refusal(
            queues
                .change_with("q", &only().require_encryption(true))
                .await,
        )?;
        ensure!(refused.message.contains("does not encrypt"), "{refused}");
        assert_eq!(queues.get("q").await?.queue, created);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn lockstepctl_creates_and_changes_a_queue_in_one_step() -> anyhow::Result<()> {
    const SCRIPT: &str = "
lockstepctl queue create dead
if lockstepctl queue create q --retention 1ms 2>/dev/null; then exit 1; fi
options='--partitions 3 --visibility 1m --max-deliveries 7 --dead-letter-queue dead --single-active-consumer
    --max-length 100 --max-bytes 1048576 --overflow drop-oldest --max-message-bytes 2000 --id-window 2m --max-in-flight 9'
lockstepctl queue create q $options --retention 1h --label team=shop --label old=1 --min-backoff 1m --max-backoff 1h --attempt-timeout 2h --deletion-protection
lockstepctl queue create q $options --count-timeouts --label tier=1
if lockstepctl queue create q --label other=1 2>/dev/null; then exit 1; fi
lockstepctl queue update q --label old=
lockstepctl queue update q --retention 1h
lockstepctl queue pause q
lockstepctl queue update dead --max-length 0 --dead-letter-queue '' --retention 0s
";
    with_client("settings-cli", async |cluster, client| {
        let said = cluster.script(SCRIPT, cluster.dir()).await?;
        let expected = "dead created\nq created\nq created\nq is updated\nq is unchanged\nq is paused\ndead is unchanged";
        assert_eq!(said.trim(), expected);
        assert_eq!(read_queue(&client.queues(), "q").await?, queue_settings());
        Ok(())
    })
    .await
}

async fn read_namespace(
    namespaces: &Namespaces,
    name: &str,
) -> anyhow::Result<(NamespaceSettings, Eviction, bool)> {
    let found = namespaces.describe(name).await?;
    Ok((
        found.info.namespace.settings,
        found.eviction,
        found.one_shard,
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_setting_of_a_namespace_arrives_and_changes_alone_or_is_refused() -> anyhow::Result<()>
{
    type Effect = fn(&mut NamespaceSettings, &mut Eviction);
    let only = NamespaceOptions::new;
    let options = only()
        .write_policy(WritePolicy::Through)
        .default_ttl(HOUR)
        .max_value_bytes(2_000)
        .max_bytes(1 << 20)
        .eviction(Eviction::Lru)
        .near_cache(false)
        .one_shard(true);
    let settings = NamespaceSettings {
        write_policy: WritePolicy::Through,
        default_ttl: Some(HOUR),
        max_value_bytes: 2_000,
        max_bytes: Some(1 << 20),
        redis: None,
        near_cache: false,
        require_encryption: false,
    };
    let changes: [(NamespaceOptions, Effect); 6] = [
        (only().write_policy(WritePolicy::Back), |it, _| {
            it.write_policy = WritePolicy::Back;
        }),
        (only().default_ttl(None), |it, _| it.default_ttl = None),
        (only().max_value_bytes(3_000), |it, _| {
            it.max_value_bytes = 3_000;
        }),
        (only().near_cache(true), |it, _| it.near_cache = true),
        (only().eviction(Eviction::None), |_, it| {
            *it = Eviction::None;
        }),
        (only().max_bytes(None), |it, _| it.max_bytes = None),
    ];
    with_client("settings-namespace", async |_, client| {
        let namespaces = client.namespaces();
        let created = namespaces.create_with("n", &options).await?;
        let mut expected = (settings, Eviction::Lru, true);
        assert_eq!(read_namespace(&namespaces, "n").await?, expected);
        assert_eq!(namespaces.change_with("n", &options).await?, created);
        for (options, effect) in changes {
            effect(&mut expected.0, &mut expected.1);
            namespaces.change_with("n", &options).await?;
            assert_eq!(
                read_namespace(&namespaces, "n").await?,
                expected,
                "{options:?}"
            );
        }

        namespaces.create_with("spread", &only()).await?;
        let certificate = only().redis_certificate("certificate", "key");
        for (name, options, words) in [
            ("n", only().one_shard(false), "settings.one_shard"),
            ("spread", only().one_shard(true), "settings.one_shard"),
            ("n", only().require_encryption(true), "does not encrypt"),
            ("n", certificate.clone(), "client_certificate"),
        ] {
            let refused = refusal(
                namespaces
                    .change_with(name, &options.default_ttl(MINUTE))
                    .await,
            )?;
            ensure!(refused.message.contains(words), "{refused}");
        }
        let refused = refusal(namespaces.create_with("other", &certificate).await)?;
        assert_eq!(refused.reason, Reason::InvalidArgument);
        assert_eq!(read_namespace(&namespaces, "n").await?, expected);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redis_arrives_and_keeps_its_password_through_other_changes() -> anyhow::Result<()> {
    let Some(server) = RedisServer::start("secret").await? else {
        println!("skipped: there is no redis-server");
        return Ok(());
    };
    let url = format!("redis://{}", server.address());
    let redis = |password: Option<&str>| Redis {
        url: url.clone(),
        password: password.map(str::to_owned),
        authorities: None,
    };
    with_client("settings-redis", async |_, client| {
        let (namespaces, only) = (client.namespaces(), NamespaceOptions::new);
        let backed = only().redis(redis(Some("secret")));
        namespaces.create_with("n", &backed).await?;
        let changed = namespaces
            .change_with("n", &only().default_ttl(HOUR))
            .await?;
        assert_eq!(changed.settings.redis, Some(redis(None)));
        let status = namespaces.get("n").await?.redis;
        assert_eq!(status.map(|it| it.failure), Some(None));

        // The node refuses the certificate for an address without TLS, so it has arrived.
        let certificate = only().redis_certificate("certificate", "key");
        let refused = refusal(namespaces.change_with("n", &certificate).await)?;
        ensure!(refused.message.contains("rediss://"), "{refused}");
        namespaces.create_with("plain", &only()).await?;
        let refused = refusal(namespaces.change_with("plain", &backed).await)?;
        assert_eq!(refused.metadata["field"], "settings.redis");
        Ok(())
    })
    .await
}
