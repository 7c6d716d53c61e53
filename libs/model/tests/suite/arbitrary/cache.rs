//! Any value of the cache's types.

use lockstep_model::{
    Answer, CacheAnswer, CacheCommand, CacheQuery, CacheRefusal, CacheReply, Command, LogIndex,
    MetaAnswer, MetaCommand, MetaQuery, MetaRefusal, MetaReply, Millis, NodeId, Query, Refusal,
    Reply, Serial, ShardTime,
    body::{Body, BodyRef},
    cache::{
        collection::{
            Edit, Edits, Size,
            stream::{StreamEdit, StreamId},
        },
        content::{self, Answers, Told},
        id::{
            AgentId, CacheKey, Change, ClientId, GrantNumber, Kind, NamespaceId, NamespaceName,
            Term, Version,
        },
        operation::Ttl,
        store::{
            Definition, WritePolicy,
            command::{Load, RowWrite, ValueWrite},
            commit::{CollectionWrite, Commit, Origin},
            query::KeyView,
            receipt::SlotId,
            redis::{Password, Redis, Text},
            transact::{KeyStep, KeyWrite, Transaction},
        },
    },
    meta::NamespaceRecord,
};
use proptest::{collection::vec, option, prelude::*};

use super::{number, page};

fn namespace() -> impl Strategy<Value = NamespaceId> {
    number().prop_map(NamespaceId)
}

fn name() -> impl Strategy<Value = NamespaceName> {
    "[a-z./é]{1,40}".prop_map(|text| NamespaceName::new(&text).unwrap())
}

fn definition() -> impl Strategy<Value = Definition> {
    let delay = (1..=10_000_u64).prop_map(|delay| WritePolicy::BackLocal(Millis(delay)));
    let policy = prop_oneof![Just(WritePolicy::Back), delay, Just(WritePolicy::Through)];
    let ttl = option::of((1..9_999_u64).prop_map(Millis));
    let text = || "[a-z:/]{0,20}".prop_map(|text| Text::new(text).unwrap());
    let redis = (text(), text(), text(), text());
    let redis = redis.prop_map(|(url, password, authorities, prefix)| Redis {
        url,
        password: Password::new(password),
        authorities,
        identity: Password::default(),
        prefix,
    });
    let settings = (policy, ttl, 1..=16_777_216_u32, option::of(redis));
    (settings, any::<bool>()).prop_map(
        |((write_policy, default_ttl, max_value_bytes, redis), deletion_protection)| Definition {
            deletion_protection,
            write_policy,
            default_ttl,
            max_value_bytes,
            redis,
            ..Definition::default()
        },
    )
}

fn key() -> impl Strategy<Value = CacheKey> {
    (namespace(), vec(any::<u8>(), 1..20))
        .prop_map(|(namespace, name)| CacheKey::new(namespace, &name).unwrap())
}

pub(crate) fn version() -> impl Strategy<Value = Version> {
    (number(), number(), number()).prop_map(|(term, grant, sequence)| Version {
        term: Term(term),
        grant: GrantNumber(grant),
        sequence,
    })
}

fn told() -> impl Strategy<Value = Told> {
    prop_oneof![
        Just(Told::Written),
        any::<i64>().prop_map(Told::Number),
        Just(Told::Unchanged),
        Just(Told::NotANumber)
    ]
}

pub(crate) fn answers() -> impl Strategy<Value = Answers> {
    let answer = (number(), number(), version(), told());
    vec(answer, 0..4).prop_map(|all| {
        let mut answers = Answers::default();
        for (client, serial, version, told) in all {
            answers.keep(content::KeptAnswer {
                client: ClientId(client),
                serial: Serial(serial),
                version,
                told,
            });
        }
        answers
    })
}

pub(crate) fn ttl() -> impl Strategy<Value = Ttl> {
    let after = (1..90_000_u64).prop_map(|span| Ttl::After(Millis(span)));
    prop_oneof![
        Just(Ttl::Unchanged),
        Just(Ttl::Usual),
        Just(Ttl::Never),
        after
    ]
}

fn transaction(value: impl Strategy<Value = ValueWrite>) -> impl Strategy<Value = Transaction> {
    let kind = prop::sample::select(
        &[
            Kind::Bytes,
            Kind::Hash,
            Kind::Set,
            Kind::SortedSet,
            Kind::List,
            Kind::Stream,
        ][..],
    );
    let change = (version(), value, kind, option::of(number()));
    let change = change.prop_map(|(version, value, kind, expires)| KeyWrite {
        version,
        value,
        kind,
        expires: expires.map(ShardTime),
    });
    let step = (option::of(version()), option::of(change));
    let step = step.prop_map(|(expected, write)| KeyStep { expected, write });
    vec((key(), step), 0..4).prop_map(|steps| Transaction(steps.into_iter().collect()))
}

