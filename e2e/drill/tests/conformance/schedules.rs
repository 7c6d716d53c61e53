//! The operations of the suite on the case's schedule.
//!
//! Invariant: as of `operations`.

use anyhow::{Context, Result, bail};
use lockstep_client::{ScheduleSpec, ScheduleTarget};
use serde_json::{Value, json};

use crate::{case::Case, step::Step};

pub(crate) async fn carry_out(case: &Case, step: &Step) -> Result<Value> {
    let (schedules, name) = (case.client.schedules(), &case.scope);
    match step.operation.as_str() {
        "put_schedule" => {
            let cron = step.cron.as_deref().context("no cron expression")?;
            let zone = step.time_zone.as_deref().unwrap_or_default();
            let queue = ScheduleTarget::Queue(name.clone());
            let spec = ScheduleSpec::new(cron, queue, step.value.clone());
            schedules.put(name, spec.with_time_zone(zone)).await?;
        }
        "get_schedule" => {
            let found = schedules.get(name).await?;
            return Ok(json!({
                "cron": found.spec.cron,
                "time_zone": found.spec.time_zone,
                "paused": found.is_paused,
            }));
        }
        "pause_schedule" => schedules.pause(name).await?,
        "resume_schedule" => schedules.resume(name).await?,
        "delete_schedule" => schedules.delete(name).await?,
        other => bail!("a schedule cannot {other}"),
    }
    Ok(Value::Null)
}
