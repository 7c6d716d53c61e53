//! The cache, asked in the wrong way; and the largest that it takes.

use std::collections::HashSet;

use anyhow::{Context, ensure};
use bytes::Bytes;
use lockstep_harness::cluster::Cluster;
use lockstep_proto::cache::v1::{
    self as pb, cache_service_client::CacheServiceClient, condition, lifetime, operation,
    operation_result,
};
use tonic::{Code, transport::Channel, transport::Endpoint};

use super::{Expected, Findings, INVALID};

const NOT_FOUND: Expected = Expected(Code::NotFound, "NAMESPACE_NOT_FOUND");
const TOO_LARGE: Expected = Expected(Code::InvalidArgument, "VALUE_TOO_LARGE");
const NOT_A_NUMBER: Expected = Expected(Code::FailedPrecondition, "NOT_A_NUMBER");
const REVISION: Expected = Expected(Code::FailedPrecondition, "OTHER_REVISION");
/// A year in milliseconds, and one more.
const TOO_LONG: u64 = 365 * 24 * 3_600 * 1_000 + 1;
/// The largest value that any namespace takes.
const LARGEST: usize = 16 << 20;

type Client = CacheServiceClient<Channel>;

pub(crate) async fn check(cluster: &Cluster, findings: &mut Findings) -> anyhow::Result<()> {
    let endpoint = cluster.endpoints().into_iter().next().context("a node")?;
    let endpoint = match endpoint.contains("://") {
        true => endpoint,
        false => format!("http://{endpoint}"),
    };
    let channel = Endpoint::from_shared(endpoint)?.connect().await?;
    let mut client = Client::new(channel)
        .max_decoding_message_size(64 << 20)
        .max_encoding_message_size(64 << 20);
    for (name, max_value_bytes) in [("small", 10), ("large", LARGEST as u32)] {
        let settings = pb::NamespaceSettings {
            max_value_bytes,
            ..pb::NamespaceSettings::default()
        };
        client.create_namespace(create(name, settings)).await?;
    }
    namespaces(&mut client, findings).await;
    writes(&mut client, findings).await;
    questions(&mut client, findings).await;
    watches(&mut client, findings).await;
    batches(&mut client, findings).await?;
    loans(&mut client, findings).await?;
    foreign_version(&mut client).await?;
    largest(&mut client).await
}

fn create(name: &str, settings: pb::NamespaceSettings) -> pb::CreateNamespaceRequest {
    pb::CreateNamespaceRequest {
        name: name.to_owned(),
        settings: Some(settings),
        manager: String::new(),
    }
}

fn behind(url: &str) -> pb::NamespaceSettings {
    let redis = pb::Redis {
        url: url.to_owned(),
        ..pb::Redis::default()
    };
    pb::NamespaceSettings {
        redis: Some(redis),
        ..pb::NamespaceSettings::default()
    }
}

fn put(namespace: &str, key: &[u8], value: usize) -> pb::PutRequest {
    pb::PutRequest {
        namespace: namespace.to_owned(),
        key: Bytes::copy_from_slice(key),
        value: vec![7; value].into(),
        ..pb::PutRequest::default()
    }
}

