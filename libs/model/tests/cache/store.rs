//! Random histories of the cache's memory: the model does what the rules say, and a restored one does the
//! same.

use lockstep_model::{
    LogIndex, Millis, NodeId, Serial, ShardTime,
    body::Body,
    cache::{
        content::{Answers, KeptAnswer, Told},
        id::{AgentId, CacheKey, ClientId, GrantNumber, Kind, NamespaceId, Term, Version},
        operation::Ttl,
        store::{
            CacheAnswer, CacheCommand, CacheQuery, CacheRefusal, CacheReply, CacheStore,
            Definition, Place, Usage, WritePolicy,
            command::{RowWrite, ValueWrite},
            transact::{KeyStep, KeyWrite, Transaction},
        },
    },
    codec::{Decode, Encode, Reader},
};
use proptest::{collection::vec, option, prelude::*, sample::select, test_runner::TestCaseResult};

use crate::{naive::Naive, seed};

const NAMESPACES: u64 = 2;
const NAMES: [&str; 4] = ["a", "ab", "b", "c"];
const TOLD: [Told; 5] = [
    Told::Written,
    Told::Number(-1),
    Told::Unchanged,
    Told::NotANumber,
    Told::Loading,
];

/// What happens, as far as it does not depend on what is there.
#[derive(Clone, Debug)]
enum Step {
    /// Time passes, and a new entry begins.
    Entry { passes: u64 },
    /// Something that stands for itself.
    Command(CacheCommand),
    /// A write on the present version, or on an earlier one.
    Write {
        key: CacheKey,
        age: u64,
        value: ValueWrite,
        ttl: Ttl,
        answers: u64,
    },
    /// A transaction: for each key, how outdated its expectation is, and its new value, kind and TTL in ms.
    Transact(Vec<(CacheKey, u64, Option<Written>)>),
    /// The present value is too old, or an earlier one.
    Expire { key: CacheKey, age: u64 },
    /// The last command comes once more.
    Again,
    /// The state is read from its bytes.
    Restore,
    /// It is set aside, and goes on.
    Point,
}

type Written = (ValueWrite, Kind, Option<u64>);

fn namespace() -> impl Strategy<Value = NamespaceId> {
    // The first most of the time, so that its keys meet.
    prop_oneof![6 => Just(1), 2 => 1..=NAMESPACES + 1].prop_map(NamespaceId)
}

fn key() -> impl Strategy<Value = CacheKey> {
    (namespace(), select(&NAMES[..]))
        .prop_map(|(namespace, name)| CacheKey::new(namespace, name.as_bytes()).unwrap())
}

fn value() -> impl Strategy<Value = ValueWrite> {
    let body = (0..9_u32).prop_map(|length| Body {
        length,
        checksum: length,
    });
    prop_oneof![
        4 => body.prop_map(ValueWrite::Put),
        1 => Just(ValueWrite::Keep),
        1 => Just(ValueWrite::Remove)
    ]
}

fn ttl() -> impl Strategy<Value = Ttl> {
    let after = (1..90_000_u64).prop_map(|span| Ttl::After(Millis(span)));
    prop_oneof![
        Just(Ttl::Unchanged),
        Just(Ttl::Usual),
        Just(Ttl::Never),
        after,
        (0..200_000_u64).prop_map(|end| Ttl::Until(ShardTime(end)))
    ]
}

fn definition() -> impl Strategy<Value = Definition> {
    let delay = (1..9_u64).prop_map(|delay| WritePolicy::BackLocal(Millis(delay)));
    let policy = prop_oneof![Just(WritePolicy::Back), delay, Just(WritePolicy::Through)];
    let ttl = option::of((1..9_u64).prop_map(Millis));
    (policy, ttl, 1..99_u32, any::<bool>()).prop_map(
        |(write_policy, default_ttl, max_value_bytes, near_cache)| Definition {
            write_policy,
            default_ttl,
            max_value_bytes,
            near_cache,
            ..Definition::default()
        },
    )
}

fn command() -> impl Strategy<Value = CacheCommand> {
    let agent = || {
        (1..4_u64, 1..3_u64).prop_map(|(node, incarnation)| AgentId {
            node: NodeId(node),
            incarnation,
        })
    };
    prop_oneof![
        4 => Just(CacheCommand::Forget),
        2 => (namespace(), 0..5_u64, definition()).prop_map(|(namespace, revision, definition)| {
            CacheCommand::Set { namespace, revision, definition }
        }),
        1 => (2..=NAMESPACES + 1).prop_map(|namespace| CacheCommand::Remove {
            namespace: NamespaceId(namespace)
        }),
        1 => agent().prop_map(|agent| CacheCommand::Admit { agent }),
        1 => agent().prop_map(|agent| CacheCommand::Dismiss { agent })
    ]
}

