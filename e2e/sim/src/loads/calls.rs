//! Calls that several loads make. Those to one node are not retried, so their callers know what was sent.

use std::time::Duration;

use anyhow::ensure;
use lockstep_client::{Client, Message};
use lockstep_drill::load::{Arena, Door};
use lockstep_proto::{
    cache::v1::{self as cache, cache_service_client::CacheServiceClient},
    lock::v1::{self as lock, lock_service_client::LockServiceClient},
    queue::v1::{
        self as queue, publish_result::Result as Published,
        queue_service_client::QueueServiceClient,
    },
    session::v1::{self as session, session_service_client::SessionServiceClient},
};
use redis::{AsyncConnectionConfig, aio::MultiplexedConnection};
use tonic::{Status, transport::Channel};

use crate::{
    admin::{Admin, connect},
    cluster::REDIS_PORT,
    os::HostId,
};

/// A session that uses one node, and renews itself only when told to.
pub struct Session {
    pub locks: LockServiceClient<Channel>,
    sessions: SessionServiceClient<Channel>,
    pub id: u64,
    pub secret: Vec<u8>,
    serial: u64,
}

impl Session {
    pub async fn open(node: &Channel, ttl: Duration) -> Result<Self, Status> {
        let mut sessions = SessionServiceClient::new(node.clone());
        let request = session::OpenSessionRequest {
            ttl_ms: ttl.as_millis() as u64,
            ..Default::default()
        };
        let opened = sessions.open_session(request).await?.into_inner();
        Ok(Self {
            locks: LockServiceClient::new(node.clone()),
            sessions,
            id: opened.session_id,
            secret: opened.session_secret,
            serial: 0,
        })
    }

    pub async fn keep_alive(&mut self) -> Result<(), Status> {
        let request = session::KeepAliveRequest {
            session_id: self.id,
            session_secret: self.secret.clone(),
        };
        self.sessions.keep_alive(request).await.map(drop)
    }

    pub async fn close(mut self) -> Result<(), Status> {
        let request = session::CloseSessionRequest {
            session_id: self.id,
            at_once: true,
            session_secret: self.secret,
        };
        self.sessions.close_session(request).await.map(drop)
    }

    /// Returns the token. Each acquisition is an owner of its own.
    pub async fn acquire(&mut self, spec: lock::LockSpec, wait: Duration) -> Result<u64, Status> {
        let wait = match wait.as_millis() as u64 {
            0 => lock::wait::Wait::NoWait(lock::NoWait {}),
            millis => lock::wait::Wait::TimeoutMs(millis),
        };
        self.serial += 1;
        let request = lock::AcquireRequest {
            session_id: self.id,
            session_secret: self.secret.clone(),
            serial: self.serial,
            operation: Some(lock::AcquireOperation {
                locks: vec![spec],
                wait: Some(lock::Wait { wait: Some(wait) }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let granted = self.locks.acquire(request).await?.into_inner();
        Ok(granted.grants[0].token)
    }

    pub async fn release(&mut self, name: &str, token: u64) -> Result<(), Status> {
        self.serial += 1;
        let request = lock::ReleaseRequest {
            session_id: self.id,
            session_secret: self.secret.clone(),
            serial: self.serial,
            operation: Some(lock::ReleaseOperation {
                name: name.to_owned(),
                token,
            }),
            ..Default::default()
        };
        self.locks.release(request).await.map(drop)
    }

    /// A linearizable read.
    pub async fn is_held(&mut self, name: &str, token: u64) -> Result<bool, Status> {
        let name = name.to_owned();
        let request = lock::ValidateRequest { name, token };
        Ok(self.locks.validate(request).await?.into_inner().valid)
    }
}

pub fn lock_spec(name: &str, mode: lock::LockMode) -> lock::LockSpec {
    lock::LockSpec {
        name: name.to_owned(),
        mode: mode.into(),
        ..Default::default()
    }
}

/// Chooses names of locks for each lock shard: so many, and a quiet one.
pub async fn spread_locks(per_shard: usize) -> anyhow::Result<Arena> {
    let shards = Admin::at(HostId(1)).status().await?.lock_shards;
    Arena::spread_behind(Door::new(connect(HostId(1))), shards, per_shard).await
}

/// Creates a queue and a durable namespace of one name. It may be repeated.
pub async fn declare(name: &str, partitions: u32) -> Result<(), Status> {
    let request = queue::CreateQueueRequest {
        name: name.to_owned(),
        settings: Some(queue::QueueSettings {
            partitions,
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut queues = QueueServiceClient::new(connect(HostId(1)));
    queues.create_queue(request).await?;
    let request = cache::CreateNamespaceRequest {
        name: name.to_owned(),
        settings: Some(cache::NamespaceSettings {
            write_policy: cache::WritePolicy::Back.into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut namespaces = CacheServiceClient::new(connect(HostId(1)));
    namespaces.create_namespace(request).await.map(drop)
}

/// Publishes a message whose body is its ordering key.
pub async fn publish(node: &Channel, name: &str, key: &str) -> anyhow::Result<()> {
    let message = queue::Message {
        data: key.to_owned().into(),
        key: key.to_owned(),
        ..Default::default()
    };
    let request = queue::PublishRequest {
        queue: name.to_owned(),
        messages: vec![message],
        ..Default::default()
    };
    let mut queues = QueueServiceClient::new(node.clone());
    let results = queues.publish(request).await?.into_inner().results;
    let result = &results[0].result;
    ensure!(matches!(result, Some(Published::Stored(_))), "{result:?}");
    Ok(())
}

pub async fn put(node: &Channel, namespace: &str, key: &str) -> anyhow::Result<()> {
    let request = cache::PutRequest {
        namespace: namespace.to_owned(),
        key: key.to_owned().into(),
        value: "value".into(),
        ..Default::default()
    };
    let mut cache = CacheServiceClient::new(node.clone());
    cache.put(request).await?;
    Ok(())
}

/// A connection whose commands have no timeout. Dropping it closes its socket.
pub async fn connect_redis(host: HostId) -> anyhow::Result<MultiplexedConnection> {
    let client = redis::Client::open((host.ip().to_string(), REDIS_PORT))?;
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    Ok(client
        .get_multiplexed_async_connection_with_config(&config)
        .await?)
}

/// All messages of a queue, partition by partition.
pub async fn peek_all(
    client: &Client,
    name: &str,
    partitions: u32,
) -> anyhow::Result<Vec<Message>> {
    let (queues, mut all) = (client.queues(), Vec::new());
    for partition in 0..partitions {
        let mut after = 0;
        loop {
            let page = queues.peek(name, partition, after, 1_000).await?;
            let Some(last) = page.last() else { break };
            after = last.sequence;
            all.extend(page.into_iter().map(|peeked| peeked.message));
        }
    }
    Ok(all)
}
