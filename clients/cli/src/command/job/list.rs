//! `job ls`.
//!
//! Invariant: the records of semaphores, which come in the same pages, do not count against the limit.

use lockstep_client::Client;
use serde_json::json;

use super::{exact_span, unix_ms};
use crate::{
    args::Format,
    command::{PAGE_ROWS, collect, lock::last_period},
    exit::Failure,
    output::Output,
    table::Table,
};

pub(super) async fn list(
    client: &Client,
    prefix: &str,
    limit: u32,
    output: &Output,
) -> Result<(), Failure> {
    let page = |_, token: String| async move {
        let mut page = client.list_lock_records(prefix, PAGE_ROWS, &token).await?;
        page.items.retain(|record| record.size.is_none());
        Ok(page)
    };
    let (mut jobs, has_more) = collect(limit, page).await?;
    let truncated = has_more || jobs.len() > limit as usize;
    jobs.truncate(limit as usize);
    match output.format() {
        Format::Json => {
            let rows = jobs.iter().map(|job| {
                json!({
                    "name": job.name,
                    "every_ms": job.every.map(|every| every.as_millis()),
                    "cron": job.cron,
                    "time_zone": job.time_zone,
                    "due_ms": job.due.map(unix_ms),
                    "begun_ms": job.begun.map(unix_ms),
                    "completed_ms": job.completed.map(unix_ms),
                })
            });
            output.json(&json!({"jobs": rows.collect::<Vec<_>>(), "truncated": truncated}))?;
        }
        Format::Table => {
            let mut table = Table::new(["NAME", "EVERY", "LAST COMPLETED PERIOD"]);
            for job in &jobs {
                let every = job.every.map(|every| exact_span(every.as_millis()));
                let calendar = job.cron.as_ref().zip(job.time_zone.as_ref());
                let every = calendar
                    .map(|(cron, zone)| format!("{cron} ({zone})"))
                    .or(every);
                table.row([
                    job.name.as_str().into(),
                    every.as_deref().unwrap_or("-").into(),
                    last_period(job).into(),
                ]);
            }
            output.write(&table.render(output.has_colour()))?;
        }
    }
    if truncated {
        output.hint(format_args!(
            "only the first {limit} are shown: name a prefix, or raise --limit"
        ));
    }
    Ok(())
}
