//! gRPC calls whose messages are whatever bytes one likes.

use bytes::{Buf, BufMut};
use tonic::{
    Request, Response, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    transport::Endpoint,
};

/// Those with fields that can be malformed.
pub(crate) const CLIENT_METHODS: [&str; 81] = [
    "/lockstep.queue.v1.ScheduleService/PutSchedule",
    "/lockstep.queue.v1.ScheduleService/ListSchedules",
    "/lockstep.diagnostics.v1.DiagnosticsService/ListSlowRequests",
    "/lockstep.diagnostics.v1.DiagnosticsService/ListHottest",
    "/lockstep.diagnostics.v1.DiagnosticsService/ListLargest",
    "/lockstep.lock.v1.LockService/Sessions",
    "/lockstep.auth.v1.AuthService/PutUser",
    "/lockstep.auth.v1.AuthService/DeleteUser",
    "/lockstep.auth.v1.AuthService/PutRole",
    "/lockstep.auth.v1.AuthService/DeleteRole",
    "/lockstep.auth.v1.AuthService/AddToken",
    "/lockstep.auth.v1.AuthService/RevokeToken",
    "/lockstep.auth.v1.AuthService/PutQuota",
    "/lockstep.auth.v1.AuthService/DeleteQuota",
    "/lockstep.session.v1.SessionService/OpenSession",
    "/lockstep.session.v1.SessionService/KeepAlive",
    "/lockstep.session.v1.SessionService/CloseSession",
    "/lockstep.session.v1.SessionService/ListSessions",
    "/lockstep.lock.v1.LockService/GetSession",
    "/lockstep.lock.v1.LockService/Session",
    "/lockstep.lock.v1.LockService/Acquire",
    "/lockstep.lock.v1.LockService/Release",
    "/lockstep.lock.v1.LockService/Renew",
    "/lockstep.lock.v1.LockService/Upgrade",
    "/lockstep.lock.v1.LockService/Downgrade",
    "/lockstep.lock.v1.LockService/Validate",
    "/lockstep.lock.v1.LockService/GetLock",
    "/lockstep.lock.v1.LockService/ListLocks",
    "/lockstep.lock.v1.LockService/Proclaim",
    "/lockstep.lock.v1.LockService/Watch",
    "/lockstep.lock.v1.LockService/ListDeadlocks",
    "/lockstep.lock.v1.LockService/LimitHold",
    "/lockstep.lock.v1.LockService/BeginRun",
    "/lockstep.lock.v1.LockService/CompleteRun",
    "/lockstep.lock.v1.LockService/ResizeSemaphore",
    "/lockstep.lock.v1.LockService/ListLockRecords",
    "/lockstep.lock.v1.LockService/DeleteLockRecord",
    "/lockstep.cluster.v1.ClusterService/DrainNode",
    "/lockstep.cluster.v1.ClusterService/RemoveNode",
    "/lockstep.cluster.v1.ClusterService/ReplaceNode",
    "/lockstep.cluster.v1.ClusterService/ActivateNode",
    "/lockstep.cluster.v1.ClusterService/TransferLeaders",
    "/lockstep.cluster.v1.ClusterService/CompareReplicas",
    "/lockstep.cluster.v1.ClusterService/RaiseClusterVersion",
    "/lockstep.queue.v1.QueueService/CreateQueue",
    "/lockstep.queue.v1.QueueService/UpdateQueue",
    "/lockstep.queue.v1.QueueService/DeleteQueue",
    "/lockstep.queue.v1.QueueService/GetQueue",
    "/lockstep.queue.v1.QueueService/ListQueues",
    "/lockstep.queue.v1.QueueService/Publish",
    "/lockstep.queue.v1.QueueService/PublishStream",
    "/lockstep.queue.v1.QueueService/LocateQueue",
    "/lockstep.queue.v1.QueueService/CloseProducer",
    "/lockstep.queue.v1.QueueService/Consume",
    "/lockstep.queue.v1.QueueService/Receive",
    "/lockstep.queue.v1.QueueService/Settle",
    "/lockstep.queue.v1.QueueService/Peek",
    "/lockstep.queue.v1.QueueService/PeekQueue",
    "/lockstep.queue.v1.QueueService/ListConsumers",
    "/lockstep.queue.v1.QueueService/Purge",
    "/lockstep.queue.v1.QueueService/Redrive",
    "/lockstep.queue.v1.QueueService/RedriveDeadLetter",
    "/lockstep.queue.v1.QueueService/DeleteDeadLetter",
    "/lockstep.queue.v1.QueueService/PurgeDeadLetters",
    "/lockstep.queue.v1.QueueService/CancelDelayed",
    "/lockstep.cache.v1.CacheService/CreateNamespace",
    "/lockstep.cache.v1.CacheService/UpdateNamespace",
    "/lockstep.cache.v1.CacheService/DeleteNamespace",
    "/lockstep.cache.v1.CacheService/GetNamespace",
    "/lockstep.cache.v1.CacheService/ListNamespaces",
    "/lockstep.cache.v1.CacheService/Get",
    "/lockstep.cache.v1.CacheService/Put",
    "/lockstep.cache.v1.CacheService/Delete",
    "/lockstep.cache.v1.CacheService/Increment",
    "/lockstep.cache.v1.CacheService/Touch",
    "/lockstep.cache.v1.CacheService/Execute",
    "/lockstep.cache.v1.CacheService/ExecuteStream",
    "/lockstep.cache.v1.CacheService/Scan",
    "/lockstep.cache.v1.CacheService/Watch",
    "/lockstep.cache.v1.CacheService/Inspect",
    "/lockstep.cache.v1.CacheService/GetActivity",
];

