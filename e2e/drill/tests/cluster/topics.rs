//! Topics on real nodes, where the conformance suite does not reach: changes seen from other nodes, bad input, restarts
//! and restores.

use std::collections::HashMap;

use anyhow::ensure;
use lockstep_harness::cluster::{Cluster, ClusterOptions, READY_LIMIT, with_cluster};
use lockstep_proto::queue::v1::{
    self as pb, publish_result::Result as Told, topic_service_client::TopicServiceClient,
};
use tonic::{Code, transport::Channel};

type Topics = TopicServiceClient<Channel>;

fn topics(cluster: &Cluster, at: usize) -> anyhow::Result<Topics> {
    Ok(Topics::new(cluster.channel(at, READY_LIMIT)?))
}

async fn shell(cluster: &Cluster, script: &str) -> anyhow::Result<String> {
    cluster.script(script, cluster.dir()).await
}

/// The data of the messages of a queue with one partition.
async fn held(cluster: &Cluster, queue: &str) -> anyhow::Result<Vec<String>> {
    let script =
        format!("lockstepctl queue peek {queue} --limit 100 -o json | jq -r '.messages[].data'");
    let lines = shell(cluster, &script).await?;
    Ok(lines.lines().map(str::to_owned).collect())
}

/// Messages whose data are their numbers.
fn request(numbers: impl IntoIterator<Item = u64>) -> pb::PublishToTopicRequest {
    let messages = numbers.into_iter().map(|number| pb::Message {
        data: number.to_string().into(),
        number,
        ..pb::Message::default()
    });
    pb::PublishToTopicRequest {
        topic: "events".to_owned(),
        messages: messages.collect(),
        producer_id: 7,
        answered_below: 0,
    }
}

