//! A packed row gives back what was put into it, in as many bytes as the documented sizes assume.

use super::{Extended, Form, PackedRow};
use crate::{
    cache::{
        collection::{Collection, Edit},
        content::{Answers, KeptAnswer, Told},
        id::{CacheKey, ClientId, GrantNumber, Kind, NamespaceId, Term, Version},
        patches::Patches,
        store::row::{KeptAnswers, Row, Stored},
    },
    types::{
        body::BodyRef,
        id::{LogIndex, Serial, ShardTime},
    },
};

/// These numbers are those of a cluster that has been busy for a day.
const VERSION: Version = Version {
    term: Term(3),
    grant: GrantNumber(1_000_000),
    sequence: 500,
};
const BODY: BodyRef = BodyRef {
    index: LogIndex(1_000_000),
    ordinal: 500,
    length: 8,
};
const TIME: ShardTime = ShardTime(86_400_000);
const ANSWER: KeptAnswer = KeptAnswer {
    client: ClientId(u64::MAX),
    serial: Serial(100_000),
    version: VERSION,
    told: Told::Written,
};
const VALUE: &[u8] = b"12345678";

fn key(len: usize) -> CacheKey {
    CacheKey::new(NamespaceId(1), &vec![b'k'; len]).unwrap()
}

/// Each field has a name of 6 bytes, and a value of 16.
fn hash(fields: usize) -> Collection {
    let mut hash = Collection::new(Kind::Hash);
    for nth in 0..fields {
        let name = format!("{nth:06}");
        let (name, value) = (name.as_bytes(), b"0123456789abcdef");
        hash.apply(Edit::Put { name, value });
    }
    hash
}

fn stored(collection: Collection) -> Option<Stored> {
    Some(Stored::Collection(collection, BODY.index))
}

fn row(value: Option<Stored>, expires: Option<ShardTime>, kept: &[KeptAnswer]) -> Row {
    let mut answers = Answers::default();
    for answer in kept {
        answers.keep(*answer);
    }
    let until = TIME;
    Row {
        version: VERSION,
        expires: expires.filter(|_| value.is_some()),
        remembered: (value.is_none() || !kept.is_empty())
            .then(|| Box::new(KeptAnswers { answers, until })),
        value,
    }
}

fn inline_of(row: &Row) -> Option<&'static [u8]> {
    matches!(row.value, Some(Stored::Bytes(_))).then_some(VALUE)
}

fn pack(key: &CacheKey, row: Row) -> PackedRow {
    let inline = inline_of(&row);
    PackedRow::new(key, row, inline, &mut Vec::new())
}

/// The bytes of its only allocation, with the reference counts; none if it has several.
fn allocated(value: Option<Stored>, kept: &[KeptAnswer]) -> Option<usize> {
    match pack(&key(16), row(value, Some(TIME), kept)).form {
        Form::Plain(bytes) => Some(16 + bytes.len()),
        Form::Extended(_) => None,
    }
}

#[test]
fn small_keys_and_hashes_take_one_small_allocation() {
    assert_eq!((size_of::<PackedRow>(), size_of::<Extended>()), (24, 64));
    let string = || Some(Stored::Bytes(BODY));
    let mut shrunk = hash(33);
    shrunk.apply(Edit::Remove { name: b"000007" });
    let sizes = [
        allocated(string(), &[]),
        allocated(string(), &[ANSWER]),
        allocated(stored(hash(4)), &[]),
        allocated(stored(hash(32)), &[]),
        allocated(stored(shrunk), &[]),
        allocated(stored(hash(33)), &[]),
    ];
    assert_eq!(
        sizes,
        [Some(58), Some(76), Some(153), Some(881), Some(881), None]
    );
}

fn check_round_trip(key: &CacheKey, new: impl Fn() -> Row) {
    let (mut packed, expected) = (pack(key, new()), new());
    // What a snapshot keeps, while the row is taken.
    let kept = packed.clone();
    let (taken, inline, _) = packed.take();
    assert_eq!(format!("{taken:?}"), format!("{expected:?}"));
    assert_eq!(inline, inline_of(&expected));
    let read = kept.read();
    assert_eq!(read.key(key.namespace()), *key);
    assert_eq!(
        (read.version, read.body, read.expires, read.inline),
        (VERSION, expected.body(), expected.expires, inline)
    );
    let remembered = format!("{:?}", read.remembered());
    assert_eq!(remembered, format!("{:?}", expected.remembered));
    let kind = match &expected.value {
        None | Some(Stored::Bytes(_) | Stored::Patched(..)) => Kind::Bytes,
        Some(Stored::FlatHash(_)) => Kind::Hash,
        Some(Stored::Collection(collection, _)) => collection.kind(),
    };
    assert_eq!(read.kind, kind);
    let mut expected = expected.value.and_then(Stored::into_collection);
    let mut taken = taken.value.and_then(Stored::into_collection);
    assert_eq!(read.collection(), expected);
    for collection in expected.iter_mut().chain(&mut taken) {
        let (name, value) = (b"000001", b"other");
        collection.apply(Edit::Put { name, value });
    }
    assert_eq!(taken, expected);
}

#[test]
fn every_kind_of_row_comes_back_as_it_was() {
    let mut set = Collection::new(Kind::SortedSet);
    set.apply(Edit::Score {
        name: b"member",
        score: -1.5,
    });
    let mut patches = Patches::default();
    patches.write(3, b"patch");
    let values = [
        None,
        Some(Stored::Patched(BODY, patches)),
        Some(Stored::Bytes(BODY)),
        Some(Stored::FlatHash(BODY)),
        stored(hash(4)),
        stored(hash(40)),
        stored(set),
    ];
    let earlier = KeptAnswer {
        version: Version::NONE,
        ..ANSWER
    };
    let counted = KeptAnswer {
        told: Told::Number(7),
        ..ANSWER
    };
    let answers: [&[KeptAnswer]; 5] = [&[], &[ANSWER], &[earlier], &[counted], &[earlier, ANSWER]];
    for key in [1, 128, 129, 1_000].map(key) {
        for value in &values {
            for expires in [None, Some(TIME), Some(ShardTime(u64::MAX))] {
                for kept in answers {
                    check_round_trip(&key, || row(value.clone(), expires, kept));
                }
            }
        }
    }
}
