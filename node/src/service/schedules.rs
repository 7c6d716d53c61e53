//! Schedules in the meta shard: reading and changing them. `runner` finds those that are due, and `publish` stores their
//! messages.
//!
//! Invariant: a time is recorded as published only once all its queues have it. It may be sent any number of times
//! before that, and by several nodes: partitions recognize it.

mod convert;
pub mod entry;
mod publish;
pub mod runner;
pub mod service;

use lockstep_model::{
    Answer, MetaAnswer, MetaCommand, MetaQuery, Query, ShardId,
    meta::schedules::{ScheduleChange, ScheduleRecord, ScheduleRefusal},
    name::Name,
    page::Page,
};

use super::queues::propagate::answered;
use crate::{
    cluster::router::{RouteError, Router},
    error::fault::Fault,
};

/// The schedule as it is now.
async fn look_up(router: &Router, name: &Name) -> Result<ScheduleRecord, Fault> {
    let mut page = ask(router, MetaQuery::Schedule { name: name.clone() }).await?;
    let missing = || ScheduleRefusal::NoSuchSchedule { name: name.clone() }.into();
    page.rows.pop().ok_or_else(missing)
}

async fn ask(router: &Router, query: MetaQuery) -> Result<Page<ScheduleRecord>, Fault> {
    let answer = router.query(ShardId::META, Query::Meta(query)).await?;
    let Answer::Meta(MetaAnswer::Schedules(page)) = answer else {
        let what = "it gave another answer to a question about schedules".to_owned();
        return Err(RouteError::Incompatible { what }.into());
    };
    Ok(page)
}

async fn change(router: &Router, change: ScheduleChange) -> Result<(), Fault> {
    let command = MetaCommand::Schedules(Box::new(change));
    answered(router.command(ShardId::META, command.into()).await?).map(drop)
}
