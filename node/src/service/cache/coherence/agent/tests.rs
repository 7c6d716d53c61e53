use std::collections::HashSet;

use futures::FutureExt as _;
use lockstep_model::{
    Millis, NodeId, ShardId,
    cache::{
        content::{Answers, Content},
        id::{CacheKey, CacheValue, GrantNumber, MAX_KEY_BYTES, NamespaceId, Term, Version},
        lease::Timing,
        message::{LineToAgent, LineToHome, Mode},
        operation::{CallReply, Condition, Operation, Ttl},
    },
};

use super::*;
use crate::service::cache::coherence::outbox::{Outgoing, outbox};

const SHARD: ShardId = ShardId(1);
const TIMING: Timing = Timing {
    // Longer than any test, even an unoptimized one: none here is about a lease that runs out.
    agent_lease: Millis(600_000),
    leader_lease: Millis(1_000),
    patience: Millis(500),
};
/// Of each value.
const BYTES: usize = 1_000;

/// An agent with a lease from a home that grants all that is asked for.
fn agent(capacity: usize) -> (Arc<Agent>, Outgoing<LineToHome>) {
    let agent = Arc::new(Agent::new(NodeId(1), [SHARD].into_iter(), TIMING, capacity));
    let (out, outgoing) = outbox();
    let lease = agent.lease(SHARD).unwrap();
    let renewal = lease.renew(now(), TIMING, 1, &out);
    assert!(lease.renewed(now(), renewal, TIMING));
    (agent, outgoing)
}

fn key(nth: u64) -> CacheKey {
    CacheKey::new(NamespaceId(1), &nth.to_be_bytes()).unwrap()
}

fn asked(nth: u64, operation: Operation) -> Asked {
    Asked {
        key: key(nth),
        shard: SHARD,
        policy: Policy::Durable,
        limit: None,
        identity: None,
        sent: now(),
        operation,
    }
}

/// What a home would answer to all that was said.
async fn answer(agent: &Arc<Agent>, outgoing: &mut Outgoing<LineToHome>) -> usize {
    let letters = outgoing.next().await.unwrap();
    let mut yielded = 0;
    for letter in letters {
        let message = match letter.message {
            LineToHome::Ask { request, .. } => LineToAgent::Grant {
                request,
                grant: GrantNumber(1),
                mode: Mode::Shared,
                content: Some(Content {
                    value: Some(CacheValue::new(&[7; BYTES]).unwrap()),
                    version: Version::NONE,
                    answers: Answers::default(),
                }),
            },
            LineToHome::Write { grant, write } => LineToAgent::Written {
                grant,
                version: write.version,
            },
            LineToHome::Yield { .. } => {
                yielded += 1;
                continue;
            }
            LineToHome::Confirm { .. } => continue,
        };
        agent.receive(Letter {
            shard: letter.shard,
            term: letter.term,
            lease: letter.lease,
            ttl: None,
            key: letter.key,
            message,
        });
    }
    yielded
}

/// Lines take no more than they may, and homes hear of each that goes.
#[tokio::test]
async fn lines_that_nobody_reads_make_room() {
    const CAPACITY: usize = 200 * BYTES;
    let (agent, mut outgoing) = agent(CAPACITY);
    let mut yielded = 0;
    for nth in 0..2_000 {
        let pending = agent.begin(asked(nth, Operation::Get)).unwrap();
        yielded += answer(&agent, &mut outgoing).await;
        assert!(matches!(
            pending.wait().await,
            Ok(CallReply::Value { value: Some(_), .. })
        ));
    }
    let holding = agent.holding();
    // Each segment gives up its own lines, so some are over until it has its next.
    assert!(holding.bytes as usize <= CAPACITY * 3 / 2, "{holding:?}");
    assert!(holding.shared > 50, "{holding:?}");
    yielded += answer(&agent, &mut outgoing).await;
    assert_eq!(holding.shared + yielded as u64, 2_000);
    let found = (0..2_000).filter_map(|nth| agent.hit(NamespaceId(1), key(nth).name()));
    assert_eq!(
        found.count() as u64,
        holding.shared,
        "the index lost a line"
    );
    assert!(
        holding.bytes / holding.shared <= BYTES as u64 + 160,
        "idle lines are not packed: {holding:?}"
    );
}

