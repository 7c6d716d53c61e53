//! `quota`.
//!
//! Invariant: a use that is not measured yet is a dash or null, never zero.

use lockstep_client::{Client, Quota};
use serde_json::json;

use crate::{
    args::{Format, QuotaAction},
    exit::Failure,
    output::Output,
    table::{Cell, Table},
};

/// Does what was asked for with quotas.
pub(crate) async fn act(
    client: &Client,
    action: QuotaAction,
    output: &Output,
) -> Result<(), Failure> {
    let accounts = client.accounts();
    match action {
        QuotaAction::Set { tenant, memory } => {
            accounts.put_quota(&tenant, memory).await?;
            output.changed(&json!({"tenant": tenant, "memory_bytes": memory}))
        }
        QuotaAction::Ls => list(&accounts.quotas().await?, output),
        QuotaAction::Rm { tenant } => {
            // A mistyped name must not look like a deletion.
            let quotas = accounts.quotas().await?;
            if !quotas.iter().any(|quota| quota.tenant == tenant) {
                let words = format!("tenant {tenant} has no quota: see `quota ls`");
                return Err(Failure::Other(words));
            }
            accounts.delete_quota(&tenant).await?;
            output.changed(&json!({"tenant": tenant, "removed": true}))
        }
    }
}

fn list(quotas: &[Quota], output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Json => {
            let rows = quotas.iter().map(|quota| {
                json!({
                    "tenant": quota.tenant,
                    "memory_bytes": quota.memory_bytes,
                    "used_memory_bytes": quota.used_memory_bytes,
                    "manager": quota.manager,
                })
            });
            output.json(&json!({"quotas": rows.collect::<Vec<_>>()}))
        }
        Format::Table => {
            let mut table = Table::new(["TENANT", "USED", "QUOTA", "MANAGED BY"]);
            for quota in quotas {
                let used = match quota.used_memory_bytes {
                    None => "-".into(),
                    Some(used) if used >= quota.memory_bytes => Cell::bad(mebibytes(used)),
                    Some(used) => mebibytes(used).into(),
                };
                table.row([
                    quota.tenant.as_str().into(),
                    used,
                    mebibytes(quota.memory_bytes).into(),
                    quota.manager.as_deref().unwrap_or_default().into(),
                ]);
            }
            output.write(&table.render(output.has_colour()))
        }
    }
}

fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}
