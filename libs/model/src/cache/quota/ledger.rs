//! The home's account of the credit that agents hold in one namespace.
//!
//! Invariant: committed bytes and credit together stay within the limit, or a sixteenth above it where the namespace
//! evicts. A write may count as both for a moment, so it can make others wait, but only committed bytes refuse one.

use std::collections::BTreeMap;

use super::{Credit, Report};
use crate::{
    cache::{
        id::{AgentId, BootTime},
        store::{Eviction, limit::Limit},
    },
    types::id::Millis,
};

/// An agent that has not reported for so long has lost its lease too, and with it its uncommitted writes.
const SILENCE: Millis = Millis(2_500);
/// Most credit beyond what waiting writes need: a busy writer asks about once for each log entry that it fills.
const MAX_AHEAD: u64 = 1 << 20;

/// See the module.
#[derive(Debug, Default)]
pub struct Ledger {
    accounts: BTreeMap<AgentId, Account>,
}

#[derive(Debug)]
struct Account {
    /// Its latest report, with what was granted since.
    report: Report,
    heard: BootTime,
    /// Since when it has asked in vain.
    waits_since: Option<BootTime>,
}

impl Ledger {
    /// Takes an agent's report. `limit` was read after the report came.
    pub fn grant(&mut self, now: BootTime, agent: AgentId, report: Report, limit: Limit) -> Credit {
        self.expire(now);
        let before = self.accounts.remove(&agent);
        let since = before.and_then(|it| it.waits_since).unwrap_or(now);
        let (ceiling, free) = match limit.eviction {
            Eviction::None => (limit.max_bytes, limit.max_bytes.saturating_sub(limit.bytes)),
            // Writes go on while victims are recalled.
            Eviction::Lru => (limit.max_bytes + limit.max_bytes / 16, limit.max_bytes),
        };
        let mut available = ceiling.saturating_sub(limit.bytes.saturating_add(report.held));
        for (other, account) in &self.accounts {
            available = available.saturating_sub(account.report.held);
            let is_first = |theirs| (theirs, *other) < (since, agent);
            if account.waits_since.is_some_and(is_first) {
                available = available.saturating_sub(account.report.needed);
            }
        }
        let granted = match report.needed {
            needed if needed == 0 || needed > available.min(free) => 0,
            _ => available.min(report.wanted.saturating_add(MAX_AHEAD.min(available / 4))),
        };
        let waits = granted == 0 && report.needed > 0;
        let will_fit = report.needed <= free;
        let account = Account {
            report: Report {
                held: report.held.saturating_add(granted),
                wanted: report.wanted.saturating_sub(granted) * u64::from(will_fit),
                ..report
            },
            heard: now,
            waits_since: (waits && will_fit).then_some(since),
        };
        if account.report != Report::default() {
            self.accounts.insert(agent, account);
        }
        Credit {
            granted,
            free: Some(free),
            is_contended: waits || self.accounts.values().any(|it| it.waits_since.is_some()),
        }
    }

    /// Forgets agents that are gone.
    pub fn expire(&mut self, now: BootTime) {
        self.accounts
            .retain(|_, account| now.since(account.heard) < SILENCE);
    }

    /// Bytes of writes that wait for room, less what uncommitted writes will free.
    #[must_use]
    pub fn growth(&self) -> i64 {
        self.accounts.values().fold(0, |sum: i64, account| {
            sum.saturating_add_unsigned(account.report.wanted)
                .saturating_sub_unsigned(account.report.freed)
        })
    }

    /// True if no agent holds or wants anything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }
}
