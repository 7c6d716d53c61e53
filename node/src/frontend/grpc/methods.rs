//! The operations of all services as gRPC methods: each decodes, calls and encodes.
//!
//! Invariant: the services' tables and the protos have the same methods. A node in which they differ does not start.

use std::{collections::HashMap, sync::Arc};

use futures::future::BoxFuture;
use lockstep_proto::raft::v2::peer_service_server::SERVICE_NAME as PEERS;
use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor};
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    metadata::{GRPC_CONTENT_TYPE, MetadataValue},
    server::Grpc,
};
use tonic_prost::ProstCodec;
use tower::service_fn;

use crate::{
    auth::{AuthorizedStream, Caller, DESCRIPTORS, Declaration, Shape, Verb},
    error::fault::Fault,
    net::framing,
    service::{
        Services,
        operation::{self, Bidirectional, ClientStream, Payload, Registry, ServerStream, Unary},
    },
};

type Handler = Box<
    dyn Fn(Caller, http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync,
>;

/// One method.
pub(super) struct Method {
    pub(super) declaration: &'static Declaration,
    pub(super) request: MessageDescriptor,
    /// Serves a call that was admitted.
    pub(super) handler: Handler,
}

/// All methods for clients, by `package.Service/Method`.
pub(super) struct Methods(HashMap<&'static str, Method>);

/// A mistake in this program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path} {problem}: see its service's table in node/src/service/*/entry.rs")]
pub(super) struct Mismatch {
    path: String,
    problem: &'static str,
}

#[derive(Default)]
struct Handlers(HashMap<&'static str, (&'static Declaration, Handler)>);

impl Methods {
    pub(super) fn of(services: &Services) -> Result<Self, Mismatch> {
        let mut handlers = Handlers::default();
        services.register(&mut handlers);
        Self::matched(handlers, &DESCRIPTORS)
    }

    fn matched(Handlers(mut handlers): Handlers, files: &DescriptorPool) -> Result<Self, Mismatch> {
        let mut methods = HashMap::new();
        for service in files.services().filter(|one| one.full_name() != PEERS) {
            for method in service.methods() {
                let path = format!("{}/{}", service.full_name(), method.name());
                let Some((declaration, handler)) = handlers.remove(path.as_str()) else {
                    let problem = "has no declared right";
                    return Err(Mismatch { path, problem });
                };
                check(declaration, &method).map_err(|problem| Mismatch { path, problem })?;
                let method = Method {
                    declaration,
                    request: method.input(),
                    handler,
                };
                methods.insert(declaration.path, method);
            }
        }
        match handlers.into_keys().next() {
            None => Ok(Self(methods)),
            Some(path) => Err(Mismatch {
                path: path.to_owned(),
                problem: "is not in the protos",
            }),
        }
    }

    pub(super) fn get(&self, path: &str) -> Option<&Method> {
        self.0.get(path)
    }
}

fn check(declaration: &Declaration, method: &MethodDescriptor) -> Result<(), &'static str> {
    let shape = Shape {
        streams_requests: method.is_client_streaming(),
        streams_responses: method.is_server_streaming(),
    };
    if shape != declaration.shape {
        return Err("streams differently in the protos");
    }
    let names_session = method.input().get_field_by_name("session_id").is_some();
    if names_session && declaration.verb.includes(Verb::Use) && !declaration.is_checked_by_body {
        return Err("acts for a session, so its body must check whose that is");
    }
    Ok(())
}

fn grpc<M: Payload, R: Payload>(declaration: &Declaration) -> Grpc<ProstCodec<R, M>> {
    Grpc::new(ProstCodec::default()).max_decoding_message_size(declaration.max_request_bytes)
}

/// Implements a method of [`Registry`] that has one response: `$serve` is tonic's name for the same shape.
macro_rules! register {
    ($shape:ident, $operation:ident, $serve:ident, $input:ty) => {
        fn $shape<S: Send + Sync + 'static, M: Payload, R: Payload>(
            &mut self,
            server: &Arc<S>,
            operation: &'static $operation<S, M, R>,
        ) {
            let (server, declaration) = (Arc::clone(server), &operation.declaration);
            let handler: Handler = Box::new(move |caller, request| {
                // Tonic asks for a service that can be called again, but calls it once.
                let mut once = Some((Arc::clone(&server), caller));
                let service = service_fn(move |request: Request<$input>| {
                    let (once, input) = (once.take(), request.into_inner());
                    async move {
                        let (server, caller) = once.ok_or_else(called_twice)?;
                        let result = operation::$shape(operation, &*server, &caller, input).await;
                        let answer = result.map_err(Into::<Status>::into)?;
                        framing::checked_length(&answer)?;
                        Ok::<_, Status>(Response::new(answer))
                    }
                });
                Box::pin(async move { grpc::<M, R>(declaration).$serve(service, request).await })
            });
            self.0.insert(declaration.path, (declaration, handler));
        }
    };
}