fn step() -> impl Strategy<Value = Step> {
    // Mostly the present version; over 64 answers are too many.
    let age = || prop_oneof![6 => Just(0), 1 => 1..3_u64];
    let answers = prop_oneof![6 => 0..3_u64, 1 => Just(40_u64)];
    let write =
        (key(), age(), value(), ttl(), answers).prop_map(|(key, age, value, ttl, answers)| {
            Step::Write {
                key,
                age,
                value,
                ttl,
                answers,
            }
        });
    let kind = select(&[Kind::Bytes, Kind::Hash][..]);
    let written = option::weighted(0.8, (value(), kind, option::of(1..90_000_u64)));
    let passes = prop_oneof![3 => 0..2_000_u64, 1 => 0..70_000_u64];
    prop_oneof![
        4 => passes.prop_map(|passes| Step::Entry { passes }),
        3 => command().prop_map(Step::Command),
        8 => write,
        5 => vec((key(), age(), written), 0..4).prop_map(Step::Transact),
        2 => (key(), age()).prop_map(|(key, age)| Step::Expire { key, age }),
        1 => Just(Step::Again),
        1 => Just(Step::Restore),
        1 => Just(Step::Point)
    ]
}

fn encoded(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode_into(&mut bytes);
    bytes
}

fn decoded<T: Decode>(bytes: &[u8]) -> T {
    let mut input = Reader::new(bytes);
    let value = T::decode_from(&mut input).unwrap();
    input.finish().unwrap();
    value
}

struct Run {
    model: CacheStore,
    naive: Naive,
    last: Option<CacheCommand>,
    grants: u64,
    serials: u64,
    /// A state that was set aside, and its bytes at that moment.
    aside: Option<(CacheStore, Vec<u8>)>,
}

impl Run {
    fn step(&mut self, step: Step) -> TestCaseResult {
        match step {
            Step::Entry { passes } => {
                self.naive.now = self.naive.now.plus(Millis(passes));
                self.naive.index += 1;
                self.naive.bodies = 0;
                return Ok(());
            }
            Step::Command(command) => self.apply(command)?,
            Step::Write {
                key,
                age,
                value,
                ttl,
                answers,
            } => {
                let base = self.version(&key, age);
                let version = self.next_version();
                let write = RowWrite {
                    base,
                    version,
                    value,
                    ttl,
                    answers: self.answers(version, answers),
                };
                self.apply(CacheCommand::Write { key, write })?;
            }
            Step::Transact(keys) => {
                let transaction = self.transaction(keys);
                self.apply(CacheCommand::Transact(transaction))?;
            }
            Step::Expire { key, age } => {
                let (version, then) = (self.version(&key, age), self.next_version());
                self.apply(CacheCommand::Expire { key, version, then })?;
            }
            Step::Again => {
                if let Some(command) = self.last.clone() {
                    self.apply(command)?;
                }
            }
            Step::Restore => {
                let bytes = encoded(&self.model);
                self.model = decoded(&bytes);
                prop_assert_eq!(encoded(&self.model), bytes);
            }
            Step::Point => {
                let bytes = encoded(&self.model);
                self.aside = Some((self.model.point(), bytes));
            }
        }
        if let Some((aside, bytes)) = &self.aside {
            prop_assert_eq!(&encoded(aside), bytes);
        }
        self.compare()
    }

    /// The present version of a key, or one that is so much older.
    fn version(&self, key: &CacheKey, age: u64) -> Version {
        let row = self.naive.rows.get(key);
        let present = row.map_or(self.naive.floor, |row| row.version);
        Version {
            grant: GrantNumber(present.grant.0.saturating_sub(age)),
            ..present
        }
    }

    fn transaction(&mut self, keys: Vec<(CacheKey, u64, Option<Written>)>) -> Transaction {
        let version = self.next_version();
        let steps = keys.into_iter().map(|(key, age, written)| {
            let has_value = self
                .naive
                .rows
                .get(&key)
                .is_some_and(|it| it.body.is_some());
            // The most outdated one is wrong about whether there is a value.
            let expected = (has_value != (age == 2)).then(|| self.version(&key, age));
            let write = written.map(|(value, kind, ttl)| KeyWrite {
                version,
                value,
                kind,
                expires: ttl.map(|ttl| self.naive.now.plus(Millis(ttl))),
            });
            (key, KeyStep { expected, write })
        });
        Transaction(steps.collect())
    }

    fn next_version(&mut self) -> Version {
        self.grants += 1;
        Version {
            term: Term(1),
            grant: GrantNumber(self.grants),
            sequence: 1,
        }
    }

