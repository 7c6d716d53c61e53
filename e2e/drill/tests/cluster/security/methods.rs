//! Every method, by the descriptors, with every kind of identity.

use std::fs;

use anyhow::ensure;
use lockstep_harness::cluster::{Protection, READY_LIMIT, with_cluster};
use prost::Message as _;
use tonic::{
    Code, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::{alone, shell};

#[tokio::test(flavor = "multi_thread")]
async fn every_method_answers_only_the_right_identity() -> anyhow::Result<()> {
    // In plain text, so that a call can show nothing at all.
    let options = alone("test-methods", Protection::Tls).with_env("LOCKSTEP_TLS_MODE", "accept");
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        let script = "
            lockstepctl user add root --allow '* admin *'
            lockstepctl user add nobody
            lockstepctl token new root >right
            lockstepctl token new root --ttl 1ms >expired
            lockstepctl token new root --add-to other-cluster >foreign
            lockstepctl token new nobody >lesser
            echo root.0 >wrong";
        shell(cluster, script).await?;
        let channel = Endpoint::from_shared(format!("http://{}", cluster.addresses(0)?.client))?
            .connect()
            .await?;
        for path in paths()? {
            let code = async |who: &str| {
                ask(
                    &channel,
                    &path,
                    fs::read_to_string(cluster.dir().join(who)).ok().as_deref(),
                )
                .await
            };
            for who in ["none", "wrong", "expired", "foreign"] {
                ensure!(code(who).await == Code::Unauthenticated, "{path}: {who}");
            }
            let is_for_all = path.ends_with("/WatchPlacement") || path.ends_with("/WhoAmI");
            ensure!(
                code("lesser").await
                    == if is_for_all {
                        Code::Ok
                    } else {
                        Code::PermissionDenied
                    },
                "{path}"
            );
            ensure!(
                ![Code::Unauthenticated, Code::PermissionDenied].contains(&code("right").await),
                "{path}"
            );
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_has_few_calls_of_health_open() -> anyhow::Result<()> {
    let options = alone("test-security-health", Protection::Tls);
    with_cluster(options, super::STEP * 2, async |cluster| {
        let mut grpc = Grpc::new(cluster.channel(0, super::STEP)?);
        let mut open = Vec::new();
        for _ in 0..100 {
            grpc.ready().await?;
            let path = PathAndQuery::from_static("/grpc.health.v1.Health/Watch");
            let codec = ProstCodec::<(), ()>::default();
            match grpc
                .server_streaming(tonic::Request::new(()), path, codec)
                .await
            {
                Ok(watch) => open.push(watch),
                Err(status) => {
                    ensure!(status.message().contains("too many calls"), "{status}");
                    break;
                }
            }
        }
        ensure!(open.len() == 16, "{} are open", open.len());
        cluster.status(0).await?;
        Ok(())
    })
    .await
}

fn paths() -> anyhow::Result<Vec<String>> {
    let files = prost_types::FileDescriptorSet::decode(lockstep_proto::FILE_DESCRIPTOR_SET)?;
    let mut paths = Vec::new();
    for file in files
        .file
        .iter()
        .filter(|file| file.package() != "lockstep.raft.v2")
    {
        for service in &file.service {
            paths.extend(
                service.method.iter().map(|method| {
                    format!("/{}.{}/{}", file.package(), service.name(), method.name())
                }),
            );
        }
    }
    Ok(paths)
}

/// Sends an empty message, and says how the call begins.
async fn ask(channel: &Channel, path: &str, token: Option<&str>) -> Code {
    let call = async {
        let mut grpc = Grpc::new(channel.clone());
        grpc.ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let mut request = tonic::Request::new(tokio_stream::once(()));
        if let Some(token) = token {
            let bearer = format!("Bearer {}", token.trim()).parse();
            let bearer = bearer.map_err(|_| Status::internal("the token is no text"))?;
            request.metadata_mut().insert("authorization", bearer);
        }
        let path = path.parse::<PathAndQuery>();
        let path = path.map_err(|error| Status::internal(error.to_string()))?;
        let codec = ProstCodec::<(), ()>::default();
        grpc.streaming(request, path, codec).await?;
        Ok::<_, Status>(())
    };
    match call.await {
        Ok(()) => Code::Ok,
        Err(status) => status.code(),
    }
}