async fn namespaces(client: &mut Client, findings: &mut Findings) {
    let settings = pb::NamespaceSettings::default;
    let cases = [
        ("no name", create("", settings())),
        ("a name of 256 bytes", create(&"n".repeat(256), settings())),
        ("a line break", create("a\nb", settings())),
        (
            "an unknown policy",
            create(
                "a",
                pb::NamespaceSettings {
                    write_policy: 99,
                    ..settings()
                },
            ),
        ),
        (
            "a delay without its policy",
            create(
                "a",
                pb::NamespaceSettings {
                    write_back_delay_ms: 5,
                    ..settings()
                },
            ),
        ),
        (
            "a delay of 10,001 ms",
            create(
                "a",
                pb::NamespaceSettings {
                    write_policy: pb::WritePolicy::BackLocal.into(),
                    write_back_delay_ms: 10_001,
                    ..settings()
                },
            ),
        ),
        (
            "a TTL over a year",
            create(
                "a",
                pb::NamespaceSettings {
                    default_ttl_ms: TOO_LONG,
                    ..settings()
                },
            ),
        ),
        (
            "values over 16 MiB",
            create(
                "a",
                pb::NamespaceSettings {
                    max_value_bytes: LARGEST as u32 + 1,
                    ..settings()
                },
            ),
        ),
        ("a Redis at no address", create("a", behind("cache"))),
        (
            "a Redis behind a name with a colon",
            create("a:b", behind("redis://cache")),
        ),
        (
            "a Redis with TLS and nobody who signs",
            create("a", behind("rediss://cache")),
        ),
        (
            "a Redis with its password in the address",
            create("a", behind("redis://:secret@cache")),
        ),
        (
            "a manager of 513 bytes",
            pb::CreateNamespaceRequest {
                manager: "m".repeat(513),
                ..create("a", settings())
            },
        ),
    ];
    for (what, request) in cases {
        let answer = client.create_namespace(request).await;
        findings.check(&format!("CreateNamespace with {what}"), answer, INVALID);
    }
    for (name, expected) in [("", INVALID), ("unknown", NOT_FOUND)] {
        let name = || name.to_owned();
        let answer = client.get_namespace(pb::GetNamespaceRequest { name: name() });
        findings.check("GetNamespace", answer.await, expected);
        let manager = String::new();
        let request = pb::DeleteNamespaceRequest {
            name: name(),
            manager,
        };
        let answer = client.delete_namespace(request).await;
        findings.check("DeleteNamespace", answer, expected);
        let request = pb::UpdateNamespaceRequest {
            name: name(),
            expected_revision: 1,
            ..pb::UpdateNamespaceRequest::default()
        };
        let answer = client.update_namespace(request).await;
        findings.check("UpdateNamespace", answer, expected);
    }
    let request = pb::UpdateNamespaceRequest {
        name: "small".to_owned(),
        expected_revision: 99,
        ..pb::UpdateNamespaceRequest::default()
    };
    let answer = client.update_namespace(request).await;
    findings.check("UpdateNamespace of another revision", answer, REVISION);
    for (page_size, page_token) in [(1_001, ""), (0, "a\nb")] {
        let request = pb::ListNamespacesRequest {
            page_size,
            page_token: page_token.to_owned(),
            ..Default::default()
        };
        let answer = client.list_namespaces(request).await;
        findings.check("ListNamespaces", answer, INVALID);
    }
}

async fn writes(client: &mut Client, findings: &mut Findings) {
    let lifetime = |ttl| pb::PutRequest {
        lifetime: Some(pb::Lifetime {
            lifetime: Some(lifetime::Lifetime::TtlMs(ttl)),
        }),
        ..put("small", b"k", 1)
    };
    let identity = |client_id, serial| pb::PutRequest {
        identity: Some(pb::Identity {
            client_id,
            serial,
            is_repeat: false,
            patience_ms: 0,
        }),
        ..put("small", b"k", 1)
    };
    let if_new = pb::PutRequest {
        lifetime: Some(pb::Lifetime {
            lifetime: Some(lifetime::Lifetime::TtlIfNewMs(0)),
        }),
        ..put("small", b"k", 1)
    };
    let condition = pb::PutRequest {
        condition: Some(pb::Condition {
            condition: Some(condition::Condition::Value(vec![7; LARGEST + 1].into())),
        }),
        ..put("small", b"k", 1)
    };
    for (what, request, expected) in [
        ("no namespace", put("", b"k", 1), INVALID),
        ("an unknown namespace", put("unknown", b"k", 1), NOT_FOUND),
        ("no key", put("small", b"", 1), INVALID),
        (
            "a key of 1,025 bytes",
            put("small", &[7; 1_025], 1),
            INVALID,
        ),
        ("a value of 11 bytes", put("small", b"k", 11), TOO_LARGE),
        ("TTL 0", lifetime(0), INVALID),
        ("a TTL over a year", lifetime(TOO_LONG), INVALID),
        ("TTL 0 if new", if_new, INVALID),
        ("client 0", identity(0, 1), INVALID),
        ("serial 0", identity(1, 0), INVALID),
        ("a condition over 16 MiB", condition, INVALID),
    ] {
        let answer = client.put(request).await;
        findings.check(&format!("Put with {what}"), answer, expected);
    }
    if let Err(status) = client.put(put("small", b"k", 10)).await {
        findings
            .wrong
            .push(format!("Put of the largest value: {status}"));
    }
    let increment = |by| pb::IncrementRequest {
        namespace: "small".to_owned(),
        key: Bytes::from_static(b"k"),
        by,
        ..pb::IncrementRequest::default()
    };
    let answer = client.increment(increment(1)).await;
    findings.check("Increment of no number", answer, NOT_A_NUMBER);
    let count = pb::IncrementRequest {
        key: Bytes::from_static(b"count"),
        ..increment(i64::MAX)
    };
    if let Err(status) = client.increment(count.clone()).await {
        findings
            .wrong
            .push(format!("Increment by the most: {status}"));
    }
    let answer = client.increment(count).await;
    findings.check("Increment beyond 64 bits", answer, NOT_A_NUMBER);
}