/// With room for no line at all, each stays until its callers are answered.
#[tokio::test]
async fn an_eviction_storm_answers_every_call() {
    let (agent, mut outgoing) = agent(1);
    for round in 0..50 {
        let keys = (0..200).map(|nth| (round * 150 + nth) % 1_000);
        let calls = keys.map(|nth| agent.begin(asked(nth, Operation::Get)).unwrap());
        let calls: Vec<_> = calls.collect();
        answer(&agent, &mut outgoing).await;
        for call in calls {
            let reply = call.wait().await;
            assert!(matches!(reply, Ok(CallReply::Value { .. })), "{reply:?}");
        }
    }
    let holding = agent.holding();
    assert!(holding.shared <= 2 * SEGMENTS as u64, "{holding:?}");
}

/// A read that finds its line says nothing to the home; when the lease is over, it is no hit.
#[tokio::test]
async fn a_line_is_read_without_its_home_while_the_lease_lasts() {
    let (agent, mut outgoing) = agent(1 << 20);
    let pending = agent.begin(asked(1, Operation::Get)).unwrap();
    answer(&agent, &mut outgoing).await;
    pending.wait().await.unwrap();
    let name = 1_u64.to_be_bytes();
    assert!(agent.hit(NamespaceId(1), &name).is_some());
    assert!(agent.hit(NamespaceId(2), &name).is_none());
    agent
        .lease(SHARD)
        .unwrap()
        .hear(Term(9), None, HashSet::new());
    assert!(agent.hit(NamespaceId(1), &name).is_none(), "another home");
}

/// What is too much to wait is refused, and leaves nothing behind.
#[tokio::test]
async fn calls_that_wait_are_bounded_in_bytes() {
    let (agent, _outgoing) = agent(1 << 20);
    let put = |nth| {
        let value = CacheValue::new(&vec![7; 16 << 20]).unwrap();
        let operation = Operation::Put {
            value,
            ttl: Ttl::Unchanged,
            condition: Condition::Always,
        };
        agent.begin(asked(nth, operation))
    };
    let waiting: Vec<_> = (0..8).map(|nth| put(nth).unwrap()).collect();
    assert_eq!(put(9).err(), Some(CallError::Busy));
    let reserve = MAX_WAITING_BYTES / 8 / (CALL_BYTES + 8) + 1;
    let read = |nth| agent.enqueue(asked(10 + nth as u64, Operation::Get)).ok();
    let small: Vec<_> = (0..reserve + 9).map_while(read).collect();
    assert_eq!(small.len(), reserve, "small calls have a bounded reserve");
    drop((waiting, small));
    assert!(put(9).is_ok());
}

/// A write that is acknowledged, and not sent yet. Its caller has not looked.
async fn acknowledged(agent: &Arc<Agent>, outgoing: &mut Outgoing<LineToHome>) -> Pending {
    let put = Operation::Put {
        value: CacheValue::new(b"new").unwrap(),
        ttl: Ttl::Unchanged,
        condition: Condition::Always,
    };
    let pending = agent.begin(Asked {
        policy: Policy::Local(Millis(60_000)),
        ..asked(1, put)
    });
    grant(agent, outgoing).await;
    pending.unwrap()
}

/// Grants the line that is asked for.
async fn grant(agent: &Arc<Agent>, outgoing: &mut Outgoing<LineToHome>) {
    let mut letters = outgoing.next().await.unwrap();
    letters.retain(|letter| matches!(letter.message, LineToHome::Ask { .. }));
    let letter = letters.remove(0);
    let LineToHome::Ask { request, .. } = letter.message else {
        panic!("{letter:?}");
    };
    agent.receive(Letter {
        shard: letter.shard,
        term: letter.term,
        lease: letter.lease,
        ttl: None,
        key: letter.key,
        message: LineToAgent::Grant {
            request,
            grant: GrantNumber(1),
            mode: Mode::Exclusive,
            content: Some(Content::default()),
        },
    });
}

/// What was acknowledged is written again after the lease was lost, also if that happens just before its caller looks.
#[tokio::test]
async fn who_has_an_answer_gives_nothing_up() {
    let (agent, mut outgoing) = agent(1 << 20);
    let pending = acknowledged(&agent, &mut outgoing).await;
    let lease = agent.lease(SHARD).unwrap();
    lease.hear(Term(9), None, HashSet::new());
    agent.leased(SHARD);
    let reply = pending.wait().await;
    assert!(matches!(reply, Ok(CallReply::Written { .. })), "{reply:?}");
    let (out, mut outgoing) = outbox();
    let renewal = lease.renew(now(), TIMING, 2, &out);
    assert!(lease.renewed(now(), renewal, TIMING));
    agent.leased(SHARD);
    let letters = outgoing.next().now_or_never().flatten();
    assert!(letters.is_some(), "the line is not asked for");
}

