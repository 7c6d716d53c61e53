//! Reports to the homes on one node, and their answers: credit for limited namespaces, and the keys that were used.
//!
//! Invariant: one report of a shard is under way at a time, so none overtakes the credit that another has won.

use std::{convert::Infallible, time::Duration};

use lockstep_model::{
    NodeId, ShardId,
    cache::{
        id::{AgentId, CacheKey, NamespaceId},
        lease::RENEWAL,
        quota::{Credit, Report},
    },
};
use lockstep_proto::raft::v2 as pb;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::service::{cache::coherence::lease::Lease, context::NodeContext};

/// Between two reports while no write waits: a home hears of a read so much later.
const INTERVAL: Duration = Duration::from_millis(20);
/// Before credit is asked for again: about as long as the commit that makes room.
const RETRY: Duration = Duration::from_millis(2);

/// Reports to the homes on a node, for as long as it is polled. `send` gives their answer; none if there is none.
pub(super) async fn keep_reporting<F>(
    context: &NodeContext,
    node: NodeId,
    send: impl Fn(Vec<pb::CacheReport>) -> F,
) -> Infallible
where
    F: Future<Output = Option<Vec<pb::CacheCredit>>>,
{
    let agent = &context.cache.agent;
    let mut next = Instant::now();
    loop {
        let due = agent.reports_due.notified();
        let is_there = |lease: &&Lease| context.directory().leader(lease.shard) == Some(node);
        let leases = agent.leases().filter(|lease| lease.is_wanted());
        let leases: Vec<_> = leases.filter(is_there).collect();
        if Instant::now() < next && !leases.iter().any(|lease| lease.reports.is_urgent()) {
            let _ = timeout_at(next, due).await;
            continue;
        }
        let (mut reports, mut asked) = (Vec::new(), Vec::new());
        for lease in leases {
            let (used, credit) = (agent.take_used(lease), lease.reports.credit());
            if !used.is_empty() || !credit.is_empty() {
                reports.push(to_wire(lease.shard, &used, &credit));
                asked.extend(credit.into_iter().map(|report| (lease, report)));
            }
        }
        if reports.is_empty() {
            // A shard may come to this node with something to report.
            let _ = timeout(Duration::from_millis(RENEWAL.0), due).await;
            continue;
        }
        next = Instant::now() + INTERVAL;
        let Some(answers) = send(reports).await else {
            sleep(INTERVAL).await;
            continue;
        };
        let (mut waits, mut goes_on) = (false, false);
        for ((lease, (namespace, report)), answer) in asked.into_iter().zip(answers) {
            let credit = Credit {
                granted: answer.granted,
                free: answer.free,
                is_contended: answer.is_contended,
            };
            waits |= report.needed > 0;
            goes_on |= credit.granted > 0;
            agent.credit(lease, namespace, credit);
        }
        if waits && !goes_on {
            sleep(RETRY).await;
        }
    }
}

fn to_wire(shard: ShardId, used: &[CacheKey], credit: &[(NamespaceId, Report)]) -> pb::CacheReport {
    let used = used.iter().map(|key| pb::CacheUsedKey {
        namespace_id: key.namespace().0,
        key: key.name().to_vec().into(),
    });
    let quotas = credit.iter().map(|(namespace, report)| pb::CacheQuota {
        namespace_id: namespace.0,
        held: report.held,
        needed: report.needed,
        wanted: report.wanted,
        freed: report.freed,
    });
    pb::CacheReport {
        shard: shard.0,
        used: used.collect(),
        quotas: quotas.collect(),
    }
}

/// Has the homes on this node answer an agent's reports: one answer for each quota, in order.
pub(super) fn serve(
    context: &NodeContext,
    agent: AgentId,
    reports: &[pb::CacheReport],
) -> Vec<pb::CacheCredit> {
    let mut answers = Vec::new();
    for report in reports {
        let home = context.cache.homes.get(ShardId(report.shard));
        // First, so that what was just read is no victim of these writes.
        if let Some(home) = &home {
            let used = report.used.iter();
            let keys = used.map(|used| CacheKey::long(NamespaceId(used.namespace_id), &used.key));
            home.used(keys.flatten());
        }
        for quota in &report.quotas {
            let report = Report {
                held: quota.held,
                needed: quota.needed,
                wanted: quota.wanted,
                freed: quota.freed,
            };
            let namespace = NamespaceId(quota.namespace_id);
            let credit = home
                .as_ref()
                .map(|home| home.grant_credit(agent, namespace, report));
            let credit = credit.unwrap_or_default();
            answers.push(pb::CacheCredit {
                granted: credit.granted,
                free: credit.free,
                is_contended: credit.is_contended,
            });
        }
    }
    answers
}