async fn questions(client: &mut Client, findings: &mut Findings) {
    for (namespace, key, expected) in [
        ("", 1, INVALID),
        ("unknown", 1, NOT_FOUND),
        ("small", 0, INVALID),
        ("small", 1_025, INVALID),
    ] {
        let (name, key) = (|| namespace.to_owned(), || Bytes::from(vec![7; key]));
        let what = |rpc: &str| format!("{rpc} of {namespace:?} and {} bytes", key().len());
        let request = pb::GetRequest {
            namespace: name(),
            key: key(),
        };
        findings.check(&what("Get"), client.get(request).await, expected);
        let request = pb::DeleteRequest {
            namespace: name(),
            key: key(),
            ..pb::DeleteRequest::default()
        };
        findings.check(&what("Delete"), client.delete(request).await, expected);
        let request = pb::TouchRequest {
            namespace: name(),
            key: key(),
            ..pb::TouchRequest::default()
        };
        findings.check(&what("Touch"), client.touch(request).await, expected);
        let request = pb::InspectRequest {
            namespace: name(),
            key: key(),
        };
        findings.check(&what("Inspect"), client.inspect(request).await, expected);
    }
    let scan = |page_size, page_token: &str, prefix: usize| pb::ScanRequest {
        namespace: "small".to_owned(),
        prefix: vec![7; prefix].into(),
        page_size,
        page_token: page_token.to_owned(),
        keys_only: false,
    };
    for request in [
        scan(1_001, "", 0),
        scan(0, "0", 0),
        scan(0, "zz", 0),
        scan(0, "", 1_025),
    ] {
        findings.check("Scan", client.scan(request).await, INVALID);
    }
}

async fn watches(client: &mut Client, findings: &mut Findings) {
    for (what, namespace, prefix, cursor, expected) in [
        ("no namespace", "", 0, "", INVALID),
        ("an unknown namespace", "unknown", 0, "", NOT_FOUND),
        ("a prefix of 1,025 bytes", "small", 1_025, "", INVALID),
        ("a made-up cursor", "small", 0, "here", INVALID),
    ] {
        let request = pb::WatchRequest {
            namespace: namespace.to_owned(),
            prefix: vec![7; prefix].into(),
            cursor: cursor.into(),
        };
        let answer = client.watch(request).await;
        findings.check(&format!("Watch with {what}"), answer, expected);
    }
}