fn large_put() -> Operation {
    Operation::Put {
        value: CacheValue::new(&vec![7; 16 << 20]).unwrap(),
        ttl: Ttl::Unchanged,
        condition: Condition::Always,
    }
}

/// Each is alone in its segment, which has nothing else to give up.
#[tokio::test]
async fn large_values_make_room_in_other_segments() {
    const CAPACITY: usize = 32 << 20;
    let (agent, mut outgoing) = agent(CAPACITY);
    for nth in 0..20 {
        let pending = agent.begin(asked(nth, large_put())).unwrap();
        grant(&agent, &mut outgoing).await;
        answer(&agent, &mut outgoing).await;
        pending.wait().await.unwrap();
        let holding = agent.holding();
        assert!(holding.bytes as usize <= CAPACITY * 2, "{holding:?}");
    }
}

/// A home that commits nothing must not let one key fill the memory; and what was acknowledged is still waited for.
#[tokio::test]
async fn overwritten_values_count_until_they_are_committed() {
    let (agent, mut outgoing) = agent(1 << 20);
    acknowledged(&agent, &mut outgoing)
        .await
        .wait()
        .await
        .unwrap();
    let put = Asked {
        policy: Policy::Local(Millis(60_000)),
        ..asked(1, large_put())
    };
    let refused = (0..20).find_map(|_| agent.begin(put.clone()).err());
    assert_eq!(refused, Some(CallError::Busy));
    assert!(
        outgoing.next().now_or_never().is_some(),
        "nothing is sent early"
    );
    assert_eq!(agent.write_back(None).now_or_never(), None);
}

/// A call that comes while the node stops changes its line's policy.
#[tokio::test]
async fn a_stop_waits_for_what_was_acknowledged_under_an_earlier_policy() {
    let (agent, mut outgoing) = agent(1 << 20);
    acknowledged(&agent, &mut outgoing)
        .await
        .wait()
        .await
        .unwrap();
    let _durable = agent.begin(asked(1, Operation::Get)).unwrap();
    assert_eq!(agent.write_back(None).now_or_never(), None);
}

/// Each scan waits until what was acknowledged before is committed, also if another one has asked for that already.
#[tokio::test]
async fn all_who_scan_wait_for_what_was_acknowledged() {
    let (agent, mut outgoing) = agent(1 << 20);
    let pending = acknowledged(&agent, &mut outgoing).await;
    pending.wait().await.unwrap();
    let holding = agent.holding();
    assert_eq!((holding.modified, holding.dirty_bytes), (1, holding.bytes));
    for scan in ["the first", "the second"] {
        let written = agent.write_back(Some(NamespaceId(1))).now_or_never();
        assert_eq!(written, None, "{scan} does not wait");
    }
}

/// A node that stops commits all of it, and a scan sees all.
#[tokio::test]
async fn more_is_committed_than_may_wait_at_once() {
    // Room for all lines. None can be evicted, so with less each write would only search all segments in vain.
    let (agent, mut outgoing) = agent(1 << 30);
    let put = Operation::Put {
        value: CacheValue::new(b"new").unwrap(),
        ttl: Ttl::Unchanged,
        condition: Condition::Always,
    };
    let lines = MAX_WAITING_BYTES / (CALL_BYTES + MAX_KEY_BYTES) + 2;
    for nth in 0..lines {
        let mut name = nth.to_be_bytes().to_vec();
        name.resize(MAX_KEY_BYTES, 0);
        let pending = agent.begin(Asked {
            key: CacheKey::new(NamespaceId(1), &name).unwrap(),
            policy: Policy::Local(TIMING.agent_lease),
            ..asked(0, put.clone())
        });
        grant(&agent, &mut outgoing).await;
        pending.unwrap().wait().await.unwrap();
    }
    let written = agent.write_back(Some(NamespaceId(1))).now_or_never();
    assert_eq!(written, None, "it does not wait");
}

/// Homes are asked whether a namespace is gone for as long as somebody waits there, whatever its name stands for.
#[tokio::test]
async fn a_namespace_is_asked_about_until_it_is_deleted() {
    let (agent, mut outgoing) = agent(1 << 20);
    let pending = agent.begin(asked(1, Operation::Get)).unwrap();
    assert_eq!(agent.namespaces(), BTreeSet::from([NamespaceId(1)]));
    answer(&agent, &mut outgoing).await;
    pending.wait().await.unwrap();
    assert_eq!(agent.namespaces(), BTreeSet::from([NamespaceId(1)]));
    agent.forget(NamespaceId(1));
    assert_eq!(agent.namespaces(), BTreeSet::new());
}

