//! Creating a namespace that may exist already.
//!
//! Invariant: a creation changes only a namespace that an application has declared. For any other it is a repetition, or
//! is refused.

use lockstep_model::cache::store::Definition;
use lockstep_proto::cache::v1 as pb;

use super::{
    definitions,
    service::{CacheServer, is_redis_database, namespace_name},
};
use crate::{
    error::{fault::Fault, reason::Reason},
    service::declared::{self, Change},
};

impl CacheServer {
    pub(super) async fn create(
        &self,
        request: pb::CreateNamespaceRequest,
    ) -> Result<pb::Namespace, Fault> {
        let pb::CreateNamespaceRequest {
            name,
            manager,
            settings,
        } = request;
        let define =
            |settings, change| Box::pin(self.define(&name, manager.clone(), settings, change));
        let refusal = match define(settings.clone(), Change::Create).await {
            Err(fault) if fault.reason == Reason::NamespaceExists => fault,
            created => return created,
        };
        let context = self.entry.context()?;
        let present = definitions::look_up(&context, &namespace_name("name", &name)?).await?;
        let declared = declared::read(&context).await?;
        let again = if declared.namespaces.contains(&present.namespace) {
            define(settings, Change::Update(present.revision))
        } else if is_redis_database(&name) {
            let settings = repeated(settings.unwrap_or_default(), &present.definition);
            define(Some(settings), Change::Create)
        } else {
            return Err(refusal);
        };
        // It fails for a setting that is fixed once a namespace exists.
        match again.await {
            Err(fault) if fault.code == tonic::Code::InvalidArgument => Err(refusal),
            defined => defined,
        }
    }
}

/// Fills in the omitted settings of a Redis database whose default may be another than when it was created.
fn repeated(mut settings: pb::NamespaceSettings, present: &Definition) -> pb::NamespaceSettings {
    if settings.max_value_bytes == 0 {
        settings.max_value_bytes = present.max_value_bytes;
    }
    settings.one_shard |= present.requires_one_shard();
    settings
}
