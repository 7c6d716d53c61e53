//! What agents and homes of the cache say to each other, as bytes.

use lockstep_model::{
    CacheCommand, Command, Millis,
    cache::{
        content::{Answers, Content, Write},
        id::{CacheKey, CacheValue, GrantNumber, NamespaceId, RequestNumber, Term, Version},
        message::{LineToAgent, LineToHome, Mode},
        operation::{Store, Ttl},
        store::command::RowWrite,
    },
    codec::{Encode, decode_versioned, encode_versioned},
};
use proptest::{collection::vec, option, prelude::*};

use crate::{
    arbitrary::cache::{answers, ttl, version},
    format::{changes, round_trip},
    seed,
};

fn value() -> impl Strategy<Value = CacheValue> {
    vec(any::<u8>(), 0..40).prop_map(|bytes| CacheValue::new(&bytes).unwrap())
}

fn mode() -> impl Strategy<Value = Mode> {
    prop_oneof![Just(Mode::Shared), Just(Mode::Exclusive)]
}

/// What an agent tells a home.
fn to_home() -> impl Strategy<Value = LineToHome> {
    let store = prop_oneof![
        Just(Store::Keep),
        value().prop_map(Store::Put),
        Just(Store::Remove)
    ];
    let write = (version(), version(), store, ttl(), answers());
    let write = write.prop_map(|(base, version, store, ttl, answers)| Write {
        base,
        version,
        store,
        ttl,
        answers,
    });
    let grant = || any::<u64>().prop_map(GrantNumber);
    prop_oneof![
        (any::<u64>(), mode(), option::of(version())).prop_map(|(request, mode, known)| {
            LineToHome::Ask {
                request: RequestNumber(request),
                mode,
                known,
            }
        }),
        grant().prop_map(|grant| LineToHome::Confirm { grant }),
        (grant(), any::<bool>()).prop_map(|(grant, keeps_reading)| LineToHome::Yield {
            grant,
            keeps_reading,
        }),
        (grant(), write).prop_map(|(grant, write)| LineToHome::Write { grant, write }),
    ]
}

/// What a home tells an agent.
fn to_agent() -> impl Strategy<Value = LineToAgent> {
    let content = (option::of(value()), version(), answers());
    let content = content.prop_map(|(value, version, answers)| Content {
        value,
        version,
        answers,
    });
    let grant = || any::<u64>().prop_map(GrantNumber);
    prop_oneof![
        (any::<u64>(), grant(), mode(), option::of(content)).prop_map(
            |(request, grant, mode, content)| LineToAgent::Grant {
                request: RequestNumber(request),
                grant,
                mode,
                content,
            }
        ),
        (grant(), any::<bool>())
            .prop_map(|(grant, may_read)| LineToAgent::Recall { grant, may_read }),
        (grant(), any::<u32>()).prop_map(|(grant, request)| LineToAgent::Refuse {
            request: RequestNumber(request.into()),
            grant
        }),
        (grant(), version()).prop_map(|(grant, version)| LineToAgent::Written { grant, version }),
    ]
}

/// What agents and homes of the cache say to each other.
#[test]
fn messages_about_lines_round_trip() {
    fn encode<T: Encode>(value: &T) -> Vec<u8> {
        encode_versioned(value)
    }
    let to_home = (to_home(), changes());
    seed::check(2_000, &to_home, |(message, changes)| {
        round_trip(&message, &changes, encode, decode_versioned)
    });
    let to_agent = (to_agent(), changes());
    seed::check(2_000, &to_agent, |(message, changes)| {
        round_trip(&message, &changes, encode, decode_versioned)
    });
}

/// A letter between nodes of two versions, and a command in the log.
#[test]
fn the_format_of_the_cache_is_pinned() {
    let key = CacheKey::new(NamespaceId(7), b"key").unwrap();
    let version = |sequence| Version {
        term: Term(2),
        grant: GrantNumber(300),
        sequence,
    };
    let message = LineToHome::Write {
        grant: GrantNumber(300),
        write: Write {
            base: version(1),
            version: version(2),
            store: Store::Put(CacheValue::new(b"value").unwrap()),
            ttl: Ttl::After(Millis(9)),
            answers: Answers::default(),
        },
    };
    let letter = encode_versioned(&(key.clone(), message.clone()));
    assert_eq!(
        hex::encode(letter),
        "0607036b657904ac0202ac020102ac0202020576616c75650309000000"
    );
    let LineToHome::Write { write, .. } = message else {
        unreachable!("it is one");
    };
    let (write, _) = RowWrite::split(write, crc32fast::hash);
    let command = Command::Cache(CacheCommand::Write { key, write });
    assert_eq!(
        hex::encode(command.encode()),
        "06060307036b657902ac020102ac02020205b4b0ddeb010309000000"
    );
}
