//! Calls of the services for clients, made from JSON and answered in JSON.
//!
//! Invariants: a call goes through [`Seen`], as those that come from outside do: it is counted, bounded, and refused to
//! whoever has no right to it. Only what is named here can be called: by everybody what neither changes anything nor shows
//! what messages and values contain, and the rest only where callers say who they are.

use std::convert::Infallible;

use axum::http::{HeaderMap, header::AUTHORIZATION, uri::PathAndQuery};
use prost_reflect::{
    DescriptorError, DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions,
};
use serde_json::{Deserializer, Serializer};
use tonic::{Code, body::Body, client::Grpc, metadata::MetadataValue, service::Routes};
use tower::Service;

use super::{codec::Answering, refusal::Refusal};
use crate::{
    api::{error::Fault, layer::Seen},
    transport::origin::Remote,
};

/// The services for clients, with all that guards them.
pub(super) type ClientService = Seen<Routes>;

const CLUSTER: &str = "lockstep.cluster.v1.ClusterService";
const LOCK: &str = "lockstep.lock.v1.LockService";
const QUEUE: &str = "lockstep.queue.v1.QueueService";
const CACHE: &str = "lockstep.cache.v1.CacheService";

/// Methods by service.
type Methods = &'static [(&'static str, &'static [&'static str])];

/// For everybody who reaches the console.
const FOR_ALL: Methods = &[
    (CLUSTER, &["GetStatus"]),
    (
        LOCK,
        &[
            "GetLock",
            "GetSession",
            "ListDeadlocks",
            "ListLocks",
            "ListSessions",
        ],
    ),
    (QUEUE, &["GetQueue", "ListQueues"]),
    (
        CACHE,
        &["GetActivity", "GetNamespace", "Inspect", "ListNamespaces"],
    ),
];
/// Only where callers say who they are.
const FOR_KNOWN: Methods = &[
    (CLUSTER, &["ActivateNode", "DrainNode"]),
    (LOCK, &["CloseSession"]),
    (
        QUEUE,
        &["Peek", "Publish", "Purge", "Redrive", "UpdateQueue"],
    ),
];
/// Largest answer: a page of 1,000 locks with 100 holders each would be larger, and is refused.
const MAX_ANSWER_BYTES: usize = 16 << 20;
/// As protobuf's JSON has it, with all fields, so that pages need not know the defaults.
const WRITTEN: SerializeOptions = SerializeOptions::new().skip_default_fields(false);

/// Makes calls.
pub(super) struct Calls {
    service: ClientService,
    asks_who_calls: bool,
    types: DescriptorPool,
}

impl Calls {
    pub(super) fn new(
        service: ClientService,
        asks_who_calls: bool,
    ) -> Result<Self, DescriptorError> {
        Ok(Self {
            service,
            asks_who_calls,
            types: DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET)?,
        })
    }

    /// Makes a call for whoever `headers` and `remote` say.
    ///
    /// # Errors
    /// As the service says; and if it is not offered here, or the message is none.
    pub(super) async fn call(
        &self,
        service: &str,
        method: &str,
        message: &[u8],
        headers: &HeaderMap,
        remote: Remote,
    ) -> Result<Vec<u8>, Refusal> {
        let types = self.method(service, method)?;
        let mut request = tonic::Request::new(parse(&types, message)?);
        if let Some(shown) = headers.get(AUTHORIZATION) {
            let shown = MetadataValue::try_from(shown.as_bytes())
                .map_err(|_| Fault::unauthenticated("the token has signs that no token has"))?;
            request.metadata_mut().insert("authorization", shown);
        }
        request.extensions_mut().insert(remote);
        written(&ask(self.service.clone(), &types, request).await?)
    }

    fn method(&self, service: &str, method: &str) -> Result<MethodDescriptor, Fault> {
        let for_known = lists(FOR_KNOWN, service, method);
        if for_known && !self.asks_who_calls {
            let words = "the console does this only where callers say who they are: set auth_dir, or use lockstepctl";
            return Err(Fault::new(Code::PermissionDenied, "CALLERS_UNKNOWN", words));
        }
        let found = (for_known || lists(FOR_ALL, service, method))
            .then(|| method_of(&self.types, service, method))
            .flatten();
        found.ok_or_else(|| {
            let words = format!("{service}/{method}: the console does not offer this call");
            Fault::new(Code::Unimplemented, "NOT_OFFERED", words)
        })
    }
}

