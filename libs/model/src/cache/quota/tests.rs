//! What an agent's writes make the home of an evicting namespace expect.

use super::{Counted, Fit, Ledger, Quota, Stepped};
use crate::{
    cache::{
        id::{AgentId, BootTime, CacheKey, CacheValue, NamespaceId},
        operation::Store,
        store::{Eviction, limit::Limit},
    },
    types::id::NodeId,
};

const AGENT: AgentId = AgentId {
    node: NodeId(1),
    incarnation: 1,
};
/// Has room for one more value, and credit for two.
const LIMIT: Limit = Limit {
    max_bytes: 8_000,
    eviction: Eviction::Lru,
    bytes: 6_500,
    keys: 7,
};
const UNCOMMITTED: Stepped = Stepped {
    has_sent: false,
    is_dirty: true,
    has_unsent: true,
    is_away: false,
};

fn key(name: u8) -> CacheKey {
    CacheKey::new(NamespaceId(1), &[name]).unwrap()
}

/// With its key, 1,000 bytes.
fn value() -> CacheValue {
    CacheValue::new(&[0; 999]).unwrap()
}

fn write(quota: &mut Quota, name: u8, before: Option<&CacheValue>, store: &Store) -> Fit {
    let mut allowance = quota.allow(&key(name), Counted::Stored);
    let fit = allowance.charge(before, store);
    quota.settle(&key(name), &allowance, UNCOMMITTED);
    fit
}

/// A step in which a line writes nothing.
fn step(quota: &mut Quota, name: u8, line: Stepped) {
    let allowance = quota.allow(&key(name), Counted::Stored);
    quota.settle(&key(name), &allowance, line);
}

/// Sends a report and takes its answer. Returns the credit that was granted.
fn report(quota: &mut Quota, ledger: &mut Ledger, at: u64) -> u64 {
    let now = BootTime(at);
    let credit = ledger.grant(now, AGENT, quota.report(now), LIMIT);
    quota.receive(now, credit);
    credit.granted
}

#[test]
fn a_write_that_has_credit_asks_for_no_more_while_it_waits_for_its_line() {
    let (quota, ledger) = (&mut Quota::default(), &mut Ledger::default());
    let put = Store::Put(value());
    assert_eq!(write(quota, 1, None, &put), Fit::NotYet);
    assert!(quota.lacks_credit());
    assert_eq!(report(quota, ledger, 0), 1_500);
    let away = Stepped {
        is_away: true,
        ..Stepped::default()
    };
    step(quota, 1, away);
    assert_eq!(report(quota, ledger, 20), 0);
    assert_eq!(ledger.growth(), 0);
    assert!(!quota.lacks_credit());
    // The credit has lapsed.
    assert_eq!(report(quota, ledger, 200), 1_500);
    assert_eq!(write(quota, 1, None, &put), Fit::Yes);
    // Only a write without credit needs room.
    assert_eq!(write(quota, 2, None, &put), Fit::NotYet);
    assert_eq!(write(quota, 3, None, &put), Fit::NotYet);
    assert_eq!(report(quota, ledger, 220), 1_000);
    step(quota, 2, away);
    assert_eq!(report(quota, ledger, 222), 0);
    assert_eq!(ledger.growth(), 1_000);
    assert!(quota.lacks_credit());
}

#[test]
fn the_home_expects_no_write_that_has_gone_on() {
    let (quota, ledger) = (&mut Quota::default(), &mut Ledger::default());
    let put = Store::Put(value());
    assert_eq!(write(quota, 1, None, &put), Fit::NotYet);
    let credit = ledger.grant(BootTime(0), AGENT, quota.report(BootTime(0)), LIMIT);
    // Two more writes come before the answer, which leaves half of a write's credit over.
    for name in [2, 3] {
        assert_eq!(write(quota, name, None, &put), Fit::NotYet);
    }
    assert_eq!(quota.receive(BootTime(1), credit), [key(1)]);
    assert_eq!(write(quota, 1, None, &put), Fit::Yes);
    // The first write is committed, and another client has deleted as much.
    step(quota, 1, Stepped::default());
    report(quota, ledger, 2);
    let fits = [2, 3].map(|name| write(quota, name, None, &put));
    assert_eq!((fits, ledger.growth()), ([Fit::Yes; 2], 0));
}

#[test]
fn a_deletion_makes_room_until_it_is_committed() {
    let (quota, ledger) = (&mut Quota::default(), &mut Ledger::default());
    assert_eq!(write(quota, 1, Some(&value()), &Store::Remove), Fit::Yes);
    report(quota, ledger, 0);
    assert_eq!(ledger.growth(), -1_000);
    step(quota, 1, Stepped::default());
    // From here on the committed bytes show it, so the home has to hear once more.
    assert!(!quota.is_idle());
    report(quota, ledger, 20);
    assert!(ledger.is_empty() && quota.is_idle());
}
