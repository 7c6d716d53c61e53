//! The typed entry to a service: a table of operations, each with the right that it needs.
//!
//! A front end identifies the caller, decodes a request, calls the operation, and encodes the result. Rights, limits
//! and the audit log apply here, the same for every protocol.
//!
//! Invariant: the bodies of operations are private to their service, and front ends reach them only through its table.
//! So no operation is served without a declared right.

use std::{any::Any, sync::Arc};

use futures::future::BoxFuture;
use prost::Message;
use tonic::{Status, Streaming};

use super::{
    context::EntryPoint,
    recorder::{
        observer::{Observer, Timing},
        subject::Subject,
    },
};
use crate::{
    auth::{AuthorizedStream, Call, Caller, Declaration, Responses, Scope, Service},
    error::fault::Fault,
};

/// The request or the response of an operation.
pub trait Payload: Message + Default + Clone + 'static {}

impl<M: Message + Default + Clone + 'static> Payload for M {}

/// What an operation does, on its service's state `S`.
pub type Body<S, In, Out, E> = for<'a> fn(&'a S, &'a Call, In) -> BoxFuture<'a, Result<Out, E>>;

/// A row of a table. `M` is the message that clients send.
pub struct Operation<S, M, In, Out, E> {
    /// Its name, its right and its limits.
    pub declaration: Declaration,
    pub(crate) scope: Scope<M>,
    pub(super) body: Body<S, In, Out, E>,
    pub(super) entry: fn(&S) -> &EntryPoint,
}

/// One request, one response.
pub type Unary<S, M, R> = Operation<S, M, M, R, Fault>;
/// One request, a stream of responses.
pub type ServerStream<S, M, R> = Operation<S, M, M, Responses<R>, Fault>;
/// A stream of requests, one response.
pub type ClientStream<S, M, R> = Operation<S, M, Streaming<M>, R, Status>;
/// A stream each way.
pub type Bidirectional<S, M, R> = Operation<S, M, Streaming<M>, Responses<R>, Fault>;

/// A front end that serves every operation of a table. One without streams needs only the first method.
pub trait Registry {
    /// Adds an operation.
    fn unary<S: Send + Sync + 'static, M: Payload, R: Payload>(
        &mut self,
        server: &Arc<S>,
        operation: &'static Unary<S, M, R>,
    );

    /// Adds an operation.
    fn server_stream<S: Send + Sync + 'static, M: Payload, R: Payload>(
        &mut self,
        _server: &Arc<S>,
        _operation: &'static ServerStream<S, M, R>,
    ) {
    }

    /// Adds an operation.
    fn client_stream<S: Send + Sync + 'static, M: Payload, R: Payload>(
        &mut self,
        _server: &Arc<S>,
        _operation: &'static ClientStream<S, M, R>,
    ) {
    }

    /// Adds an operation.
    fn bidirectional<S: Send + Sync + 'static, M: Payload, R: Payload>(
        &mut self,
        _server: &Arc<S>,
        _operation: &'static Bidirectional<S, M, R>,
    ) {
    }
}

/// Calls an operation, with all checks.
///
/// # Errors
/// If the caller lacks the right or is over a limit, or the operation fails.
pub async fn call<S, M: Payload, R>(
    operation: &Unary<S, M, R>,
    server: &S,
    caller: &Caller,
    request: M,
) -> Result<R, Fault> {
    let _open = caller.admit(&operation.declaration)?;
    let (bytes, most) = (
        request.encoded_len(),
        operation.declaration.max_request_bytes,
    );
    if bytes > most {
        let words = format!("has {bytes} bytes, and may have {most}: send less at a time");
        return Err(Fault::invalid("message", words));
    }
    unary(operation, server, caller, request).await
}

// These four are for gRPC, which admits a call before it reads the request, and bounds the request while it decodes.

/// [`call`] for a caller that was admitted.
pub(crate) async fn unary<S, M: Payload, R>(
    operation: &Unary<S, M, R>,
    server: &S,
    caller: &Caller,
    request: M,
) -> Result<R, Fault> {
    let mut call = Call::begin(caller, &operation.declaration, operation.scope, &request)?;
    let entry = (operation.entry)(server);
    let _timing = observe(entry, caller, &operation.declaration, &request);
    let result = call.run((operation.body)(server, &call, request)).await;
    call.finish(result)
}

/// Samples and times a unary request. Those to the cluster itself are left out: they wait for silent nodes on purpose.
pub(super) fn observe(
    entry: &EntryPoint,
    caller: &Caller,
    declaration: &Declaration,
    request: &dyn Any,
) -> Option<Timing> {
    let subject = match declaration.service {
        Service::Lock => Subject::of_lock_request(request),
        Service::Queue => Subject::of_queue_request(request),
        Service::Cache => Subject::of_cache_request(request),
        Service::Cluster => return None,
    };
    let access = caller.access(declaration.service, declaration.method);
    Observer::new(entry.recorder(), access).begin(declaration.method, &subject)
}

pub(crate) async fn server_stream<S, M: Payload, R: Payload>(
    operation: &ServerStream<S, M, R>,
    server: &S,
    caller: &Caller,
    request: M,
) -> Result<AuthorizedStream<R>, Fault> {
    let mut call = Call::begin(caller, &operation.declaration, operation.scope, &request)?;
    let result = (operation.body)(server, &call, request).await;
    let responses = call.finish(result)?;
    Ok(call.authorize(responses))
}

