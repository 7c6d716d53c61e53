//! The standard protocols, as their usual clients expect them: HTTP and JSON, gRPC's health and its reflection.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tonic::{Request, Streaming, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

const GATEWAY: &str = r#"
    trap 'echo "line $LINENO: $(head -c 600 said)" >&2' ERR
    lockstepctl cache ns create c
    call() { curl -sS "$HTTP/lockstep.cache.v1.CacheService/$1" -H "Content-Type: ${TYPE:-application/json}" "${@:2}" >said; }
    says() { grep -q -- "$1" said && [ "$(wc -c <said)" -lt 1000 ]; }
    key='"namespace": "c", "key": "aw=="'
    add() { call Increment -d "{$key, \"by\": $1}"; }

    TYPE='Application/JSON; charset=UTF-8' add 1; says '"value":"1"'
    add 1e3; says '"value":"1001"'
    add -1.0; says '"value":"1000"'
    add 9007199254740993; says '"value":"9007199254741993"'
    for by in 9007199254740993.0 -9223372036854775809 9.223372036854775808e18 1.00000000000000000001 1e-400; do
        add $by; says 'cannot be read exactly'
    done
    for condition in present absent; do
        call Put -d "{$key, \"condition\": {\"$condition\": false}}"; says "condition.$condition"
    done
    [ "$(lockstepctl cache get c k)" = 9007199254741993 ]

    printf '\xef\xbb\xbf{%s}\r\n' "$key" | call Get --data-binary @-; says '"value"'
    echo "{$key}" | gzip | call Get -H 'Content-Encoding: gzip' --data-binary @-; says '"value"'
    head -c 4000000 /dev/zero | gzip | call Get -H 'Content-Encoding: gzip' --data-binary @-; says decompressed
    call Get -H 'Content-Encoding: gzip' -d "{$key}"; says 'not in gzip'
    call Get -H 'Content-Encoding: br' -d "{$key}"; says '"unimplemented".*gzip'

    long() { head -c "$1" /dev/zero | tr '\0' x; }
    echo "{\"$(long 2000000)\": 1}" | call Get --data-binary @-; says 'unrecognized field.*line 1'
    echo "{\"settings\": \"$(long 2000000)\"}" | call CreateNamespace --data-binary @-; says INVALID_ARGUMENT
    echo "{\"settings\": {\"writePolicy\": \"$(long 2000000)\"}}" | call CreateNamespace --data-binary @-; says enum
    call "$(long 20000)" -d {}; says NOT_OFFERED
    call Get -H "Host: $(long 20000).example.com" -d {}; says OTHER_HOST
    call Get -d '{"\u001b[2J": 1}'; says 'u{1b}'
"#;

/// The head of the answer to a request for which only `body` of its two bytes is sent.
async fn head(cluster: &Cluster, path: &str, kind: &str, body: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(cluster.addresses(0)?.http).await?;
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {kind}\r\nContent-Length: 2\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8(head)?.to_lowercase())
}

fn alone(name: &str) -> ClusterOptions {
    let mut options = ClusterOptions::new(name).with_shards(1);
    (options.nodes, options.founders) = (1, 1);
    options
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_reads_requests_exactly_or_refuses_them() -> anyhow::Result<()> {
    with_cluster(alone("protocols-http"), LIMIT, async |cluster| {
        let list = "/lockstep.lock.v1.LockService/ListLocks";
        for (path, kind, body, closes) in [
            (list, "application/json", "{}", false),
            (list, "application/json", "[]", false),
            (list, "text/plain", "", true),
            ("/lockstep.nothing", "application/json", "", true),
            ("/nothing", "application/json", "", true),
        ] {
            let head = head(cluster, path, kind, body).await?;
            let says = head.contains("connection: close");
            ensure!(says == closes, "{path} {kind} {body}: {head}");
        }
        let script = format!(
            "set -E; HTTP=http://{}{GATEWAY}",
            cluster.addresses(0)?.http
        );
        cluster.script(&script, cluster.dir()).await.map(drop)
    })
    .await
}

/// `ServerReflectionRequest`, as far as it is used.
#[derive(Clone, PartialEq, prost::Message)]
struct Reflect {
    #[prost(string, tag = "4")]
    file_containing_symbol: String,
}

/// `ServerReflectionResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct Reflected {
    #[prost(bytes, tag = "4")]
    files: Vec<u8>,
}

/// Sends one message to a method that streams its answers.
async fn open<Q, A>(cluster: &Cluster, path: &str, message: Q) -> anyhow::Result<Streaming<A>>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut grpc = Grpc::new(cluster.channel(0, LIMIT)?);
    grpc.ready().await?;
    let (path, codec) = (PathAndQuery::try_from(path)?, ProstCodec::default());
    let answers = grpc.server_streaming(Request::new(message), path, codec);
    Ok(answers.await?.into_inner())
}

#[tokio::test(flavor = "multi_thread")]
async fn health_tells_changes_and_reflection_has_both_versions() -> anyhow::Result<()> {
    const SERVING: i32 = 1;
    const NOT_SERVING: i32 = 2;
    const SERVICE_UNKNOWN: i32 = 3;
    with_cluster(alone("protocols-grpc"), LIMIT, async |cluster| {
        let mut watches = Vec::new();
        for (service, expected) in [
            ("", &[SERVING, NOT_SERVING][..]),
            ("lockstep.auth.v1.AuthService", &[SERVING, NOT_SERVING]),
            ("nothing", &[SERVICE_UNKNOWN]),
        ] {
            // Request and response have a single field, as protobuf's wrappers of a string and a number do.
            let path = "/grpc.health.v1.Health/Watch";
            let mut watch = open::<String, i32>(cluster, path, service.to_owned()).await?;
            let first = watch.message().await?.context("no status")?;
            watches.push((watch, vec![first], expected));
        }
        for version in ["v1", "v1alpha"] {
            let path = format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo");
            let file_containing_symbol = "lockstep.lock.v1.LockService".to_owned();
            let asked = Reflect {
                file_containing_symbol,
            };
            let mut answers = open::<_, Reflected>(cluster, &path, asked).await?;
            let files = answers.message().await?.context("no answer")?.files;
            ensure!(String::from_utf8_lossy(&files).contains("ListLocks"));
        }
        cluster.terminate(0).await?;
        for (mut watch, mut seen, expected) in watches {
            while let Some(status) = watch.message().await? {
                seen.push(status);
            }
            ensure!(seen == expected, "{seen:?}, not {expected:?}");
        }
        Ok(())
    })
    .await
}
