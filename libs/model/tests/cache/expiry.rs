//! Values whose time is over: in which order they are found, and while somebody goes on writing them.

use std::collections::BTreeMap;

use lockstep_model::{
    LogIndex, Millis, ShardTime,
    body::Body,
    cache::{
        content::Answers,
        id::{CacheKey, GrantNumber, NamespaceId, Term, Version},
        operation::Ttl,
        store::{
            CacheCommand, CacheStore, Definition, Place,
            command::{RowWrite, ValueWrite},
        },
    },
    codec::{decode_versioned, encode_versioned},
};
use xxhash_rust::xxh3::xxh3_64;

const NAMESPACE: NamespaceId = NamespaceId(1);

fn execute(memory: &mut CacheStore, at: u64, command: CacheCommand) {
    let place = Place {
        index: LogIndex(1),
        ordinal: 0,
        at: ShardTime(at),
    };
    memory.execute(place, command).unwrap();
}

fn version(grant: u64) -> Version {
    Version {
        term: Term(1),
        grant: GrantNumber(grant),
        sequence: 1,
    }
}

fn write(key: &CacheKey, base: Version, version: Version, ttl: Ttl) -> CacheCommand {
    let body = Body {
        length: 1,
        checksum: 0,
    };
    let write = RowWrite {
        base,
        version,
        value: ValueWrite::Put(body),
        ttl,
        answers: Answers::default(),
    };
    CacheCommand::Write {
        key: key.clone(),
        write,
    }
}

/// Whoever counts on does not make a counter live longer; whoever gives it more time does.
#[test]
fn a_value_that_is_written_all_the_time_expires() {
    let more = Ttl::After(Millis(100));
    for (ttl, is_over) in [(Ttl::Unchanged, true), (more, false), (Ttl::Never, false)] {
        let mut memory = CacheStore::new();
        let set = CacheCommand::Set {
            namespace: NAMESPACE,
            revision: 1,
            definition: Definition::default(),
        };
        execute(&mut memory, 0, set);
        let key = CacheKey::new(NAMESPACE, b"visits").unwrap();
        let first = write(&key, Version::NONE, version(1), Ttl::After(Millis(10)));
        execute(&mut memory, 0, first);
        // The home sees that the first is due, and recalls the line from the owner, who has just written the second.
        execute(&mut memory, 10, write(&key, version(1), version(2), ttl));
        let expire = CacheCommand::Expire {
            key: key.clone(),
            version: version(1),
            then: version(3),
        };
        execute(&mut memory, 11, expire);
        assert_eq!(memory.get(&key).body.is_none(), is_over, "{ttl:?}");
    }
}

#[test]
fn expired_values_come_by_their_age_and_then_by_key() {
    let (mut memory, mut ends) = (
        CacheStore::new(),
        BTreeMap::<CacheKey, (u64, Version)>::new(),
    );
    for id in 1..=3 {
        let set = CacheCommand::Set {
            namespace: NamespaceId(id),
            revision: 1,
            definition: Definition::default(),
        };
        execute(&mut memory, 0, set);
    }
    for step in 1..=6_000_u64 {
        let any = xxh3_64(&step.to_le_bytes());
        let name = (any % 700).to_string();
        let key = CacheKey::new(NamespaceId(1 + (any >> 16) % 3), name.as_bytes()).unwrap();
        let (base, then, end) = (memory.get(&key).version, version(step), (any >> 32) % 50);
        ends.remove(&key);
        let command = match end {
            0..5 => write(&key, base, then, Ttl::Never),
            5..15 => CacheCommand::Expire {
                key,
                version: base,
                then,
            },
            _ => {
                ends.insert(key.clone(), (end, then));
                write(&key, base, then, Ttl::After(Millis(end)))
            }
        };
        execute(&mut memory, 0, command);
        if step.is_multiple_of(1_500) {
            let restored: CacheStore = decode_versioned(&encode_versioned(&memory)).unwrap();
            check_ages(&memory, &ends);
            check_ages(&restored, &ends);
        }
    }
}

fn check_ages(memory: &CacheStore, ends: &BTreeMap<CacheKey, (u64, Version)>) {
    let mut all: Vec<_> = ends
        .iter()
        .map(|(key, (end, version))| (*end, key, *version))
        .collect();
    all.sort_unstable();
    assert_eq!(memory.next_age(), all.first().map(|it| ShardTime(it.0)));
    for now in [14, 15, 30, u64::MAX] {
        let due = all.iter().take_while(|it| it.0 <= now);
        let due: Vec<_> = due.map(|it| (it.1.clone(), it.2)).collect();
        assert_eq!(memory.aged(ShardTime(now)).collect::<Vec<_>>(), due);
        let own = due.iter().filter(|(key, _)| key.namespace() == NAMESPACE);
        let bytes: u64 = own.map(|(key, _)| key.name().len() as u64 + 1).sum();
        let expected = (due.len() <= 1_000).then_some(bytes);
        assert_eq!(memory.expired_bytes(NAMESPACE, ShardTime(now)), expected);
    }
}
