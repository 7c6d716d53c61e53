//! `lockstep.cache.v1.CacheService`.
//!
//! Invariant: a request is checked as a whole before any part of it takes effect.

use std::time::{Duration, Instant};

use futures::future::join_all;
use lockstep_model::{
    Answer, CacheAnswer, CacheQuery, MetaAnswer, MetaCommand, MetaQuery, MetaReply, Query, Reply,
    ShardId,
    cache::{
        id::{NamespaceId, NamespaceName},
        lease::{RENEWAL, Timing},
    },
    meta::{MAX_MANAGER_BYTES, NamespaceRecord, UntoldNamespace},
};
use lockstep_proto::cache::v1::{
    self as pb, operation::Operation as Wire, operation_result::Result as Outcome,
};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::{
    borrow::{Borrower, MESSAGES_AHEAD},
    convert, definitions,
    execute::{execute, execute_one, may_execute},
    inspect::{activity, inspect},
    placement::Placement,
    redis,
    scan::scan,
    stream::Executing,
    transact::transact,
    watch::{Feeds, Messages, watch},
};
use crate::{
    auth::Call,
    cluster::router::{RouteError, unexpected},
    error::{fault::Fault, reason::Reason},
    process::{config::Config, repoll::Repoll},
    service::{
        cache::coherence::{latency, now},
        context::{EntryPoint, NodeContext},
        declared::Change,
        propagate::Told as _,
        readable,
    },
};

/// Redis's clients expect large values, however their database was created.
pub(super) fn is_redis_database(namespace: &str) -> bool {
    let name = namespace
        .split_once('.')
        .map_or(namespace, |(_tenant, name)| name);
    let number = name.strip_prefix("redis-");
    number.is_some_and(|number| number.parse::<u8>().is_ok())
}

/// Serves clients' caches.
#[derive(Clone)]
pub struct CacheServer {
    pub(super) entry: EntryPoint,
    /// For namespaces that name none.
    write_policy: pb::WritePolicy,
    /// The setting of that name.
    pub(super) declare_needs_admin: bool,
    feeds: Feeds,
    stop: CancellationToken,
}

impl CacheServer {
    /// A server at this way in; `stop` is cancelled when the node stops.
    #[must_use]
    pub fn new(entry: EntryPoint, config: &Config, stop: CancellationToken) -> Self {
        Self {
            entry,
            write_policy: config.cache_write_policy,
            declare_needs_admin: config.declare_needs_admin,
            feeds: Feeds::new(stop.clone()),
            stop,
        }
    }

    /// Makes or changes a namespace, and tells the shards of it.
    pub(super) async fn define(
        &self,
        name: &str,
        manager: String,
        settings: Option<pb::NamespaceSettings>,
        change: Change,
    ) -> Result<pb::Namespace, Fault> {
        let (name, expected) = (namespace_name("name", name)?, change.expected());
        if manager.len() > MAX_MANAGER_BYTES {
            let words = format!("must have at most {MAX_MANAGER_BYTES} bytes");
            return Err(Fault::invalid("manager", words));
        }
        let context = self.entry.context()?;
        let settings = settings.unwrap_or_default();
        let (redis, eviction) = (settings.redis.clone(), settings.eviction);
        let has_value_limit = settings.max_value_bytes > 0;
        let protection = settings.deletion_protection;
        let placement = Placement::of(Some(&settings))?;
        let mut definition = convert::definition(Some(settings), self.write_policy)?;
        if !has_value_limit && is_redis_database(name.as_str()) {
            definition.max_value_bytes = lockstep_model::cache::id::MAX_VALUE_BYTES as u32;
        }
        let found = match definitions::look_up(&context, &name).await {
            Err(fault) if fault.reason == Reason::NamespaceNotFound && expected.is_none() => None,
            found => Some(found?),
        };
        let record = found.clone().filter(|_| expected.is_some());
        let found = found.map(|record| record.definition);
        let present = found.clone().filter(|_| expected.is_some());
        definition.redis = redis::settings(&name, redis, present.as_ref())?;
        definition.eviction = convert::eviction(eviction, &definition, present.as_ref())?;
        // A client that does not know the setting must not turn it off.
        let was_protected = found.as_ref().is_some_and(|it| it.deletion_protection);
        definition.deletion_protection = protection.unwrap_or(was_protected);
        let nodes = context.directory().nodes().len();
        match &present {
            Some(present) => placement.update(&mut definition, present)?,
            None => placement.create(&mut definition, found.as_ref(), nodes)?,
        }
        if definition.require_encryption {
            self.entry.demand_encryption().await?;
        }
        if let Some(record) = record {
            definitions::announce_policy(&context, record, &definition).await?;
        }
        let command = MetaCommand::DefineNamespace {
            name: name.clone(),
            manager: manager.clone(),
            definition: definition.clone(),
            expected,
        };
        let reply = context.command(ShardId::META, change.command(command));
        let (namespace, revision) = changed(reply.await?)?;
        let record = NamespaceRecord {
            namespace,
            name,
            revision,
            manager,
            definition,
        };
        tell(&context, namespace, Some(record.clone())).await;
        let wire = convert::namespace(&record);
        let known = context.cache.namespaces.remember(record);
        if present.is_some_and(|it| it.max_bytes > known.record.definition.max_bytes) {
            // By then other nodes have heard that they need credit, and what they had under the old limit has lapsed.
            sleep(Duration::from_millis(2 * RENEWAL.0)).await;
        }
        Ok(wire)
    }