async fn publish(
    topics: &mut Topics,
    request: pb::PublishToTopicRequest,
) -> anyhow::Result<Vec<String>> {
    let results = topics.publish(request).await?.into_inner().results;
    let words = results.into_iter().map(|one| match one.result {
        Some(Told::Stored(_)) => "stored".to_owned(),
        Some(Told::Duplicate(_)) => "duplicate".to_owned(),
        Some(Told::Failure(it)) => format!("{} {:?}", it.reason, it.metadata.get("subscription")),
        None => String::new(),
    });
    Ok(words.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_follows_a_change_at_once_and_recognizes_a_retry() -> anyhow::Result<()> {
    let options = ClusterOptions::new("test-topic-changes").with_shards(2);
    with_cluster(options, READY_LIMIT * 3, async |cluster| {
        let script = "
            lockstepctl topic create events
            lockstepctl queue create steady --partitions 1
            lockstepctl queue create fickle --partitions 1
            lockstepctl queue create small --partitions 1 --max-length 1
            lockstepctl queue pause steady
            lockstepctl topic subscribe events steady";
        shell(cluster, script).await?;
        for number in 1..=6 {
            let at = usize::try_from(number)?;
            let mut other = topics(cluster, (at + 1) % 3)?;
            let (topic, queue) = ("events".to_owned(), "fickle".to_owned());
            if number % 2 == 0 {
                let filter = HashMap::new();
                other
                    .subscribe(pb::SubscribeRequest {
                        topic,
                        queue,
                        filter,
                    })
                    .await?;
            } else {
                other
                    .unsubscribe(pb::UnsubscribeRequest { topic, queue })
                    .await?;
            }
            let told = publish(&mut topics(cluster, at % 3)?, request([number])).await?;
            assert_eq!(told, ["stored"]);
            assert_eq!(publish(&mut other, request([number])).await?, ["duplicate"]);
        }
        assert_eq!(held(cluster, "fickle").await?, ["2", "4", "6"]);

        shell(cluster, "lockstepctl topic subscribe events small").await?;
        let full = r#"QUEUE_FULL Some("small")"#;
        let told = publish(&mut topics(cluster, 0)?, request(7..=9)).await?;
        assert_eq!(told, ["stored", full, full]);
        shell(cluster, "lockstepctl queue rm small").await?;
        let told = publish(&mut topics(cluster, 1)?, request(8..=9)).await?;
        assert_eq!(told, ["duplicate"; 2]);
        let all: Vec<_> = (1..=9).map(|number| number.to_string()).collect();
        assert_eq!(held(cluster, "steady").await?, all);

        // The same producer and number, through another topic, are another message.
        shell(
            cluster,
            "lockstepctl topic create other; lockstepctl topic subscribe other steady",
        )
        .await?;
        let through_other = pb::PublishToTopicRequest {
            topic: "other".to_owned(),
            ..request([1])
        };
        assert_eq!(
            publish(&mut topics(cluster, 0)?, through_other).await?,
            ["stored"]
        );
        Ok(())
    })
    .await
}

async fn bad_requests_change_nothing(cluster: &Cluster) -> anyhow::Result<()> {
    let mut topics = topics(cluster, 0)?;
    let mut long_key = request([1, 2]);
    if let Some(last) = long_key.messages.last_mut() {
        last.key = "k".repeat(257);
    }
    for (request, field) in [(request([]), "messages"), (long_key, "messages[1].key")] {
        let refused = topics.publish(request).await.err();
        let is_named = |it: &tonic::Status| {
            it.code() == Code::InvalidArgument && it.message().starts_with(field)
        };
        ensure!(refused.as_ref().is_some_and(is_named), "{refused:?}");
    }
    let subscription = |queue: &str, header: &str| pb::Subscription {
        queue: queue.to_owned(),
        filter: HashMap::from([(header.to_owned(), "v".to_owned())]),
        ..pb::Subscription::default()
    };
    for (subscriptions, code) in [
        (vec![subscription("all", "")], Code::InvalidArgument),
        (vec![subscription("all", "h"); 2], Code::InvalidArgument),
        (vec![subscription("none", "h")], Code::NotFound),
    ] {
        let put = pb::PutTopicRequest {
            name: "events".to_owned(),
            subscriptions,
            manager: String::new(),
        };
        assert_eq!(
            topics.put_topic(put).await.err().map(|it| it.code()),
            Some(code)
        );
    }
    assert_eq!(held(cluster, "all").await?, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_survive_bad_input_a_snapshot_and_a_restore() -> anyhow::Result<()> {
    const LIST: &str = "lockstepctl topic ls -o json";
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("test-topic-restore").with_shards(1)
    };
    let options = options.with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 100);
    with_cluster(options, READY_LIMIT * 4, async |cluster| {
        let script = "
            lockstepctl topic create events
            lockstepctl topic create unused
            for queue in all eu gone; do lockstepctl queue create $queue --partitions 1; done
            lockstepctl topic subscribe events all
            lockstepctl topic subscribe events gone
            lockstepctl topic subscribe events eu --filter region=eu
            lockstepctl queue rm gone --if-empty";
        shell(cluster, script).await?;
        let listed = shell(cluster, LIST).await?;
        ensure!(
            listed.contains("region") && !listed.contains("gone"),
            "{listed}"
        );
        bad_requests_change_nothing(cluster).await?;
        // Enough entries for a snapshot of the meta shard.
        let mut client = topics(cluster, 0)?;
        for _ in 0..250 {
            let name = "unused".to_owned();
            client.create_topic(pb::CreateTopicRequest { name }).await?;
        }
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        assert_eq!(shell(cluster, LIST).await?, listed);

        let script =
            "echo before | lockstepctl topic publish events; lockstepctl backup save saved";
        shell(cluster, script).await?;
        cluster.kill(0).await?;
        cluster.wipe(0)?;
        cluster.restart(0).await?;
        shell(cluster, "lockstepctl backup restore saved").await?;
        assert_eq!(shell(cluster, LIST).await?, listed);
        shell(
            cluster,
            "echo after | lockstepctl topic publish events --header region=eu",
        )
        .await?;
        assert_eq!(held(cluster, "all").await?, ["before", "after"]);
        assert_eq!(held(cluster, "eu").await?, ["after"]);
        Ok(())
    })
    .await
}