pub(crate) async fn client_stream<S, M: Payload, R>(
    operation: &ClientStream<S, M, R>,
    server: &S,
    caller: &Caller,
    requests: Streaming<M>,
) -> Result<R, Status> {
    let mut call = Call::begin(
        caller,
        &operation.declaration,
        operation.scope,
        &M::default(),
    )?;
    let body = (operation.body)(server, &call, requests);
    let result = call.run_stream(body).await;
    call.finish(result)
}

pub(crate) async fn bidirectional<S, M: Payload, R: Payload>(
    operation: &Bidirectional<S, M, R>,
    server: &S,
    caller: &Caller,
    requests: Streaming<M>,
) -> Result<AuthorizedStream<R>, Fault> {
    let mut call = Call::begin(
        caller,
        &operation.declaration,
        operation.scope,
        &M::default(),
    )?;
    let result = (operation.body)(server, &call, requests).await;
    let responses = call.finish(result)?;
    Ok(call.authorize(responses))
}

/// Defines the entry to a service from its table. A row is
///
/// `SHAPE Method body(Request) -> Response: Verb, |request, need| SCOPE, FLAG...;`
///
/// - `SHAPE` is `unary`, `server_stream`, `client_stream` or `bidirectional`.
/// - `body` is an async method of the server that takes a `&Call` and the request. For a unary operation, the entry gets
///   a method of the same name that takes a `&Caller`.
/// - `SCOPE` says on which names the right is needed: see [`crate::auth::Need`].
/// - `FLAG` is `unpaced`, `checked_by_body`, `waiting` or `deduplicated`: see [`Declaration`].
macro_rules! operations {
    (
        $(#[$doc:meta])*
        pub struct $entry:ident($server:ty);
        grpc = $grpc:literal, rights = $service:ident, max_request_bytes = $most:expr;
        $($shape:ident $name:ident $body:ident($request:ty) -> $response:ty:
            $verb:ident, $scope:expr $(, $flag:ident)*;)*
    ) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $entry(pub(in super::super) std::sync::Arc<$server>);

        #[expect(non_upper_case_globals, reason = "operations are named as in the protos")]
        impl $entry {
            #[cfg(test)]
            pub(crate) const DECLARATIONS: &'static [&'static $crate::auth::Declaration] =
                &[$(&Self::$name.declaration),*];

            /// Hands every operation to a front end.
            pub fn register(&self, registry: &mut impl $crate::service::operation::Registry) {
                $(registry.$shape(&self.0, Self::$name);)*
            }

            $(
                pub(crate) const $name: &'static operations!(@type $shape $server, $request, $response) =
                    &$crate::service::operation::Operation {
                        declaration: $crate::auth::Declaration {
                            path: concat!($grpc, "/", stringify!($name)),
                            method: stringify!($name),
                            service: $crate::auth::Service::$service,
                            verb: $crate::auth::Verb::$verb,
                            shape: operations!(@shape $shape),
                            max_request_bytes: $most,
                            is_paced: true,
                            is_checked_by_body: false,
                            is_waiting: false,
                            is_deduplicated: false,
                        }$(.$flag())*,
                        scope: $scope,
                        body: operations!(@body $shape $body),
                        entry: |server| &server.entry,
                    };

                operations!(@method $shape $grpc $name $body $request, $response);
            )*
        }
    };

    (@type unary $($t:ty),*) => { $crate::service::operation::Unary<$($t),*> };
    (@type server_stream $($t:ty),*) => { $crate::service::operation::ServerStream<$($t),*> };
    (@type client_stream $($t:ty),*) => { $crate::service::operation::ClientStream<$($t),*> };
    (@type bidirectional $($t:ty),*) => { $crate::service::operation::Bidirectional<$($t),*> };

    (@shape unary) => { operations!(@shape false false) };
    (@shape server_stream) => { operations!(@shape false true) };
    (@shape client_stream) => { operations!(@shape true false) };
    (@shape bidirectional) => { operations!(@shape true true) };
    (@shape $requests:literal $responses:literal) => {
        $crate::auth::Shape { streams_requests: $requests, streams_responses: $responses }
    };

    (@body unary $body:ident) => {
        |server, call, input| {
            let body = Box::pin(server.$body(call, input));
            $crate::service::deduplication::once(&server.entry, call, body)
        }
    };
    (@body client_stream $body:ident) => { |server, call, input| Box::pin(server.$body(call, input)) };
    (@body $streams:ident $body:ident) => {
        |server, call, input| Box::pin(async move {
            server.$body(call, input).await.map($crate::auth::Responses::new)
        })
    };

    (@method unary $grpc:literal $name:ident $body:ident $request:ty, $response:ty) => {
        #[doc = concat!("Calls `", $grpc, "/", stringify!($name), "`, which the protos describe.")]
        ///
        /// # Errors
        /// If the caller lacks the right or is over a limit, or the operation fails.
        pub async fn $body(
            &self,
            caller: &$crate::auth::Caller,
            request: $request,
        ) -> Result<$response, $crate::error::fault::Fault> {
            $crate::service::operation::call(Self::$name, &self.0, caller, request).await
        }
    };
    (@method $streams:ident $($rest:tt)*) => {};
}

pub(super) use operations;