/// A scrape looks at some lines only, and still counts all.
#[tokio::test]
async fn the_states_of_many_lines_add_up_to_their_number() {
    const LINES: u64 = 40_000;
    let (agent, mut outgoing) = agent(1 << 30);
    for nth in 0..LINES {
        let pending = agent.begin(asked(nth, Operation::Get)).unwrap();
        answer(&agent, &mut outgoing).await;
        pending.wait().await.unwrap();
    }
    let holding = agent.holding();
    assert_eq!((holding.shared, holding.invalid), (LINES, 0));
    let sampled = agent.segments.iter().map(|it| it.read().sample().count());
    assert!(sampled.sum::<usize>() < LINES as usize / 2);
}

/// Under `BackLocal` a read sees what is not committed, so no later read may see what was before.
#[tokio::test]
async fn a_read_passes_a_write_only_if_nobody_may_have_seen_that() {
    let (agent, mut outgoing) = agent(1 << 20);
    let put = Operation::Put {
        value: CacheValue::of_number(2),
        ttl: Ttl::Usual,
        condition: Condition::Always,
    };
    let _write = agent.begin(asked(1, put)).unwrap();
    let ask = outgoing.next().await.unwrap().remove(0);
    let LineToHome::Ask { request, .. } = ask.message else {
        panic!("the line is asked for");
    };
    let old = Some(CacheValue::of_number(1));
    agent.receive(Letter {
        shard: ask.shard,
        term: ask.term,
        lease: ask.lease,
        ttl: None,
        key: ask.key,
        message: LineToAgent::Grant {
            request,
            grant: GrantNumber(1),
            mode: Mode::Exclusive,
            content: Some(Content {
                value: old.clone(),
                ..Content::default()
            }),
        },
    });
    let passing = || agent.hit_applied(&key(1), ask.term, Content::default().version);
    let local = |operation| {
        let policy = Policy::Local(Millis(100));
        agent
            .begin(Asked {
                policy,
                ..asked(1, operation)
            })
            .unwrap()
            .wait()
    };
    assert!(local(Operation::Get).now_or_never().is_none());
    assert_eq!(passing(), Some(old));
    let condition = Condition::Always;
    local(Operation::Delete { condition }).await.unwrap();
    assert_eq!(passing(), None);
}

/// The stop has already committed what was acknowledged, so it would miss this write.
#[tokio::test]
async fn a_local_write_that_gets_its_line_after_the_stop_waits_for_its_commit() {
    for stops in [false, true] {
        let (agent, mut outgoing) = agent(1 << 20);
        let delete = Operation::Delete {
            condition: Condition::Always,
        };
        let local = Asked {
            policy: Policy::Local(Millis(600_000)),
            ..asked(1, delete)
        };
        let write = agent.begin(local).unwrap();
        if stops {
            agent.stop().await.unwrap();
        }
        let ask = outgoing.next().await.unwrap().remove(0);
        let LineToHome::Ask { request, .. } = ask.message else {
            panic!("the line is asked for");
        };
        agent.receive(Letter {
            shard: ask.shard,
            term: ask.term,
            lease: ask.lease,
            ttl: None,
            key: ask.key,
            message: LineToAgent::Grant {
                request,
                grant: GrantNumber(1),
                mode: Mode::Exclusive,
                content: Some(Content {
                    value: Some(CacheValue::of_number(1)),
                    ..Content::default()
                }),
            },
        });
        assert_eq!(write.wait().now_or_never().is_some(), !stops);
        let claims = Vec::from_iter((!stops).then(|| key(1)));
        assert_eq!(agent.claims(SHARD, 1 << 10), claims);
        assert_eq!(agent.claims(SHARD, 1), []);
    }
}

/// A node that is full lets unread values take a sixteenth of its 100 MiB.
#[tokio::test]
async fn values_that_nobody_has_read_are_bounded_and_count_once() {
    let (agent, _outgoing) = agent(1 << 20);
    agent.unread.fit(&crate::process::memory::Memory::using(85));
    let reply = CallReply::Value {
        value: CacheValue::new(&vec![7; 1 << 20]).ok(),
        version: Version::NONE,
    };
    let read = |counted: &mut Option<Arc<UnreadValue>>| agent.unread.answer(reply.clone(), counted);
    let mut shared = None;
    let of_one_line: Vec<_> = (0..100).filter_map(|_| read(&mut shared)).collect();
    let of_others: Vec<_> = (0..100).filter_map(|_| read(&mut None)).collect();
    assert_eq!((of_one_line.len(), of_others.len()), (100, 6));
    drop(of_others);
    assert!(read(&mut None).is_some());
}