fn lists(methods: Methods, service: &str, method: &str) -> bool {
    let mut services = methods.iter();
    services.any(|(name, methods)| *name == service && methods.contains(&method))
}

fn method_of(types: &DescriptorPool, service: &str, method: &str) -> Option<MethodDescriptor> {
    let service = types.get_service_by_name(service)?;
    service.methods().find(|one| one.name() == method)
}

/// Sends a request to a service in this process.
async fn ask<S>(
    service: S,
    method: &MethodDescriptor,
    request: tonic::Request<DynamicMessage>,
) -> Result<DynamicMessage, Refusal>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let path = PathAndQuery::try_from(path).map_err(|error| Refusal::internal(&error))?;
    let mut client = Grpc::new(service).max_decoding_message_size(MAX_ANSWER_BYTES);
    let Ok(()) = client.ready().await;
    let answering = Answering(method.output());
    let answer = client.unary(request, path, answering).await?;
    Ok(answer.into_inner())
}

fn parse(method: &MethodDescriptor, text: &[u8]) -> Result<DynamicMessage, Refusal> {
    let text = if text.is_empty() {
        b"{}".as_slice()
    } else {
        text
    };
    let mut text = Deserializer::from_slice(text);
    let message = DynamicMessage::deserialize(method.input(), &mut text);
    let message = message.and_then(|message| text.end().map(|()| message));
    message.map_err(|error| Fault::invalid("body", error.to_string()).into())
}

fn written(message: &DynamicMessage) -> Result<Vec<u8>, Refusal> {
    let mut text = Vec::new();
    message
        .serialize_with_options(&mut Serializer::new(&mut text), &WRITTEN)
        .map_err(|error| Refusal::internal(&error))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Verb, rpcs::Rpcs};

    #[test]
    fn all_that_is_offered_exists_and_strangers_only_look() {
        let declared = Rpcs::declared().unwrap();
        let types = DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap();
        for (offered, only_looks) in [(FOR_ALL, true), (FOR_KNOWN, false)] {
            for (service, methods) in offered {
                for method in *methods {
                    let rpc = declared.get(&format!("{service}/{method}"));
                    let looks = rpc.expect(method).verb == Verb::Read;
                    assert!(looks || !only_looks, "{service}/{method}");
                    let found = method_of(&types, service, method).expect(method);
                    assert!(!found.is_client_streaming() && !found.is_server_streaming());
                }
            }
        }
    }

    #[tokio::test]
    async fn a_service_in_this_process_answers() {
        let (_reporter, health) = tonic_health::server::health_reporter();
        let types = DescriptorPool::decode(tonic_health::pb::FILE_DESCRIPTOR_SET).unwrap();
        let check = method_of(&types, "grpc.health.v1.Health", "Check").unwrap();
        let check = async |asked: &str| {
            let request = tonic::Request::new(parse(&check, asked.as_bytes())?);
            written(&ask(Routes::new(health.clone()), &check, request).await?)
        };
        let answer = check("").await.unwrap();
        assert_eq!(answer, br#"{"status":"SERVING"}"#);
        // A refusal comes as one.
        assert!(check(r#"{"service":"none"}"#).await.is_err());
    }

    #[test]
    fn messages_are_read_and_written_as_protobufs_json() {
        let types = DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap();
        let list = method_of(&types, LOCK, "ListLocks").unwrap();
        let asked = parse(&list, br#"{"prefix":"orders/","pageSize":50}"#).unwrap();
        let text = written(&asked).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text, r#"{"prefix":"orders/","pageSize":50,"pageToken":""}"#);
        assert!(parse(&list, b"").is_ok());
        for wrong in ["{", "[]", r#"{"prefx":""}"#, "{} {}"] {
            assert!(parse(&list, wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
