//! Making sure that a queue exists, for programs that may only use it.
//!
//! Invariant: a declaration never changes a queue, and one that creates a queue is audited like administration.

use lockstep_proto::queue::v1 as pb;

use super::{
    convert, definitions,
    service::{QueueServer, described},
};
use crate::{
    auth::Call,
    error::{fault::Fault, reason::Reason},
    service::declared::Change,
};

impl QueueServer {
    pub(super) async fn declare_queue(
        &self,
        call: &Call,
        request: pb::DeclareQueueRequest,
    ) -> Result<pb::DeclareQueueResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        let router = self.entry.router()?;
        let record = if let Some(record) = definitions::of_name(&router, &name).await? {
            record
        } else {
            let change = Change::of_declaration(call, &request.name, self.declare_needs_admin)?;
            let logged = || serde_json::json!({"name": request.name});
            let audit = call.access().audit(logged);
            let created = self.define(call, &request.name, String::new(), request.settings, change);
            let created = Box::pin(created).await;
            audit.finish(&created);
            match created {
                // Somebody was faster, with other settings.
                Err(fault)
                    if matches!(fault.reason, Reason::QueueExists | Reason::QueueManaged) =>
                {
                    definitions::look_up(&router, &name).await?
                }
                created => {
                    let queue = Some(created?);
                    return Ok(pb::DeclareQueueResponse { queue });
                }
            }
        };
        let queue = Some(described(&router, &record).await?);
        Ok(pb::DeclareQueueResponse { queue })
    }
}
