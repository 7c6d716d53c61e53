//! Native writes that a runner carries out on a view, compared with the same writes on a line.

use std::collections::BTreeMap;

use lockstep_model::{
    LogIndex, Millis, ShardTime,
    cache::{
        CacheStore,
        content::{Answers, MAX_ANSWERS},
        id::{CacheKey, CacheValue, GrantNumber, NamespaceId, Term, Version},
        operation::{Call, CallReply, Condition, Operation, REPEATED_AFTER, Ttl},
        store::{CacheCommand, Definition, Place, commit::Commit},
        view::{Found, Keyspace, Need, Value, View},
    },
};
use proptest::{collection::vec, prelude::*};

use crate::{
    repeats::{Owner, call, put},
    seed::check,
};

const NAMESPACE: NamespaceId = NamespaceId(1);

struct Applied(CacheStore);

impl Keyspace for Applied {
    fn find(&self, key: &CacheKey) -> Found {
        self.0.found(key)
    }

    fn list(&self, _: &[u8], _: Option<&CacheKey>, _: usize) -> Vec<(CacheKey, Found)> {
        Vec::new()
    }

    fn answers(&self, key: &CacheKey, _: &Call) -> Option<Answers> {
        Some(self.0.answers(key).1)
    }
}

/// The runner of a shard with one key.
struct Runner {
    memory: CacheStore,
    key: CacheKey,
    value: Option<CacheValue>,
    entries: u64,
}

impl Runner {
    fn new() -> Self {
        let mut memory = CacheStore::new();
        let define = CacheCommand::Set {
            namespace: NAMESPACE,
            revision: 1,
            definition: Definition::default(),
        };
        memory.execute(Place::default(), define).unwrap();
        Self {
            memory,
            key: CacheKey::new(NAMESPACE, b"key").unwrap(),
            value: None,
            entries: 0,
        }
    }

    /// Commits calls as one program. Returns their replies, and what the program has needed.
    fn run(&mut self, calls: &[Call]) -> (Vec<CallReply>, Need) {
        self.entries += 1;
        let base = Version {
            term: Term(1),
            grant: GrantNumber(self.entries),
            sequence: 0,
        };
        let found = Found {
            value: self.value.clone().map(Value::Loaded),
            ..self.memory.found(&self.key)
        };
        let keys = [(self.key.clone(), found)];
        let definition = Definition::default();
        let mut view = View::new(NAMESPACE, &definition, keys, base, ShardTime(0), 0);
        view.set_keyspace(Box::new(Applied(self.memory.clone())));
        view.begin([&self.key]);
        let reply = |call| view.call(&self.key, call).unwrap().unwrap();
        let replies = calls.iter().map(reply).collect();
        let need = view.memory_need();
        self.value = view.get(self.key.name()).unwrap().value;
        let finished = view.finish(|_| 0);
        let commit = Commit {
            transaction: finished.transaction,
            collections: finished.collections,
            receipts: BTreeMap::new(),
        };
        let place = Place {
            index: LogIndex(self.entries),
            ..Place::default()
        };
        let command = commit.with_answers(finished.answers);
        self.memory.execute(place, command).unwrap();
        (replies, need)
    }
}

const fn add() -> Operation {
    let ttl = Ttl::Unchanged;
    Operation::Add { by: 1, ttl }
}

const fn delete() -> Operation {
    let condition = Condition::Always;
    Operation::Delete { condition }
}

fn operation() -> impl Strategy<Value = Operation> {
    let condition = || {
        let seven = Condition::Value(CacheValue::of_number(7));
        prop::sample::select(vec![
            Condition::Always,
            Condition::Absent,
            Condition::Present,
            seven,
        ])
    };
    prop_oneof![
        (prop::sample::select(vec!["7", "text"]), condition())
            .prop_map(|(value, condition)| put(value.as_bytes(), condition)),
        condition().prop_map(|condition| Operation::Delete { condition }),
        condition().prop_map(|condition| Operation::MarkLoading { condition }),
        Just(add()),
        Just(Operation::Touch { ttl: Ttl::Never }),
    ]
}

/// A reply whose version is replaced by the number of versions that came before it.
fn ranked(mut reply: CallReply, seen: &mut Vec<Version>) -> (CallReply, usize) {
    let (CallReply::Written { version }
    | CallReply::Number { version, .. }
    | CallReply::Unchanged { version }
    | CallReply::NotANumber { version }) = &mut reply
    else {
        return (reply, 0);
    };
    let version = std::mem::take(version);
    if !seen.contains(&version) {
        assert!(seen.last() < Some(&version), "{version} follows {seen:?}");
        seen.push(version);
    }
    (reply, seen.iter().position(|it| *it == version).unwrap())
}

#[test]
fn calls_and_their_repeats_come_to_what_they_would_on_a_line() {
    // More clients than a key has answers, and each always asks the same.
    let clients = 2 * MAX_ANSWERS;
    let programs = vec(vec((0..clients, any::<bool>()), 1..100), 1..8);
    check(
        200,
        &(vec(operation(), clients), programs),
        |(asked, programs)| {
            let (mut runner, mut owner) = (Runner::new(), Owner::new());
            let (mut on_view, mut on_line) = (Vec::new(), Vec::new());
            for program in programs {
                let of = |(client, is_repeat)| {
                    call(client as u64, is_repeat, Operation::clone(&asked[client]))
                };
                let calls: Vec<_> = program.into_iter().map(of).collect();
                for (reply, call) in runner.run(&calls).0.into_iter().zip(calls) {
                    let expected = ranked(owner.call(call), &mut on_line);
                    prop_assert_eq!(ranked(reply, &mut on_view), expected);
                }
            }
            Ok(())
        },
    );
}

#[test]
fn a_call_changes_nothing_once_its_client_may_have_moved_on() {
    let mut runner = Runner::new();
    let aged = |client, age| Call {
        age,
        ..call(client, false, add())
    };
    let given_up = aged(1, call(1, false, add()).patience);
    assert_eq!(runner.run(&[given_up]).0, [CallReply::NotDone]);
    let many: Vec<_> = (0..=MAX_ANSWERS as u64)
        .map(|it| aged(it, Millis(0)))
        .collect();
    runner.run(&many);
    // The answer of the first is dropped by now.
    assert_eq!(
        runner.run(&[aged(0, REPEATED_AFTER)]).0,
        [CallReply::NotDone]
    );
    assert_eq!(
        runner.value,
        Some(CacheValue::of_number(MAX_ANSWERS as i64 + 1))
    );
}

#[test]
fn only_deletions_need_no_memory() {
    let mut runner = Runner::new();
    let mut clients = 0..;
    let mut need = |operations: Vec<Operation>| {
        let calls = operations.into_iter().zip(&mut clients);
        let calls: Vec<_> = calls.map(|(it, client)| call(client, false, it)).collect();
        runner.run(&calls).1
    };
    let small = || put(b"1", Condition::Always);
    assert!(matches!(need(vec![small()]), Need::Room(_)));
    assert!(
        matches!(need(vec![small()]), Need::Room(_)),
        "its answer takes memory"
    );
    assert!(matches!(
        need(vec![Operation::Touch { ttl: Ttl::Never }]),
        Need::Reserve(1..)
    ));
    assert!(matches!(need(vec![delete(), small()]), Need::Room(_)));
    assert_eq!(need(vec![delete()]), Need::Nothing);
}
