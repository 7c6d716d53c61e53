//! Queues, asked in the wrong way; and the largest that they take.

use std::collections::HashMap;

use anyhow::{Context, ensure};
use bytes::Bytes;
use lockstep_harness::cluster::Cluster;
use lockstep_proto::queue::v1::{
    self as pb, consume_request::Request, consume_response::Response, publish_result,
    publish_stream_response::Outcome, queue_service_client::QueueServiceClient,
    settlement::Verdict,
};
use tokio_stream::StreamExt as _;
use tonic::{Code, Status, transport::Channel};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{Expected, Findings, INVALID, raw};

const NOT_FOUND: Expected = Expected(Code::NotFound, "QUEUE_NOT_FOUND");
const TOO_LARGE: Expected = Expected(Code::InvalidArgument, "MESSAGE_TOO_LARGE");
const LEASE_LOST: Expected = Expected(Code::FailedPrecondition, "LEASE_LOST");
const MIB: usize = 1 << 20;
const ACK: Option<Verdict> = Some(Verdict::Ack(pb::Ack {}));

type Client = QueueServiceClient<Channel>;
/// What is wrong, and how to make it so.
type Spoil<T> = (&'static str, fn(&mut T));

pub(crate) async fn check(cluster: &Cluster, findings: &mut Findings) -> anyhow::Result<()> {
    let endpoint = cluster.endpoints().into_iter().next().context("a node")?;
    let channel = Channel::from_shared(format!("http://{endpoint}"))?;
    let mut client = Client::new(channel.connect().await?);
    for name in ["q", "leases"] {
        let brief = creation(name, |settings| settings.visibility_ms = 1_000);
        let queue = client.create_queue(brief).await?.into_inner().queue;
        let settings = queue.and_then(|queue| queue.settings).context("settings")?;
        ensure!(settings.partitions == 2, "not the cluster's default");
        client.create_queue(creation(name, |_| {})).await?;
    }
    names(&endpoint, &mut client, findings).await?;
    definitions(&mut client, findings).await;
    messages(&mut client, findings).await?;
    questions(&mut client, findings).await;
    receipts(&mut client, findings).await?;
    streams(&mut client, findings).await
}

fn creation(name: &str, change: fn(&mut pb::QueueSettings)) -> pb::CreateQueueRequest {
    let mut settings = pb::QueueSettings::default();
    change(&mut settings);
    pb::CreateQueueRequest {
        name: name.to_owned(),
        settings: Some(settings),
        manager: String::new(),
    }
}

/// A failure inside an answer, as if the call had failed with it.
fn status(failure: pb::Failure) -> Status {
    let details = ErrorDetails::with_error_info(failure.reason, "lockstep.dev", HashMap::new());
    Status::with_error_details(failure.code.into(), failure.message, details)
}

fn sized(bytes: usize) -> pb::Message {
    pb::Message {
        data: vec![7; bytes].into(),
        ..pb::Message::default()
    }
}

async fn publish(
    client: &mut Client,
    queue: &str,
    messages: Vec<pb::Message>,
) -> Result<(), Status> {
    let request = pb::PublishRequest {
        queue: queue.to_owned(),
        messages,
        ..pb::PublishRequest::default()
    };
    for one in client.publish(request).await?.into_inner().results {
        if let Some(publish_result::Result::Failure(failure)) = one.result {
            return Err(status(failure));
        }
    }
    Ok(())
}

async fn settle(
    client: &mut Client,
    queue: &str,
    receipt: &Bytes,
    verdict: Option<Verdict>,
) -> Result<(), Status> {
    let request = pb::SettleRequest {
        queue: queue.to_owned(),
        settlements: vec![pb::Settlement {
            receipt: receipt.clone(),
            verdict,
        }],
    };
    let results = client.settle(request).await?.into_inner().results;
    let failure = results.into_iter().find_map(|one| one.failure);
    failure.map(status).map_or(Ok(()), Err)
}

/// Sends these on a stream that stays open; how many messages its first delivery has.
async fn consume(client: &mut Client, all: Vec<Option<Request>>) -> Result<usize, Status> {
    let all = all
        .into_iter()
        .map(|request| pb::ConsumeRequest { request });
    let all = tokio_stream::iter(all).chain(tokio_stream::pending());
    let mut answers = client.consume(all).await?.into_inner();
    while let Some(answer) = answers.message().await? {
        if let Some(Response::Deliveries(all)) = answer.response {
            return Ok(all.deliveries.len());
        }
    }
    Ok(0)
}

fn open(queue: &str, credit: u32) -> Option<Request> {
    Some(Request::Open(pb::OpenConsumer {
        queue: queue.to_owned(),
        credit,
        ..pb::OpenConsumer::default()
    }))
}

async fn names(endpoint: &str, client: &mut Client, findings: &mut Findings) -> anyhow::Result<()> {
    /// A name is field 1 of their requests, and all that they need.
    const BY_NAME: [&str; 11] = [
        "/CancelDelayed",
        "/UpdateQueue",
        "/DeleteQueue",
        "/GetQueue",
        "/Receive",
        "/Peek",
        "/Purge",
        "/Redrive",
        "/RedriveDeadLetter",
        "/DeleteDeadLetter",
        "/PurgeDeadLetters",
    ];
    let long = "n".repeat(256);
    for (name, expected) in [
        ("", INVALID),
        (&long, INVALID),
        ("a\nb", INVALID),
        ("unknown", NOT_FOUND),
    ] {
        let methods = raw::CLIENT_METHODS.into_iter();
        for method in methods.filter(|method| BY_NAME.iter().any(|end| method.ends_with(end))) {
            // The name, and a field 15 that nobody knows.
            let head = [0x0a, name.len() as u8 | 0x80, (name.len() >> 7) as u8];
            let request = [&head, name.as_bytes(), &[0x78, 1]].concat();
            let answer = raw::call(endpoint, method, request).await?;
            findings.check(&format!("{method} of {name:?}"), answer, expected);
        }
        let answer = publish(client, name, vec![sized(1)]).await;
        findings.check(&format!("Publish to {name:?}"), answer, expected);
        let answer = settle(client, name, &Bytes::new(), ACK).await;
        findings.check(&format!("Settle in {name:?}"), answer, expected);
        let answer = consume(client, vec![open(name, 1)]).await;
        findings.check(&format!("Consume of {name:?}"), answer, expected);
    }
    Ok(())
}

async fn definitions(client: &mut Client, findings: &mut Findings) {
    let cases: [Spoil<pb::QueueSettings>; 13] = [
        ("an endless backoff", |of| {
            of.min_backoff_ms = Some(u64::MAX);
        }),
        ("a backoff that shrinks", |of| {
            (of.min_backoff_ms, of.max_backoff_ms) = (Some(2), Some(1));
        }),
        ("an attempt of 999 ms", |of| {
            of.attempt_timeout_ms = Some(999);
        }),
        ("1,025 partitions", |of| of.partitions = 1_025),
        ("a lease of 999 ms", |of| of.visibility_ms = 999),
        ("an endless lease", |of| of.visibility_ms = u64::MAX),
        ("1,001 deliveries", |of| of.max_deliveries = 1_001),
        ("a huge length", |of| of.max_length = u64::MAX),
        ("huge bytes", |of| of.max_bytes = u64::MAX),
        ("an unknown overflow", |of| of.overflow = 99),
        ("huge messages", |of| of.max_message_bytes = u32::MAX),
        ("an endless window", |of| of.id_window_ms = u64::MAX),
        ("4,097 in flight", |of| of.max_in_flight = 4_097),
    ];
    for (what, spoil) in cases {
        let request = creation("new", spoil);
        let update = pb::UpdateQueueRequest {
            name: "q".to_owned(),
            settings: request.settings.clone(),
            ..pb::UpdateQueueRequest::default()
        };
        findings.check(what, client.create_queue(request).await, INVALID);
        findings.check(what, client.update_queue(update).await, INVALID);
    }
    let exists = Expected(Code::AlreadyExists, "QUEUE_EXISTS");
    let orphan = creation("new", |of| of.dead_letter_queue = "unknown".to_owned());
    for (what, request, expected) in [
        ("a queue without a name", creation("", |_| {}), INVALID),
        (
            "other settings",
            creation("q", |of| of.partitions = 3),
            exists,
        ),
        ("an unknown dead-letter queue", orphan, NOT_FOUND),
    ] {
        findings.check(what, client.create_queue(request).await, expected);
    }
}

async fn messages(client: &mut Client, findings: &mut Findings) -> anyhow::Result<()> {
    let cases: [Spoil<pb::Message>; 7] = [
        ("a key of 257 bytes", |of| of.key = "k".repeat(257)),
        ("an id of 257 bytes", |of| of.id = "i".repeat(257)),
        ("priority 10", |of| of.priority = 10),
        ("an endless delay", |of| of.delay_ms = u64::MAX),
        ("an endless TTL", |of| of.ttl_ms = u64::MAX),
        ("a wrong checksum", |of| of.checksum = Some(1)),
        ("a number without a producer", |of| of.number = 1),
    ];
    for (what, spoil) in cases {
        let mut message = sized(1);
        spoil(&mut message);
        findings.check(what, publish(client, "q", vec![message]).await, INVALID);
    }
    let mut headed = sized(MIB);
    headed.headers.insert("h".to_owned(), "v".repeat(2_000));
    for (what, messages, expected) in [
        ("no messages", vec![], INVALID),
        ("4,097 messages", vec![sized(1); 4_097], INVALID),
        ("over 1 MiB together", vec![sized(MIB), sized(1)], INVALID),
        ("1 MiB and a byte", vec![sized(MIB + 1)], TOO_LARGE),
        ("1 MiB and large headers", vec![headed], TOO_LARGE),
    ] {
        findings.check(what, publish(client, "q", messages).await, expected);
    }
    for bytes in [0, MIB - 1, MIB] {
        publish(client, "q", vec![sized(bytes)]).await?;
    }
    Ok(())
}

async fn questions(client: &mut Client, findings: &mut Findings) {
    let queue = || "q".to_owned();
    for (max_messages, wait_ms) in [(1_001, 0), (1, 20_001)] {
        let request = pb::ReceiveRequest {
            queue: queue(),
            max_messages,
            wait_ms,
        };
        findings.check(
            &format!("{request:?}"),
            client.receive(request).await,
            INVALID,
        );
    }
    for (partition, limit) in [(2, 1), (0, 1_001)] {
        let request = pb::PeekRequest {
            queue: queue(),
            partition,
            limit,
            ..pb::PeekRequest::default()
        };
        findings.check(&format!("{request:?}"), client.peek(request).await, INVALID);
    }
    for (page_size, page_token) in [(1_001, String::new()), (1, "\n".to_owned())] {
        let request = pb::ListQueuesRequest {
            page_size,
            page_token,
            prefix: String::new(),
            ..Default::default()
        };
        findings.check(
            &format!("{request:?}"),
            client.list_queues(request).await,
            INVALID,
        );
    }
    let request = pb::SettleRequest {
        queue: queue(),
        settlements: Vec::new(),
    };
    findings.check("no settlements", client.settle(request).await, INVALID);
}

async fn receipts(client: &mut Client, findings: &mut Findings) -> anyhow::Result<()> {
    publish(client, "leases", vec![sized(1)]).await?;
    let request = pb::ReceiveRequest {
        queue: "leases".to_owned(),
        max_messages: 1,
        wait_ms: 20_000,
    };
    let mut receive = async || {
        let mut received = client.receive(request.clone()).await?.into_inner();
        anyhow::Ok(received.deliveries.pop().context("no delivery")?.receipt)
    };
    // The message comes again once its first lease is over.
    let (expired, receipt) = (receive().await?, receive().await?);
    let nack = Some(Verdict::Nack(pb::Nack {
        delay_ms: u64::MAX,
        ..pb::Nack::default()
    }));
    let extend = Some(Verdict::Extend(pb::Extend { by_ms: 999 }));
    let twice = Some(Verdict::Nack(pb::Nack {
        delay_ms: 1,
        backoff: true,
        ..pb::Nack::default()
    }));
    let late = Some(Verdict::FollowUp(pb::FollowUp {
        queue: "q".to_owned(),
        message: Some(sized(1)),
    }));
    for (what, queue, receipt, verdict, expected) in [
        ("a delay and a backoff", "leases", &receipt, twice, INVALID),
        ("a late follow-up", "leases", &expired, late, LEASE_LOST),
        ("an expired receipt", "leases", &expired, ACK, LEASE_LOST),
        ("another queue's receipt", "q", &receipt, ACK, INVALID),
        ("no receipt", "leases", &Bytes::new(), ACK, INVALID),
        ("a cut receipt", "leases", &receipt.slice(1..), ACK, INVALID),
        ("no verdict", "leases", &receipt, None, INVALID),
        ("an endless nack", "leases", &receipt, nack, INVALID),
        ("a short extension", "leases", &receipt, extend, INVALID),
    ] {
        findings.check(
            what,
            settle(client, queue, receipt, verdict).await,
            expected,
        );
    }
    Ok(())
}

async fn streams(client: &mut Client, findings: &mut Findings) -> anyhow::Result<()> {
    let credit = |credit| {
        Some(Request::Credit(pb::SetCredit {
            credit,
            leaving: false,
        }))
    };
    for (what, requests) in [
        ("credit before opening", vec![credit(1)]),
        ("huge credit", vec![open("q", u32::MAX)]),
        ("huge credit later", vec![open("q", 0), credit(u32::MAX)]),
        ("opening twice", vec![open("q", 0), open("q", 0)]),
        ("an empty request", vec![open("q", 0), None]),
    ] {
        findings.check(what, consume(client, requests).await, INVALID);
    }
    let came = consume(client, vec![open("q", 0), credit(1)]).await?;
    ensure!(came == 1, "{came} messages came for credit 0, then 1");
    let empty = tokio_stream::once(pb::PublishStreamRequest::default());
    let mut answers = client.publish_stream(empty).await?.into_inner();
    let answer = match answers.message().await?.and_then(|answer| answer.outcome) {
        Some(Outcome::Failure(failure)) => Err(status(failure)),
        other => Ok(other),
    };
    findings.check("an empty request to publish", answer, INVALID);
    Ok(())
}