async fn batches(client: &mut Client, findings: &mut Findings) -> anyhow::Result<()> {
    let get = pb::Operation {
        key: Bytes::from_static(b"k"),
        identity: None,
        operation: Some(operation::Operation::Get(pb::Get {})),
        fence: None,
    };
    let execute = |operations| pb::ExecuteRequest {
        namespace: "small".to_owned(),
        operations,
    };
    let nothing = pb::Operation {
        operation: None,
        ..get.clone()
    };
    for (what, operations) in [
        ("no operations", vec![]),
        ("1,001 operations", vec![get.clone(); 1_001]),
        ("an operation that is none", vec![get.clone(), nothing]),
    ] {
        let answer = client.execute(execute(operations)).await;
        findings.check(&format!("Execute with {what}"), answer, INVALID);
    }
    let stream = [
        (1, execute(vec![])),
        (2, execute(vec![get])),
        (3, pb::ExecuteRequest::default()),
    ];
    let stream = stream.map(|(request_id, execute)| pb::ExecuteStreamRequest {
        request_id,
        execute: Some(execute),
        allow_parts: false,
        sent_ms: None,
    });
    let mut answers = client
        .execute_stream(tokio_stream::iter(stream))
        .await?
        .into_inner();
    let (mut good, mut bad) = (HashSet::new(), HashSet::new());
    while let Some(answer) = answers.message().await? {
        use pb::execute_stream_response::Outcome;
        match answer.outcome {
            Some(Outcome::Executed(_)) => good.insert(answer.request_id),
            Some(Outcome::Failure(_)) | None => bad.insert(answer.request_id),
        };
    }
    ensure!(
        good == [2].into() && bad == [1, 3].into(),
        "{good:?} {bad:?}"
    );
    Ok(())
}

async fn loans(client: &mut Client, findings: &mut Findings) -> anyhow::Result<()> {
    let settings = pb::NamespaceSettings {
        no_near_cache: true,
        ..pb::NamespaceSettings::default()
    };
    client.create_namespace(create("far", settings)).await?;
    let off = Expected(Code::FailedPrecondition, "NEAR_CACHE_OFF");
    for (what, namespace, keys, expected) in [
        ("no namespace", "", vec![], INVALID),
        ("an unknown namespace", "unheard-of", vec![], NOT_FOUND),
        ("a namespace that refuses it", "far", vec![], off),
        ("an empty key", "small", vec![Bytes::new()], INVALID),
        ("257 keys", "small", vec!["k".into(); 257], INVALID),
    ] {
        let request = pb::BorrowRequest {
            namespace: namespace.to_owned(),
            keys,
            ..pb::BorrowRequest::default()
        };
        let answers = client.borrow(tokio_stream::once(request)).await?;
        let answer = answers.into_inner().message().await;
        findings.check(&format!("Borrow with {what}"), answer, expected);
    }
    Ok(())
}

/// The version of another key is a condition that fails: nothing changes, and the answer has the key's own version.
async fn foreign_version(client: &mut Client) -> anyhow::Result<()> {
    let mut write =
        async |key: &[u8]| anyhow::Ok(client.put(put("small", key, 1)).await?.into_inner().version);
    let own = write(b"own").await?;
    let mut foreign = write(b"foreign").await?;
    // Shards count apart, so two keys may have the same version.
    if foreign == own {
        foreign = write(b"foreign").await?;
    }
    let condition = Some(pb::Condition {
        condition: foreign.map(condition::Condition::Version),
    });
    let request = pb::PutRequest {
        condition: condition.clone(),
        ..put("small", b"own", 2)
    };
    let answer = client.put(request).await?.into_inner();
    ensure!(!answer.written && answer.version == own, "{answer:?}");
    let request = pb::DeleteRequest {
        namespace: "small".to_owned(),
        key: "own".into(),
        condition,
        identity: None,
        fence: None,
    };
    let answer = client.delete(request).await?.into_inner();
    ensure!(!answer.deleted && answer.version == own, "{answer:?}");
    Ok(())
}

/// The largest key with the largest value comes back as it was.
async fn largest(client: &mut Client) -> anyhow::Result<()> {
    let request = put("large", &[7; 1_024], LARGEST);
    let written = client.put(request).await?.into_inner();
    ensure!(written.written, "{written:?}");
    let get = pb::Operation {
        key: vec![7; 1_024].into(),
        identity: None,
        operation: Some(operation::Operation::Get(pb::Get {})),
        fence: None,
    };
    let request = pb::ExecuteRequest {
        namespace: "large".to_owned(),
        operations: vec![get],
    };
    let answer = client.execute(request).await?.into_inner();
    let first = answer.results.into_iter().next();
    let Some(operation_result::Result::Get(found)) = first.and_then(|first| first.result) else {
        anyhow::bail!("no value");
    };
    let length = found.value.map(|value| value.len());
    ensure!(length == Some(LARGEST), "{length:?}");
    Ok(())
}
