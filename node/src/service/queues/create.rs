//! Creating a queue that may exist already.
//!
//! Invariant: a creation changes only a queue that an application has declared, and loses none of its messages.

use lockstep_proto::queue::v1 as pb;

use super::{convert, definitions, deletion, service::QueueServer};
use crate::{
    auth::Call,
    error::{fault::Fault, reason::Reason},
    service::declared::{self, Change},
};

impl QueueServer {
    pub(super) async fn create(
        &self,
        call: &Call,
        request: pb::CreateQueueRequest,
    ) -> Result<pb::Queue, Fault> {
        let pb::CreateQueueRequest {
            name,
            manager,
            settings,
        } = request;
        let define =
            |change| Box::pin(self.define(call, &name, manager.clone(), settings.clone(), change));
        let refusal = match define(Change::Create).await {
            Err(fault) if fault.reason == Reason::QueueExists => fault,
            created => return created,
        };
        let (router, name) = (self.entry.router()?, convert::name("name", &name)?);
        let present = definitions::look_up(&router, &name).await?;
        if !declared::read(&router)
            .await?
            .queues
            .contains(&present.queue)
        {
            return Err(refusal);
        }
        let partitions = settings.as_ref().map_or(0, |it| it.partitions);
        if [0, present.definition.partitions].contains(&partitions) {
            return define(Change::Update(present.revision)).await;
        }
        // The number of partitions is fixed, so it takes a new queue.
        match Box::pin(deletion::delete(&router, &name, String::new(), true)).await {
            Ok(()) => self.queues.forget(&name),
            Err(fault) if fault.code == tonic::Code::FailedPrecondition => return Err(refusal),
            Err(fault) => return Err(fault),
        }
        define(Change::Create).await
    }
}