    async fn one(
        &self,
        call: &Call,
        namespace: &str,
        operation: pb::Operation,
    ) -> Result<Outcome, Fault> {
        execute_one(&self.entry.context()?, call.access(), namespace, operation).await
    }
}

const fn operation(
    key: bytes::Bytes,
    identity: Option<pb::Identity>,
    fence: Option<pb::Fence>,
    operation: Wire,
) -> pb::Operation {
    pb::Operation {
        key,
        identity,
        fence,
        operation: Some(operation),
    }
}

/// Tells the shards of a namespace. If one does not answer, the meta shard's leader tells it again.
async fn tell(context: &NodeContext, namespace: NamespaceId, record: Option<NamespaceRecord>) {
    let change = UntoldNamespace { namespace, record };
    if let Err(fault) = change.tell(context).await {
        tracing::debug!(%namespace, fault.message, "not every shard knows of a namespace yet");
    }
}

pub(super) fn namespace_name(field: &str, text: &str) -> Result<NamespaceName, Fault> {
    NamespaceName::new(text).map_err(|bad| Fault::invalid(field, bad.to_string()))
}

/// The namespace and the revision in the meta shard's answer to a change.
fn changed(reply: Reply) -> Result<(NamespaceId, u64), Fault> {
    if let Reply::Refused(refusal) = reply {
        return Err(refusal.into());
    }
    let Reply::Meta(MetaReply::Namespace {
        namespace,
        revision,
    }) = reply
    else {
        return Err(unexpected(&reply).into());
    };
    Ok((namespace, revision))
}

/// An outcome of another kind than was asked for: no agent gives one.
fn mismatch() -> Fault {
    let what = "the answer is not one to this operation".to_owned();
    RouteError::Incompatible { what }.into()
}

/// The bodies of the operations in `entry.rs`.
impl CacheServer {
    pub(super) async fn create_namespace(
        &self,
        _: &Call,
        request: pb::CreateNamespaceRequest,
    ) -> Result<pb::CreateNamespaceResponse, Fault> {
        let namespace = Some(self.create(request).await?);
        Ok(pb::CreateNamespaceResponse { namespace })
    }

    pub(super) async fn update_namespace(
        &self,
        _: &Call,
        request: pb::UpdateNamespaceRequest,
    ) -> Result<pb::UpdateNamespaceResponse, Fault> {
        let change = Change::Update(request.expected_revision);
        let namespace = self.define(&request.name, request.manager, request.settings, change);
        let namespace = Some(namespace.await?);
        Ok(pb::UpdateNamespaceResponse { namespace })
    }

    pub(super) async fn delete_namespace(
        &self,
        _: &Call,
        request: pb::DeleteNamespaceRequest,
    ) -> Result<pb::DeleteNamespaceResponse, Fault> {
        let name = namespace_name("name", &request.name)?;
        let context = self.entry.context()?;
        let found = definitions::look_up(&context, &name).await;
        let namespace = found.map_err(Fault::of_deletion)?.namespace;
        let manager = request.manager;
        let command = MetaCommand::DeleteNamespace { namespace, manager };
        let reply = context.command(ShardId::META, command.into()).await;
        changed(reply?)?;
        context.cache.namespaces.forget(&name);
        tell(&context, namespace, None).await;
        // Whoever has a lease then has heard of it. So no node shows an old key in a new namespace of the same name.
        let lease = Timing::surely(context.cache.agent.timing.agent_lease);
        sleep(Duration::from_millis(lease.0)).await;
        context.broker.invalidate_all().await;
        Ok(pb::DeleteNamespaceResponse {})
    }

