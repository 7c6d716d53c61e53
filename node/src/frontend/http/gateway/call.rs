//! Calls of the services for clients, made from JSON and answered in JSON.
//!
//! Invariant: a call goes through [`Seen`], as those in gRPC do: it is counted, bounded, and refused to whoever has no
//! right to it. Of its headers, only those in [`PASSED`] count.

use std::convert::Infallible;

use axum::http::{request::Parts, uri::PathAndQuery};
use prost_reflect::{
    DescriptorError, DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions,
};
use serde_json::{Deserializer, Serializer};
use tonic::{
    Code,
    body::Body,
    client::Grpc,
    metadata::{MetadataMap, MetadataValue},
    service::Routes,
};
use tower::Service;

use super::{
    codec::Answering,
    refusal::{Refusal, excerpt},
    screen,
};
use crate::{
    auth::rpcs::PEERS,
    error::fault::Fault,
    frontend::grpc::layer::{CLUSTER_ID, Seen},
};

/// The services for clients, with all that guards them.
type ClientService = Seen<Routes>;

/// Largest answer: the largest value. A page of 1,000 locks with 100 holders each would be larger, and is refused.
const MAX_ANSWER_BYTES: usize = 17 << 20;
/// As protobuf's JSON has it, with all fields, so that pages need not know the defaults.
const WRITTEN: SerializeOptions = SerializeOptions::new().skip_default_fields(false);

/// The headers that become metadata.
const PASSED: [&str; 4] = ["authorization", CLUSTER_ID, "traceparent", "tracestate"];

/// Makes calls.
pub struct Calls {
    service: ClientService,
    types: DescriptorPool,
}

impl Calls {
    /// Calls of `service`.
    ///
    /// # Errors
    /// If the services cannot be described: a mistake in this program.
    pub fn new(service: Seen<Routes>) -> Result<Self, DescriptorError> {
        Ok(Self {
            service,
            types: DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET)?,
        })
    }

    /// All methods for clients that need no stream.
    pub(super) fn methods(&self) -> Vec<MethodDescriptor> {
        let services = self.types.services();
        services
            .flat_map(|service| service.methods().filter(is_offered).collect::<Vec<_>>())
            .collect()
    }

    /// Makes a call for whoever has sent a request with this `head`.
    pub(crate) async fn call(
        &self,
        service: &str,
        method: &str,
        message: &[u8],
        head: &Parts,
    ) -> Result<Vec<u8>, Refusal> {
        let types = method_of(&self.types, service, method)
            .filter(is_offered)
            .ok_or_else(|| {
                let asked = excerpt(&format!("{service}/{method}"));
                let words = format!("{asked} does not exist, or needs a stream: see /openapi.json");
                Fault::new(Code::Unimplemented, "NOT_OFFERED", words)
            })?;
        let passed = head
            .headers
            .iter()
            .filter(|(name, _)| PASSED.contains(&name.as_str()));
        let mut metadata = MetadataMap::from_headers(
            passed
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
        );
        // The first release had no gateway, so no caller here is one of its clients.
        let (key, version) = lockstep_proto::API_VERSION;
        metadata.insert(key, MetadataValue::from_static(version));
        let request =
            tonic::Request::from_parts(metadata, head.extensions.clone(), parse(&types, message)?);
        written(&ask(self.service.clone(), &types, request).await?)
    }
}

fn is_offered(method: &MethodDescriptor) -> bool {
    !method.is_client_streaming()
        && !method.is_server_streaming()
        && method.parent_service().full_name() != PEERS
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
    // Editors on Windows begin a file with a byte order mark.
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let text = if text.is_empty() {
        b"{}".as_slice()
    } else {
        text
    };
    screen::check(text)?;
    let mut text = Deserializer::from_slice(text);
    let message = DynamicMessage::deserialize(method.input(), &mut text);
    let message = message.and_then(|message| text.end().map(|()| message));
    message.map_err(|error| Fault::invalid("body", excerpt(&error.to_string())).into())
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
    fn too_many_values_are_refused_and_long_texts_are_not() {
        let types = DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap();
        let publish = method_of(&types, "lockstep.queue.v1.QueueService", "Publish").unwrap();
        let many = "{},".repeat(screen::MAX_VALUES);
        let values = format!(r#"{{"queue":"\\","messages":[{many}{{}}]}}"#);
        assert!(parse(&publish, values.as_bytes()).is_err());
        assert!(parse(&publish, format!(r#"{{"queue":"\"{many}"}}"#).as_bytes()).is_ok());
    }

    #[test]
    fn messages_are_read_and_written_as_protobufs_json() {
        let types = DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap();
        let list = method_of(&types, "lockstep.lock.v1.LockService", "ListLocks").unwrap();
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
