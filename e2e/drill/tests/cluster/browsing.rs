//! What people look at: queues by prefix, messages across partitions, consumers, and each node's memory and disk.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_client::{Client, ClientConfig, Message, QueueSettings, Queues};
use lockstep_harness::{
    cluster::{ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::queue::v1::{
    self as pb, consume_request::Request, queue_service_client::QueueServiceClient,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, transport::Channel};

const LIMIT: Duration = Duration::from_secs(60);
const MESSAGES: usize = 12;

type Raw = QueueServiceClient<Channel>;

#[tokio::test(flavor = "multi_thread")]
async fn queues_messages_consumers_and_nodes_are_listed() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("browsing").with_shards(2),
        LIMIT * 3,
        async |cluster| {
            cluster.wait_settled("the leaders are placed", 3).await?;
            let config = ClientConfig {
                request_timeout: LIMIT,
                ..ClientConfig::new(cluster.endpoints())
            };
            let client = Client::connect(config).await?;
            let mut raw = Vec::new();
            for endpoint in cluster.endpoints() {
                let address = format!("http://{}", endpoint.trim_start_matches("http://"));
                raw.push(QueueServiceClient::connect(address).await?);
            }
            by_prefix(&client.queues()).await?;
            across_partitions(&client.queues(), raw[0].clone()).await?;
            consumers(&client.queues(), raw[1].clone(), raw[2].clone()).await?;
            for node in client.node_usage().await? {
                for usage in [node.memory, node.disk] {
                    let usage = usage.with_context(|| format!("{node:?}"))?;
                    ensure!(
                        usage.used > 0
                            && usage.watermark.is_some()
                            && usage.watermark < usage.limit,
                        "{node:?}"
                    );
                }
            }
            Ok(())
        },
    )
    .await
}

async fn by_prefix(queues: &Queues) -> anyhow::Result<()> {
    let all = ["a", "jobs", "jobs/1", "jobs/2", "jobt"];
    for name in all {
        queues.create(name, &QueueSettings::default()).await?;
    }
    for (prefix, size) in [
        ("jobs", 1),
        ("jobs", 2),
        ("jobs", 3),
        ("jobs/", 2),
        ("", 2),
        ("b", 1),
        ("z", 1),
    ] {
        let (mut pages, mut token) = (Vec::new(), Some(String::new()));
        while let Some(after) = token {
            let page = queues.list_prefix(prefix, size, &after).await?;
            pages.push(
                page.items
                    .into_iter()
                    .map(|queue| queue.name)
                    .collect::<Vec<_>>(),
            );
            token = page.next_page_token;
        }
        let expected: Vec<_> = all
            .into_iter()
            .filter(|name| name.starts_with(prefix))
            .collect();
        ensure!(
            pages.concat() == expected,
            "{prefix:?} by {size}: {pages:?}"
        );
        ensure!(
            pages.len() == expected.len().div_ceil(size as usize).max(1),
            "{prefix:?} by {size}: {pages:?}"
        );
    }
    Ok(())
}

async fn across_partitions(queues: &Queues, mut raw: Raw) -> anyhow::Result<()> {
    let producer = queues.producer("jobs");
    for nth in 0..MESSAGES {
        producer
            .publish(Message::new(format!("{nth:02} and more")).with_key(nth.to_string()))
            .await?;
    }
    let mut request = pb::PeekQueueRequest {
        queue: "jobs".to_owned(),
        limit: 5,
        max_data_bytes: 2,
        ..pb::PeekQueueRequest::default()
    };
    let (mut seen, mut sizes) = (Vec::new(), Vec::new());
    loop {
        let page = raw.peek_queue(request.clone()).await?.into_inner();
        sizes.push(page.messages.len());
        ensure!(
            page.messages.iter().all(|one| one.data_bytes == 11),
            "{page:?}"
        );
        seen.extend(page.messages.into_iter().filter_map(|one| one.peeked));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    ensure!(sizes.iter().all(|size| (1..=5).contains(size)), "{sizes:?}");
    ensure!(
        !seen
            .iter()
            .map(|one| one.partition)
            .is_sorted_by(|one, next| one == next),
        "{seen:?}"
    );
    let mut data: Vec<_> = seen
        .iter()
        .filter_map(|one| Some(one.message.as_ref()?.data.to_vec()))
        .collect();
    data.sort();
    let expected: Vec<_> = (0..MESSAGES)
        .map(|nth| format!("{nth:02}").into_bytes())
        .collect();
    ensure!(data == expected, "{seen:?}");
    for (limit, page_token) in [
        (101, ""),
        (1, "1"),
        (1, "a-b"),
        (1, "1-99999999999999999999"),
    ] {
        (request.limit, request.page_token) = (limit, page_token.to_owned());
        let refused = raw
            .peek_queue(request.clone())
            .await
            .err()
            .map(|status| status.code());
        ensure!(
            refused == Some(Code::InvalidArgument),
            "{request:?}: {refused:?}"
        );
    }
    Ok(())
}

/// A stream on one node and a poll on another are both seen, whichever node is asked.
async fn consumers(queues: &Queues, mut streaming: Raw, mut polling: Raw) -> anyhow::Result<()> {
    let (requests, outgoing) = mpsc::channel(2);
    let open = Request::Open(pb::OpenConsumer {
        queue: "jobs".to_owned(),
        credit: 1,
        ..pb::OpenConsumer::default()
    });
    for request in [
        open,
        Request::Credit(pb::SetCredit {
            credit: 3,
            leaving: false,
        }),
    ] {
        requests
            .send(pb::ConsumeRequest {
                request: Some(request),
            })
            .await?;
    }
    let _answers = streaming.consume(ReceiverStream::new(outgoing)).await?;
    let receive = pb::ReceiveRequest {
        queue: "jobs".to_owned(),
        wait_ms: 20_000,
        ..pb::ReceiveRequest::default()
    };
    polling.receive(receive).await?;
    until_listed(queues, &[(3, Some(3), "node-2"), (1, None, "node-3")]).await?;
    ensure!(queues.consumers("jobs", 1).await?.truncated);
    drop(requests);
    until_listed(queues, &[(1, None, "node-3")]).await
}

/// Waits for consumers with these messages in flight, prefetch and node.
async fn until_listed(
    queues: &Queues,
    expected: &[(u64, Option<u32>, &str)],
) -> anyhow::Result<()> {
    until("the consumers are listed", LIMIT, || async {
        let listed = queues
            .consumers("jobs", 10)
            .await
            .map_err(|error| error.to_string())?;
        let found = listed.consumers.iter().map(|one| {
            let client = one
                .client
                .as_ref()
                .filter(|client| client.address.starts_with("127."))?;
            Some((one.in_flight, client.prefetch, client.node.as_str()))
        });
        let found: Option<Vec<_>> = found.collect();
        (found.as_deref() == Some(expected))
            .then_some(())
            .ok_or(format!("{listed:?}"))
    })
    .await?;
    Ok(())
}
