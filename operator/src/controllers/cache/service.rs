//! Namespaces as their cluster knows them: calls of `lockstep.cache.v1`.
//!
//! Invariant: what is read of a namespace and written back is the same: [`settings`] and [`definition`] are each other's
//! inverse, but for the password of a Redis.

use std::time::Duration;

use lockstep_proto::cache::v1::{
    self as pb, CreateNamespaceRequest, DeleteNamespaceRequest, GetNamespaceRequest,
    GetNamespaceResponse, NamespaceSettings, UpdateNamespaceRequest, WritePolicy,
    cache_service_client::CacheServiceClient,
};
use tonic::Status;

use super::{
    definition::{Definition, Policy},
    redis::Redis,
};
use crate::{
    controllers::external::{
        ExternalClient, Member, if_found,
        plan::{Manager, Resource},
    },
    crd::v1alpha1::{Eviction, SyncCache},
};

impl ExternalClient for SyncCache {
    type Definition = Definition;

    async fn look(
        member: &Member,
        name: &str,
        this: &str,
    ) -> Result<Option<Resource<Definition>>, Status> {
        let mut client = CacheServiceClient::new(member.channel());
        let name = name.to_owned();
        let asked = member.request(GetNamespaceRequest { name });
        let answer = if_found(client.get_namespace(asked).await)?;
        Ok(answer.and_then(|answer| resource(answer, this)))
    }

    async fn define_at(
        member: &Member,
        name: &str,
        this: &str,
        definition: &Definition,
        revision: Option<u64>,
    ) -> Result<(), Status> {
        let mut client = CacheServiceClient::new(member.channel());
        let (name, manager) = (name.to_owned(), this.to_owned());
        let settings = Some(settings(definition));
        match revision {
            None => {
                let create = CreateNamespaceRequest {
                    name,
                    settings,
                    manager,
                };
                let done = client.create_namespace(member.request(create)).await;
                done.map(drop)
            }
            Some(expected_revision) => {
                let update = UpdateNamespaceRequest {
                    name,
                    settings,
                    expected_revision,
                    manager,
                };
                let done = client.update_namespace(member.request(update)).await;
                done.map(drop)
            }
        }
    }

    /// Nodes know no condition: what is written since somebody looked goes, too.
    async fn delete_at(
        member: &Member,
        name: &str,
        this: &str,
        _if_empty: bool,
    ) -> Result<(), Status> {
        let mut client = CacheServiceClient::new(member.channel());
        let delete = DeleteNamespaceRequest {
            name: name.to_owned(),
            manager: this.to_owned(),
        };
        if_found(client.delete_namespace(member.request(delete)).await).map(drop)
    }
}

fn resource(answer: GetNamespaceResponse, this: &str) -> Option<Resource<Definition>> {
    let namespace = answer.namespace?;
    Some(Resource {
        revision: namespace.revision,
        definition: definition(namespace.settings.unwrap_or_default()),
        manager: Manager::of(namespace.manager, this),
        contents: answer.keys,
    })
}

pub(crate) fn settings(definition: &Definition) -> NamespaceSettings {
    let (write_policy, write_back_delay_ms) = match definition.policy {
        Policy::Back => (WritePolicy::Back, 0),
        Policy::BackLocal { delay_ms } => (WritePolicy::BackLocal, delay_ms),
        Policy::Through => (WritePolicy::Through, 0),
    };
    let ttl = definition.ttl.unwrap_or_default();
    let eviction = match definition.eviction {
        Eviction::None => pb::Eviction::None,
        Eviction::Lru => pb::Eviction::Lru,
    };
    NamespaceSettings {
        eviction: eviction.into(),
        write_policy: write_policy.into(),
        write_back_delay_ms,
        // A definition is within its bounds.
        default_ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
        max_value_bytes: u32::try_from(definition.max_value_bytes).unwrap_or(u32::MAX),
        max_bytes: definition.max_bytes.unwrap_or(0),
        redis: definition.redis.clone().map(|Redis { url, login }| {
            let [password, authorities, client_certificate, client_key] = login.unwrap_or_default();
            pb::Redis {
                url,
                password,
                authorities,
                client_certificate,
                client_key,
            }
        }),
        no_near_cache: !definition.allows_near_cache,
        require_encryption: definition.requires_encryption,
        one_shard: definition.has_one_shard,
        spread: definition.is_spread,
        deletion_protection: Some(definition.is_protected),
    }
}

pub(crate) fn definition(settings: NamespaceSettings) -> Definition {
    Definition {
        policy: match settings.write_policy() {
            WritePolicy::Unspecified | WritePolicy::Back => Policy::Back,
            WritePolicy::BackLocal => Policy::BackLocal {
                delay_ms: settings.write_back_delay_ms,
            },
            WritePolicy::Through => Policy::Through,
        },
        ttl: Some(Duration::from_millis(settings.default_ttl_ms)).filter(|ttl| !ttl.is_zero()),
        max_value_bytes: settings.max_value_bytes.into(),
        max_bytes: Some(settings.max_bytes).filter(|most| *most > 0),
        eviction: match settings.eviction() {
            pb::Eviction::Unspecified | pb::Eviction::None => Eviction::None,
            pb::Eviction::Lru => Eviction::Lru,
        },
        allows_near_cache: !settings.no_near_cache,
        requires_encryption: settings.require_encryption,
        has_one_shard: settings.one_shard,
        is_spread: settings.spread,
        is_protected: settings.deletion_protection.unwrap_or(false),
        redis: settings.redis.map(|redis| Redis {
            url: redis.url,
            login: None,
        }),
    }
}
