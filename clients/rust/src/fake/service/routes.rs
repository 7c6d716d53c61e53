//! Routes gRPC calls to the methods of a fake node, by path.
//!
//! Invariant: a call that is not listed here answers `UNIMPLEMENTED`, so a new one needs no stub. A node that is down
//! refuses all that are.

use std::{convert::Infallible, future::ready};

use futures::{FutureExt as _, Stream, TryFutureExt as _, future::BoxFuture};
use prost::Message;
use tonic::{Request, Response, Status, Streaming, body::Body, codegen::http, server::Grpc};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::{Answered, Node};

type Call = http::Request<Body>;
type Served = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

macro_rules! routes {
    ($($path:literal => $kind:ident $method:ident,)+) => {
        impl Node {
            pub(in crate::fake) fn route(self, call: Call) -> Served {
                match call.uri().path() {
                    $(concat!("/lockstep.", $path) => self.$kind(call, Self::$method),)+
                    path => {
                        let words = format!("the fake does not serve {path}");
                        ready(Ok(Status::unimplemented(words).into_http())).boxed()
                    }
                }
            }
        }
    };
}

routes! {
    "lock.v1.LockService/GetSession" => unary get_session,
    "lock.v1.LockService/Watch" => server_streaming watch_locks,
    "lock.v1.LockService/ListDeadlocks" => unary list_deadlocks,
    "lock.v1.LockService/Sessions" => streaming sessions,
    "lock.v1.LockService/GetLock" => unary get_lock,
    "lock.v1.LockService/ListLocks" => unary list_locks,
    "lock.v1.LockService/Validate" => unary validate,
    "session.v1.SessionService/OpenSession" => unary open_session,
    "session.v1.SessionService/CloseSession" => unary close_session,
    "session.v1.SessionService/ListSessions" => unary list_sessions,
    "cluster.v1.ClusterService/GetStatus" => unary get_status,
    "cluster.v1.ClusterService/WatchPlacement" => server_streaming watch_placement,
    "queue.v1.QueueService/CreateQueue" => unary create_queue,
    "queue.v1.QueueService/UpdateQueue" => unary update_queue,
    "queue.v1.QueueService/DeleteQueue" => unary delete_queue,
    "queue.v1.QueueService/GetQueue" => unary get_queue,
    "queue.v1.QueueService/ListQueues" => unary list_queues,
    "queue.v1.QueueService/PublishStream" => streaming publish_stream,
    "queue.v1.QueueService/Consume" => streaming consume,
    "queue.v1.QueueService/Peek" => unary peek,
    "queue.v1.QueueService/Purge" => unary purge,
    "queue.v1.QueueService/Redrive" => unary redrive,
    "cache.v1.CacheService/CreateNamespace" => unary create_namespace,
    "cache.v1.CacheService/UpdateNamespace" => unary update_namespace,
    "cache.v1.CacheService/DeleteNamespace" => unary delete_namespace,
    "cache.v1.CacheService/GetNamespace" => unary get_namespace,
    "cache.v1.CacheService/ListNamespaces" => unary list_namespaces,
    "cache.v1.CacheService/ExecuteStream" => streaming execute_stream,
    "cache.v1.CacheService/Scan" => unary scan,
    "cache.v1.CacheService/Inspect" => unary inspect,
    "cache.v1.CacheService/GetActivity" => unary get_activity,
}

impl Node {
    fn unary<Q: Message + Default + 'static, A: Message + 'static>(
        self,
        call: Call,
        method: fn(&Self, Q) -> Answered<A>,
    ) -> Served {
        let serve = service_fn(move |request: Request<Q>| ready(self.answer(request, method)));
        let mut grpc = Grpc::new(ProstCodec::<A, Q>::default());
        Box::pin(async move { Ok(grpc.unary(serve, call).await) })
    }

    fn server_streaming<Q, A, S>(self, call: Call, method: fn(&Self, Q) -> Answered<S>) -> Served
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        S: Stream<Item = Answered<A>> + Send + 'static,
    {
        let serve = service_fn(move |request: Request<Q>| ready(self.answer(request, method)));
        let mut grpc = Grpc::new(ProstCodec::<A, Q>::default());
        Box::pin(async move { Ok(grpc.server_streaming(serve, call).await) })
    }

    fn streaming<Q, A, S, F>(self, call: Call, method: fn(Self, Streaming<Q>) -> F) -> Served
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        S: Stream<Item = Answered<A>> + Send + 'static,
        F: Future<Output = Answered<S>> + Send + 'static,
    {
        if let Err(down) = self.check_up() {
            return ready(Ok(down.into_http())).boxed();
        }
        let serve = service_fn(move |request: Request<Streaming<Q>>| {
            method(self.clone(), request.into_inner())
                .map_ok(Response::new)
                .boxed()
        });
        let mut grpc = Grpc::new(ProstCodec::<A, Q>::default());
        Box::pin(async move { Ok(grpc.streaming(serve, call).await) })
    }

    fn answer<Q, A>(
        &self,
        request: Request<Q>,
        method: fn(&Self, Q) -> Answered<A>,
    ) -> Answered<Response<A>> {
        self.check_up()?;
        method(self, request.into_inner()).map(Response::new)
    }
}