    fn answers(&mut self, version: Version, count: u64) -> Answers {
        let mut answers = Answers::default();
        for _ in 0..count {
            self.serials += 1;
            answers.keep(KeptAnswer {
                client: ClientId(1),
                serial: Serial(self.serials),
                version,
                told: *TOLD.get(self.serials as usize % TOLD.len()).unwrap(),
            });
        }
        answers
    }

    fn apply(&mut self, command: CacheCommand) -> TestCaseResult {
        let place = Place {
            index: LogIndex(self.naive.index),
            ordinal: self.naive.bodies,
            at: self.naive.now,
        };
        let read: CacheCommand = decoded(&encoded(&command));
        prop_assert_eq!(&read, &command);
        let reply = self.model.execute(place, read);
        match &reply {
            Ok(reply) => prop_assert_eq!(&decoded::<CacheReply>(&encoded(reply)), reply),
            Err(refusal) => prop_assert_eq!(&decoded::<CacheRefusal>(&encoded(refusal)), refusal),
        }
        prop_assert_eq!(reply, self.naive.apply(&command), "{:?}", command);
        self.naive.bodies += command.bodies().count().max(1) as u32;
        self.last = Some(command);
        Ok(())
    }

    fn compare(&self) -> TestCaseResult {
        let Self { model, naive, .. } = self;
        let mut alive: Vec<_> = model.bodies_after(LogIndex(0)).collect();
        let mut bodies: Vec<_> = naive.rows.values().filter_map(|row| row.body).collect();
        alive.sort();
        bodies.sort();
        prop_assert_eq!(model.oldest_body(), bodies.first().map(|body| body.index));
        prop_assert_eq!(alive, bodies);
        prop_assert_eq!(model.next_due(), naive.next_due());
        let ages = naive.rows.values().filter_map(|row| row.expires);
        prop_assert_eq!(model.next_age(), ages.min());
        let agents = CacheAnswer::Agents(naive.agents.iter().copied().collect());
        prop_assert_eq!(self.ask(&CacheQuery::Agents)?, agents);
        for (namespace, (revision, definition)) in &naive.namespaces {
            let namespace = *namespace;
            let mut usage = Usage::default();
            let mut keys = Vec::new();
            let rows = naive.rows.iter();
            for (key, row) in rows.filter(|(key, _)| key.namespace() == namespace) {
                let get = CacheQuery::Get { key: key.clone() };
                let CacheAnswer::Key(view) = self.ask(&get)? else {
                    panic!("no key");
                };
                prop_assert_eq!(
                    (view.version, view.body, view.expires),
                    (row.version, row.body, row.expires)
                );
                prop_assert_eq!(view.answers.kept(), &row.answers[..]);
                prop_assert_eq!(view.answers.is_incomplete(), row.is_incomplete);
                if let Some(body) = row.body {
                    prop_assert_eq!(view.kind, row.kind);
                    usage.keys += 1;
                    usage.bytes += key.name().len() as u64 + u64::from(body.length);
                    if key.name().starts_with(b"a") {
                        keys.push((key.clone(), view));
                    }
                }
            }
            let scan = CacheQuery::Scan {
                namespace,
                prefix: b"a".to_vec(),
                after: None,
                limit: 9,
            };
            let now = ShardTime(0);
            prop_assert_eq!(self.ask(&scan)?, CacheAnswer::Keys { now, keys });
            let CacheAnswer::Namespace(Some(view)) =
                self.ask(&CacheQuery::Describe { namespace })?
            else {
                panic!("no namespace");
            };
            prop_assert_eq!(view.usage, usage);
            prop_assert_eq!((view.revision, &view.definition), (*revision, definition));
        }
        Ok(())
    }

    fn ask(&self, query: &CacheQuery) -> Result<CacheAnswer, TestCaseError> {
        let answer = self.model.query(&decoded(&encoded(query)));
        prop_assert_eq!(&decoded::<CacheAnswer>(&encoded(&answer)), &answer);
        Ok(answer)
    }
}

fn run(steps: Vec<Step>) -> TestCaseResult {
    let mut run = Run {
        model: CacheStore::new(),
        naive: Naive::default(),
        last: None,
        grants: 0,
        serials: 0,
        aside: None,
    };
    // No log has an entry with commands at 0.
    run.naive.index = 1;
    for namespace in 1..=NAMESPACES {
        run.step(Step::Command(CacheCommand::Set {
            namespace: NamespaceId(namespace),
            revision: 1,
            definition: Definition::default(),
        }))?;
    }
    steps.into_iter().try_for_each(|step| run.step(step))
}

/// The model does what the rules say, and a restored one does the same.
#[test]
fn random_histories_of_the_memory_follow_the_rules() {
    seed::check(1_000, &vec(step(), 1..80), run);
}