/// What nodes say to each other.
pub(crate) const PEER_METHODS: [&str; 21] = [
    "/lockstep.raft.v2.PeerService/Diagnose",
    "/lockstep.raft.v2.PeerService/ExchangeAcknowledged",
    "/lockstep.raft.v2.PeerService/CompareShard",
    "/lockstep.raft.v2.PeerService/GetDigest",
    "/lockstep.raft.v2.PeerService/ReportVerdict",
    "/lockstep.raft.v2.PeerService/Replicate",
    "/lockstep.raft.v2.PeerService/Heartbeat",
    "/lockstep.raft.v2.PeerService/Vote",
    "/lockstep.raft.v2.PeerService/TransferLeader",
    "/lockstep.raft.v2.PeerService/InstallSnapshot",
    "/lockstep.raft.v2.PeerService/Execute",
    "/lockstep.raft.v2.PeerService/Probe",
    "/lockstep.raft.v2.PeerService/Found",
    "/lockstep.raft.v2.PeerService/ReplicaStatus",
    "/lockstep.raft.v2.PeerService/Join",
    "/lockstep.raft.v2.PeerService/Follow",
    "/lockstep.raft.v2.PeerService/ChangeReplicas",
    "/lockstep.raft.v2.PeerService/HandOver",
    "/lockstep.raft.v2.PeerService/ReadShard",
    "/lockstep.raft.v2.PeerService/WatchShard",
    "/lockstep.raft.v2.PeerService/GetTenantMemory",
];

/// Bytes that are no protobuf message.
pub(crate) fn malformed() -> [(&'static str, Vec<u8>); 3] {
    [
        ("a field that ends in the middle", vec![0x0a, 0x20, b'x']),
        ("a wire type that does not exist", vec![0x0f, 0x00]),
        (
            "a number without end",
            vec![
                0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01,
            ],
        ),
    ]
}

/// Sends one message and takes the first answer. The outer error is that of reaching the node.
pub(crate) async fn call(
    endpoint: &str,
    method: &'static str,
    message: Vec<u8>,
) -> anyhow::Result<Result<Vec<u8>, Status>> {
    let channel = Endpoint::from_shared(format!("http://{endpoint}"))?
        .connect()
        .await?;
    let mut grpc = Grpc::new(channel);
    grpc.ready().await?;
    let path = PathAndQuery::from_static(method);
    let answer = grpc.unary(Request::new(message), path, Bytes).await;
    Ok(answer.map(Response::into_inner))
}

/// Passes bytes through as they are.
#[derive(Clone, Copy)]
struct Bytes;

impl Codec for Bytes {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Bytes {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Bytes {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining()).to_vec()))
    }
}