fn commit() -> impl Strategy<Value = CacheCommand> {
    let edits = vec(
        (0..13_usize, 0..3_usize, vec(0..2_u8, 0..2), any::<f64>()),
        0..8,
    );
    let write =
        (0..2_usize, 0..3_usize, 0..2_usize, edits).prop_map(|(step, origin, source, choices)| {
            let mut edits = Edits::default();
            for (which, rank, ref name, score) in choices {
                let id = StreamId::new(rank as u64, 1);
                let all = [
                    Edit::Put { name, value: name },
                    Edit::Add { name },
                    Edit::Score { name, score },
                    Edit::Remove { name },
                    Edit::Insert { rank, name },
                    Edit::Replace { rank, name },
                    Edit::RemoveRange {
                        start: rank,
                        end: 2,
                    },
                    Edit::RemoveEqual { name, count: -1 },
                    Edit::Expire {
                        name,
                        at: rank.checked_sub(1).map(|at| ShardTime(at as u64)),
                    },
                    Edit::RemoveExpired { count: rank },
                    Edit::Stream(StreamEdit::Add { id, fields: name }),
                    Edit::Stream(StreamEdit::Trim {
                        kept: rank % 2,
                        count: rank,
                    }),
                    Edit::Stream(StreamEdit::SetGroup {
                        group: name,
                        last_id: id,
                        entries_read: None,
                    }),
                ];
                if let Some(edit) = all.get(which) {
                    edits.push(*edit);
                }
            }
            let origin = match origin {
                0 => Origin::Empty,
                1 => Origin::Key(source),
                _ => Origin::Copy(source),
            };
            CollectionWrite {
                step,
                origin,
                edits,
                result: None,
            }
        });
    let parts = (transaction(Just(ValueWrite::Keep)), vec(write, 0..3));
    (parts, vec((0..4_usize, answers()), 0..3)).prop_map(|(parts, answers)| {
        let mut commit = Box::<Commit>::default();
        (commit.transaction, commit.collections) = parts;
        if answers.is_empty() {
            return CacheCommand::Commit(commit);
        }
        commit.with_answers(answers.into_iter().collect())
    })
}

pub(crate) fn command() -> impl Strategy<Value = CacheCommand> {
    let agent = || {
        (number(), number()).prop_map(|(node, incarnation)| AgentId {
            node: NodeId(node),
            incarnation,
        })
    };
    let body = (any::<u32>(), any::<u32>());
    let body = body.prop_map(|(length, checksum)| Body { length, checksum });
    let left = option::of((1..9_999_u64).prop_map(Millis));
    let load = (version(), body.clone(), left, number());
    let load = load.prop_map(|(version, body, left, at)| Load {
        version,
        body,
        left,
        at: ShardTime(at),
    });
    let value = prop_oneof![
        Just(ValueWrite::Keep),
        body.prop_map(ValueWrite::Put),
        Just(ValueWrite::Remove)
    ];
    let transaction = transaction(value.clone());
    let write = (version(), version(), value, ttl(), answers());
    let write = write.prop_map(|(base, version, value, ttl, answers)| RowWrite {
        base,
        version,
        value,
        ttl,
        answers,
    });
    prop_oneof![
        (namespace(), number(), definition()).prop_map(|(namespace, revision, definition)| {
            CacheCommand::Set {
                namespace,
                revision,
                definition,
            }
        }),
        namespace().prop_map(|namespace| CacheCommand::Remove { namespace }),
        (key(), write).prop_map(|(key, write)| CacheCommand::Write { key, write }),
        (key(), version(), version()).prop_map(|(key, version, then)| CacheCommand::Expire {
            key,
            version,
            then
        }),
        agent().prop_map(|agent| CacheCommand::Admit { agent }),
        agent().prop_map(|agent| CacheCommand::Dismiss { agent }),
        prop_oneof![
            Just(CacheCommand::Forget),
            Just(CacheCommand::ForgetTraced),
            (key(), version(), version())
                .prop_map(|(key, version, then)| CacheCommand::ExpireTraced { key, version, then }),
            Just(CacheCommand::ForgetDeletions),
            (namespace(), number(), number()).prop_map(|(namespace, slot, sequence)| {
                CacheCommand::BeginFlush {
                    namespace,
                    slot: SlotId(slot),
                    sequence,
                }
            }),
            namespace().prop_map(|namespace| CacheCommand::EndFlush { namespace }),
            vec(key(), 0..3).prop_map(|keys| CacheCommand::ArchiveAnswers { keys })
        ],
        transaction.prop_map(CacheCommand::Transact),
        commit(),
        (key(), version(), version()).prop_map(|(key, version, then)| CacheCommand::Lapse {
            key,
            version,
            then
        }),
        (key(), load).prop_map(|(key, load)| CacheCommand::Load { key, load }),
        (namespace(), number()).prop_map(|(namespace, to)| CacheCommand::Saved {
            namespace,
            to: Change(to)
        }),
        (key(), version()).prop_map(|(key, version)| CacheCommand::Release { key, version }),
    ]
}

