//! Making sure that a namespace exists, for programs that may only use it.
//!
//! Invariant: a declaration never changes a namespace, and one that creates a namespace is audited like administration.

use lockstep_proto::cache::v1 as pb;

use super::{
    convert, definitions,
    service::{CacheServer, is_redis_database, namespace_name},
};
use crate::{
    auth::{Call, Verb},
    error::{fault::Fault, reason::Reason},
    service::declared::Change,
};

impl CacheServer {
    pub(super) async fn declare_namespace(
        &self,
        call: &Call,
        request: pb::DeclareNamespaceRequest,
    ) -> Result<pb::DeclareNamespaceResponse, Fault> {
        let name = namespace_name("name", &request.name)?;
        let context = self.entry.context()?;
        let declared = match definitions::look_up(&context, &name).await {
            Err(fault) if fault.reason == Reason::NamespaceNotFound => {
                Box::pin(self.create_declared(call, request)).await
            }
            found => found.map(|record| convert::namespace(&record)),
        };
        let namespace = Some(match declared {
            // Somebody was faster, with other settings.
            Err(fault)
                if matches!(
                    fault.reason,
                    Reason::NamespaceExists | Reason::NamespaceManaged
                ) =>
            {
                convert::namespace(&definitions::look_up(&context, &name).await?)
            }
            declared => declared?,
        });
        Ok(pb::DeclareNamespaceResponse { namespace })
    }

    async fn create_declared(
        &self,
        call: &Call,
        request: pb::DeclareNamespaceRequest,
    ) -> Result<pb::Namespace, Fault> {
        let pb::DeclareNamespaceRequest { name, settings } = request;
        if settings.as_ref().is_some_and(|it| it.redis.is_some()) {
            // It makes the nodes connect to an address of the caller's choice.
            call.access().may(Verb::Admin, [name.as_str()])?;
        }
        let mut change = Change::of_declaration(call, &name, self.declare_needs_admin)?;
        if is_redis_database(&name) {
            // A Redis client creates its database without knowing it, whatever its rights.
            change = Change::Declare;
        }
        let audit = call.access().audit(|| serde_json::json!({"name": name}));
        let created = self.define(&name, String::new(), settings, change).await;
        audit.finish(&created);
        created
    }
}