    pub(super) async fn get_namespace(
        &self,
        _: &Call,
        request: pb::GetNamespaceRequest,
    ) -> Result<pb::GetNamespaceResponse, Fault> {
        let name = namespace_name("name", &request.name)?;
        let context = self.entry.context()?;
        let record = definitions::look_up(&context, &name).await?;
        let namespace = record.namespace;
        let describe = Query::Cache(CacheQuery::Describe { namespace });
        let shards = context.directory().data_shards();
        let views = shards.map(|shard| context.query(shard, describe.clone()));
        let (mut keys, mut bytes) = (0, 0);
        let mut redis = match &record.definition.redis {
            Some(redis) => Some(redis::status(&context, namespace, redis).await),
            None => None,
        };
        for view in join_all(views).await {
            let view = view?;
            if let Answer::Cache(CacheAnswer::Namespace(Some(view))) = view {
                keys += view.usage.keys;
                bytes += view.usage.bytes;
                if let Some(redis) = &mut redis {
                    redis.unsaved_keys += view.unsaved.keys;
                    redis.unsaved_bytes += view.unsaved.bytes;
                }
            }
        }
        Ok(pb::GetNamespaceResponse {
            namespace: Some(convert::namespace(&record)),
            keys,
            bytes,
            redis,
        })
    }

    pub(super) async fn list_namespaces(
        &self,
        call: &Call,
        request: pb::ListNamespacesRequest,
    ) -> Result<pb::ListNamespacesResponse, Fault> {
        let limit = convert::page_size(request.page_size)?;
        let context = &self.entry.context()?;
        let fetch = |token: String, limit| async move {
            let after = (!token.is_empty())
                .then(|| namespace_name("page_token", &token))
                .transpose()?;
            let query = Query::Meta(MetaQuery::Namespaces { after, limit });
            let Answer::Meta(MetaAnswer::Namespaces(page)) =
                context.query(ShardId::META, query).await?
            else {
                return Ok(Default::default());
            };
            Ok::<_, Fault>(page)
        };
        let range = ("", request.page_token.as_str(), limit);
        let page = readable::page(
            call.access(),
            range,
            |row: &NamespaceRecord| row.name.as_str(),
            fetch,
        )
        .await?;
        let last = page.rows.last().filter(|_| page.more);
        let next = last.map(|record| record.name.as_str().to_owned());
        Ok(pb::ListNamespacesResponse {
            namespaces: page.rows.iter().map(convert::namespace).collect(),
            next_page_token: next.unwrap_or_default(),
        })
    }

    pub(super) async fn get(
        &self,
        call: &Call,
        request: pb::GetRequest,
    ) -> Result<pb::GetResponse, Fault> {
        let context = self.entry.context()?;
        let cache = &context.cache;
        let namespace = definitions::find(&context, &request.namespace).await?;
        let began = Instant::now();
        if let Some((value, version)) = cache.agent.hit(namespace.record.namespace, &request.key)
            && !convert::is_collection(value.as_ref())
        {
            if namespace.evicts() {
                cache
                    .agent
                    .note_use(namespace.record.namespace, &request.key);
            }
            latency::READS.observe(began.elapsed().as_secs_f64());
            return Ok(pb::GetResponse {
                value: value.map(convert::value),
                version: Some(convert::version(version)),
            });
        }
        let get = operation(request.key, None, None, Wire::Get(pb::Get {}));
        let Outcome::Get(answer) = self.one(call, &request.namespace, get).await? else {
            return Err(mismatch());
        };
        Ok(answer)
    }

    pub(super) async fn put(
        &self,
        call: &Call,
        request: pb::PutRequest,
    ) -> Result<pb::PutResponse, Fault> {
        let put = Wire::Put(pb::Put {
            value: request.value,
            lifetime: request.lifetime,
            condition: request.condition,
        });
        let put = operation(request.key, request.identity, request.fence, put);
        let outcome = self.one(call, &request.namespace, put);
        let Outcome::Put(answer) = outcome.await? else {
            return Err(mismatch());
        };
        Ok(answer)
    }

    pub(super) async fn delete(
        &self,
        call: &Call,
        request: pb::DeleteRequest,
    ) -> Result<pb::DeleteResponse, Fault> {
        let delete = Wire::Delete(pb::Delete {
            condition: request.condition,
            mark_loading: false,
        });
        let delete = operation(request.key, request.identity, request.fence, delete);
        let outcome = self.one(call, &request.namespace, delete);
        let Outcome::Delete(answer) = outcome.await? else {
            return Err(mismatch());
        };
        Ok(answer)
    }