pub(super) fn any_command() -> BoxedStrategy<Command> {
    command().prop_map(Command::Cache).boxed()
}

pub(super) fn meta_command() -> BoxedStrategy<MetaCommand> {
    prop_oneof![
        (name(), "[a-z/]{0,20}", definition(), option::of(number())).prop_map(
            |(name, manager, definition, expected)| MetaCommand::DefineNamespace {
                name,
                manager,
                definition,
                expected,
            }
        ),
        (namespace(), "[a-z/]{0,20}").prop_map(|(namespace, manager)| {
            MetaCommand::DeleteNamespace { namespace, manager }
        }),
        (namespace(), number()).prop_map(|(namespace, revision)| MetaCommand::NamespaceTold {
            namespace,
            revision,
        }),
    ]
    .boxed()
}

pub(super) fn reply() -> BoxedStrategy<Reply> {
    let refusals = prop_oneof![
        namespace().prop_map(|namespace| CacheRefusal::NoNamespace { namespace }),
        namespace().prop_map(|namespace| CacheRefusal::NamespaceGone { namespace }),
        version().prop_map(|version| CacheRefusal::Outdated { version }),
    ];
    prop_oneof![
        Just(Reply::Cache(CacheReply::Done)),
        (any::<u32>(), any::<bool>())
            .prop_map(|(count, more)| Reply::Cache(CacheReply::Forgotten { count, more })),
        refusals.prop_map(|refusal| Reply::Refused(Refusal::Cache(refusal))),
        (namespace(), number()).prop_map(|(namespace, revision)| {
            Reply::Meta(MetaReply::Namespace {
                namespace,
                revision,
            })
        }),
        (name(), "[a-z]{0,9}").prop_map(|(name, by)| {
            Reply::Refused(Refusal::Meta(MetaRefusal::NamespaceManaged { name, by }))
        }),
    ]
    .boxed()
}

pub(super) fn query() -> BoxedStrategy<Query> {
    prop_oneof![
        key().prop_map(|key| Query::Cache(CacheQuery::Get { key })),
        (namespace(), vec(any::<u8>(), 0..9), option::of(key())).prop_map(
            |(namespace, prefix, after)| {
                Query::Cache(CacheQuery::Scan {
                    namespace,
                    prefix,
                    after,
                    limit: 7,
                })
            }
        ),
        name().prop_map(|name| Query::Meta(MetaQuery::Namespace { name })),
        option::of(name()).prop_map(|after| Query::Meta(MetaQuery::Namespaces { after, limit: 9 })),
    ]
    .boxed()
}

pub(super) fn answer() -> BoxedStrategy<Answer> {
    let body = (number(), any::<u32>(), any::<u32>());
    let body = body.prop_map(|(index, ordinal, length)| BodyRef {
        index: LogIndex(index),
        ordinal,
        length,
    });
    let view = (version(), option::of(body), option::of(number()), answers());
    let view = view.prop_map(|(version, body, expires, answers)| KeyView {
        version,
        body,
        patched_length: body.map(|it| it.length).filter(|it| it % 4 == 2),
        collection: expires.filter(|_| body.is_none()).map(|len| Size {
            len,
            bytes: len / 2,
        }),
        kind: match body {
            Some(body) if body.length % 2 == 1 => Kind::Hash,
            Some(_) | None => Kind::Bytes,
        },
        expires: expires.map(ShardTime),
        answers,
    });
    let record = (namespace(), name(), number(), "[a-z]{0,9}", definition()).prop_map(
        |(namespace, name, revision, manager, definition)| NamespaceRecord {
            namespace,
            name,
            revision,
            manager,
            definition,
        },
    );
    prop_oneof![
        (number(), vec((key(), view), 0..4)).prop_map(|(now, keys)| {
            let now = ShardTime(now);
            Answer::Cache(CacheAnswer::Keys { now, keys })
        }),
        page(record).prop_map(|page| Answer::Meta(MetaAnswer::Namespaces(page))),
    ]
    .boxed()
}