impl Registry for Handlers {
    register!(unary, Unary, unary, M);
    register!(client_stream, ClientStream, client_streaming, Streaming<M>);

    fn server_stream<S: Send + Sync + 'static, M: Payload, R: Payload>(
        &mut self,
        server: &Arc<S>,
        operation: &'static ServerStream<S, M, R>,
    ) {
        let (server, declaration) = (Arc::clone(server), &operation.declaration);
        let handler: Handler = Box::new(move |caller, request| {
            let (server, requests) = (Arc::clone(&server), decode::<M>(declaration, request));
            Box::pin(async move {
                let request = match only_request(requests).await {
                    Ok(request) => request,
                    Err(status) => return status.into_http::<Body>(),
                };
                respond(operation::server_stream(operation, &*server, &caller, request).await)
            })
        });
        self.0.insert(declaration.path, (declaration, handler));
    }

    fn bidirectional<S: Send + Sync + 'static, M: Payload, R: Payload>(
        &mut self,
        server: &Arc<S>,
        operation: &'static Bidirectional<S, M, R>,
    ) {
        let (server, declaration) = (Arc::clone(server), &operation.declaration);
        let handler: Handler = Box::new(move |caller, request| {
            let (server, requests) = (Arc::clone(&server), decode::<M>(declaration, request));
            Box::pin(async move {
                let requests = match requests {
                    Ok(requests) => requests,
                    Err(status) => return status.into_http::<Body>(),
                };
                respond(operation::bidirectional(operation, &*server, &caller, requests).await)
            })
        });
        self.0.insert(declaration.path, (declaration, handler));
    }
}

/// The requests of a call that answers with a stream.
fn decode<M: Payload>(
    declaration: &Declaration,
    request: http::Request<Body>,
) -> Result<Streaming<M>, Status> {
    let encoding = request.headers().get("grpc-encoding");
    if encoding.is_some_and(|encoding| encoding.as_bytes() != b"identity") {
        let words = "compressed messages are not supported: send them as they are";
        let mut refusal = Status::unimplemented(words);
        let accepted = MetadataValue::from_static("identity");
        refusal
            .metadata_mut()
            .insert("grpc-accept-encoding", accepted);
        return Err(refusal);
    }
    let most = declaration.max_request_bytes;
    Ok(framing::decode_requests(request.into_body(), most))
}

/// Reads a call to its end, and returns its first message.
async fn only_request<M: Payload>(requests: Result<Streaming<M>, Status>) -> Result<M, Status> {
    let mut requests = requests?;
    let first = requests.message().await?;
    let first = first.ok_or_else(|| Status::internal("the call has no message"))?;
    requests.trailers().await?;
    Ok(first)
}

fn respond<R: Payload>(served: Result<AuthorizedStream<R>, Fault>) -> http::Response<Body> {
    let messages = match served {
        Ok(messages) => messages,
        Err(fault) => return Status::from(fault).into_http(),
    };
    let mut response = http::Response::new(framing::encode(messages));
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

fn called_twice() -> Status {
    Status::internal("a call was served twice")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::locks::entry::Locks;

    #[test]
    fn a_method_without_a_right_is_noticed() {
        let missing = Methods::matched(Handlers::default(), &DESCRIPTORS).err();
        assert_eq!(missing.unwrap().problem, "has no declared right");
    }

    /// A session's id is in listings, so it proves nothing.
    #[test]
    fn a_method_that_acts_for_a_session_must_check_its_owner() {
        let mut release = Locks::Release.declaration;
        let method = release.descriptor().unwrap();
        assert_eq!(check(&release, &method), Ok(()));
        release.is_checked_by_body = false;
        assert!(check(&release, &method).is_err());
    }
}