    pub(super) async fn increment(
        &self,
        call: &Call,
        request: pb::IncrementRequest,
    ) -> Result<pb::IncrementResponse, Fault> {
        let increment = Wire::Increment(pb::Increment {
            by: request.by,
            lifetime: request.lifetime,
        });
        let increment = operation(request.key, request.identity, request.fence, increment);
        let outcome = self.one(call, &request.namespace, increment);
        let Outcome::Increment(answer) = outcome.await? else {
            return Err(mismatch());
        };
        Ok(answer)
    }

    pub(super) async fn touch(
        &self,
        call: &Call,
        request: pb::TouchRequest,
    ) -> Result<pb::TouchResponse, Fault> {
        let touch = Wire::Touch(pb::Touch {
            lifetime: request.lifetime,
        });
        let touch = operation(request.key, request.identity, None, touch);
        let outcome = self.one(call, &request.namespace, touch);
        let Outcome::Touch(answer) = outcome.await? else {
            return Err(mismatch());
        };
        Ok(answer)
    }

    pub(super) async fn execute(
        &self,
        call: &Call,
        request: pb::ExecuteRequest,
    ) -> Result<pb::ExecuteResponse, Fault> {
        let access = call.access();
        let context = self.entry.context()?;
        may_execute(access, &request)?;
        let executed = execute(&context, access, request, now()).await?;
        Ok(executed)
    }

    pub(super) async fn transact(
        &self,
        call: &Call,
        request: pb::TransactRequest,
    ) -> Result<pb::TransactResponse, Fault> {
        transact(&self.entry.context()?, call.access(), request).await
    }

    pub(super) async fn get_elements(
        &self,
        _: &Call,
        request: pb::GetElementsRequest,
    ) -> Result<pb::GetElementsResponse, Fault> {
        super::elements::get_elements(&self.entry.context()?, request).await
    }

    pub(super) async fn import_keys(
        &self,
        _: &Call,
        request: pb::ImportKeysRequest,
    ) -> Result<pb::ImportKeysResponse, Fault> {
        super::import::import_keys(&self.entry.context()?, request).await
    }

    pub(super) async fn execute_stream(
        &self,
        call: &Call,
        request: Streaming<pb::ExecuteStreamRequest>,
    ) -> Result<Repoll<Executing>, Fault> {
        let (context, access) = (self.entry.context()?, call.access().clone());
        let observer = self.entry.observer(&access);
        let answers = Executing::new(context, (access, observer), request, self.stop.clone());
        Ok(Repoll::new(answers))
    }

    pub(super) async fn borrow(
        &self,
        call: &Call,
        request: Streaming<pb::BorrowRequest>,
    ) -> Result<ReceiverStream<Result<pb::BorrowResponse, Status>>, Fault> {
        let (answers, outgoing) = mpsc::channel(MESSAGES_AHEAD);
        let borrower = Borrower {
            access: call.access().clone(),
            context: self.entry.context()?,
            answers,
        };
        tokio::spawn(borrower.serve(request, self.stop.clone()));
        Ok(ReceiverStream::new(outgoing))
    }

    pub(super) async fn scan(
        &self,
        _: &Call,
        request: pb::ScanRequest,
    ) -> Result<pb::ScanResponse, Fault> {
        let context = self.entry.context()?;
        scan(&context, request).await
    }

    pub(super) async fn watch(
        &self,
        call: &Call,
        request: pb::WatchRequest,
    ) -> Result<Messages, Fault> {
        let messages = watch(
            call.access().clone(),
            self.entry.context()?,
            &self.feeds,
            request,
            self.stop.clone(),
        );
        messages.await
    }

    pub(super) async fn inspect(
        &self,
        _: &Call,
        request: pb::InspectRequest,
    ) -> Result<pb::InspectResponse, Fault> {
        let context = self.entry.context()?;
        let namespace = definitions::current(&context, &request.namespace).await?;
        let key = convert::key("", namespace.record.namespace, &request.key)?;
        inspect(&context, key, namespace.record.definition.one_shard).await
    }

    pub(super) async fn get_activity(
        &self,
        _: &Call,
        request: pb::GetActivityRequest,
    ) -> Result<pb::GetActivityResponse, Fault> {
        Ok(activity(&*self.entry.context()?, request.counters_only))
    }
}
