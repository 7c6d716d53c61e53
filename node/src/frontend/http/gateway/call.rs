//! Calls of the services for clients, made from JSON and answered in JSON.
//!
//! Invariant: a call goes through its service's entry, like those of every protocol. Of its headers, only the token, the
//! cluster's id, the request's id, its deadline and the trace context count.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use axum::http::request::Parts;
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::{Deserializer, Serializer};
use tonic::{Code, Status};

use super::{
    refusal::{Refusal, excerpt},
    screen,
};
use crate::{
    auth::{Caller, Declaration},
    error::{fault::Fault, reason::Reason},
    net::transport::origin::Remote,
    service::{
        Services,
        operation::{self, Payload, Registry, Unary},
    },
    telemetry::{metrics, traces::Span},
};

/// Largest answer: the largest value. A page of 1,000 locks with 100 holders each would be larger, and is refused.
const MAX_ANSWER_BYTES: usize = 17 << 20;
/// As protobuf's JSON has it, with all fields, so that pages need not know the defaults.
const WRITTEN: SerializeOptions = SerializeOptions::new().skip_default_fields(false);

/// As an extension of a request: audit it like administration.
#[derive(Clone, Copy, Debug)]
pub struct Audited;

/// Calls an operation. JSON is mapped by descriptors, so the typed request and response come and go in protobuf.
/// A response beyond [`MAX_ANSWER_BYTES`] is not encoded.
type Handler =
    Box<dyn Fn(Caller, Bytes) -> BoxFuture<'static, Result<Option<Vec<u8>>, Fault>> + Send + Sync>;

/// The operations that need no stream, by `package.Service/Method`.
#[derive(Default)]
struct Methods(BTreeMap<&'static str, Method>);

struct Method {
    declaration: &'static Declaration,
    types: MethodDescriptor,
    handler: Handler,
}

impl Registry for Methods {
    fn unary<S: Send + Sync + 'static, M: Payload, R: Payload>(
        &mut self,
        server: &Arc<S>,
        operation: &'static Unary<S, M, R>,
    ) {
        let (server, declaration) = (Arc::clone(server), &operation.declaration);
        // The gRPC front end keeps a node from starting if one is missing.
        let Some(types) = declaration.descriptor() else {
            return;
        };
        let handler: Handler = Box::new(move |caller, request| {
            let server = Arc::clone(&server);
            Box::pin(async move {
                let request = M::decode(request);
                let request = request.map_err(|error| Fault::invalid("body", error.to_string()))?;
                let response = operation::call(operation, &*server, &caller, request).await?;
                let fits = response.encoded_len() <= MAX_ANSWER_BYTES;
                Ok(fits.then(|| response.encode_to_vec()))
            })
        });
        let method = Method {
            declaration,
            types,
            handler,
        };
        self.0.insert(declaration.path, method);
    }
}

/// Makes calls.
pub struct Calls {
    services: Services,
    methods: Methods,
}

impl Calls {
    /// Calls of these services.
    #[must_use]
    pub fn new(services: Services) -> Self {
        let mut methods = Methods::default();
        services.register(&mut methods);
        Self { services, methods }
    }

    /// The services behind the calls.
    pub(crate) const fn services(&self) -> &Services {
        &self.services
    }

    /// All methods for clients that need no stream.
    pub(super) fn methods(&self) -> Vec<MethodDescriptor> {
        let methods = self.methods.0.values();
        methods.map(|method| method.types.clone()).collect()
    }

    /// Makes a call for whoever has sent a request with this `head`.
    pub(crate) async fn call(
        &self,
        service: &str,
        method: &str,
        message: &[u8],
        head: &Parts,
    ) -> Result<Vec<u8>, Refusal> {
        let path = format!("{service}/{method}");
        let method = self.methods.0.get(path.as_str()).ok_or_else(|| {
            let asked = excerpt(&path);
            let words = format!("{asked} does not exist, or needs a stream: see /openapi.json");
            Fault::new(Code::Unimplemented, Reason::NotOffered, words)
        })?;
        self.services.entry.check_addressee(&head.headers)?;
        let (authorizer, remote) = (&self.services.authorizer, Remote::of(&head.extensions));
        let name = method.declaration.method;
        let mut caller = authorizer
            .identify_bearer(&remote, &head.headers, name)
            .await?;
        if head.extensions.get::<Audited>().is_some() {
            caller = caller.audited();
        }
        let request = parse(&method.types, message)?.encode_to_vec();
        let (began, span) = (Instant::now(), Span::of_call(&path, &head.headers));
        let response = span.around((method.handler)(caller, request.into())).await;
        let code = response.as_ref().err().map_or(Code::Ok, |fault| fault.code);
        metrics::get().call(&path, code, began.elapsed().as_secs_f64());
        let response = response.inspect_err(|_| span.fail(code.description()))?;
        let Some(response) = response else {
            let words = format!("the answer has more than {MAX_ANSWER_BYTES} bytes: ask for less");
            return Err(Status::out_of_range(words).into());
        };
        let response = DynamicMessage::decode(method.types.output(), Bytes::from(response));
        written(&response.map_err(|error| Refusal::internal(&error))?)
    }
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
    use crate::service::{locks::entry::Locks, queues::entry::Queues};

    #[test]
    fn too_many_values_are_refused_and_long_texts_are_not() {
        let publish = Queues::Publish.declaration.descriptor().unwrap();
        let many = "{},".repeat(screen::MAX_VALUES);
        let values = format!(r#"{{"queue":"\\","messages":[{many}{{}}]}}"#);
        assert!(parse(&publish, values.as_bytes()).is_err());
        assert!(parse(&publish, format!(r#"{{"queue":"\"{many}"}}"#).as_bytes()).is_ok());
    }

    #[test]
    fn messages_are_read_and_written_as_protobufs_json() {
        let list = Locks::ListLocks.declaration.descriptor().unwrap();
        let asked = parse(&list, br#"{"prefix":"orders/","pageSize":50}"#).unwrap();
        let text = written(&asked).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert_eq!(
            text,
            r#"{"prefix":"orders/","pageSize":50,"pageToken":"","readableOnly":false}"#
        );
        assert!(parse(&list, b"").is_ok());
        for wrong in ["{", "[]", r#"{"prefx":""}"#, "{} {}"] {
            assert!(parse(&list, wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
