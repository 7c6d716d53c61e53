//! What a watch is told of changes: all of them, or that it missed some.

use lockstep_model::{
    LogIndex,
    body::Body,
    cache::{
        content::Answers,
        id::{CacheKey, Change, NamespaceId, Version},
        operation::Ttl,
        store::{
            CacheCommand, CacheStore, Definition, Place,
            command::{RowWrite, ValueWrite},
            history::{MAX_HISTORY, SHORT_HISTORY_NAME_BYTES},
            query::Changes,
            redis::{Password, Redis, Text},
        },
    },
    codec::{decode_versioned, encode_versioned},
};

const NAMESPACE: NamespaceId = NamespaceId(1);
const PUT: ValueWrite = ValueWrite::Put(Body {
    length: 1,
    checksum: 0,
});

fn memory(redis: Option<Redis>) -> CacheStore {
    let mut memory = CacheStore::new();
    let set = CacheCommand::Set {
        namespace: NAMESPACE,
        revision: 1,
        definition: Definition {
            redis,
            ..Definition::default()
        },
    };
    execute(&mut memory, 1, set);
    memory
}

fn execute(memory: &mut CacheStore, index: u64, command: CacheCommand) {
    let place = Place {
        index: LogIndex(index),
        ..Place::default()
    };
    memory.execute(place, command).unwrap();
}

fn key(name: &str) -> CacheKey {
    CacheKey::new(NAMESPACE, name.as_bytes()).unwrap()
}

fn write(memory: &mut CacheStore, index: u64, name: &str, value: ValueWrite) {
    let key = key(name);
    let base = memory.get(&key).version;
    let write = RowWrite {
        base,
        version: Version {
            sequence: base.sequence + 1,
            ..base
        },
        value,
        ttl: Ttl::Never,
        answers: Answers::default(),
    };
    execute(memory, index, CacheCommand::Write { key, write });
}

fn changes(memory: &CacheStore, after: u64) -> Changes {
    let changes = memory.changes(NAMESPACE, b"a", Some(LogIndex(after)));
    decode_versioned(&encode_versioned(&changes)).unwrap()
}

#[test]
fn changes_of_a_prefix_coalesce() {
    let mut memory = memory(None);
    for (index, name) in (2..).zip(["a0", "a1", "a1", "a2", "b"]) {
        write(&mut memory, index, name, PUT);
    }
    write(&mut memory, 7, "a2", ValueWrite::Remove);
    let keys = ["a1", "a2"].map(|name| (key(name), memory.get(&key(name))));
    let (to, keys) = (LogIndex(7), keys.to_vec());
    assert_eq!(changes(&memory, 2), Changes::Keys { to, keys });
}

#[test]
fn changed_keys_are_complete_or_unknown() {
    assert_eq!(CacheStore::new().changed_keys(LogIndex(0)), None);
    let mut memory = memory(None);
    for (index, name) in (2..).zip(["a", "b", "c"]) {
        write(&mut memory, index, name, PUT);
    }
    let last = LogIndex(4);
    let changed = [2, 4, 5].map(|after| memory.changed_keys(LogIndex(after)));
    let keys = vec![key("b"), key("c")];
    assert_eq!(
        changed,
        [Some((last, keys)), Some((last, Vec::new())), None]
    );
    for _ in 0..MAX_HISTORY {
        write(&mut memory, 5, "a", PUT);
    }
    assert_eq!(memory.changed_keys(LogIndex(3)), None);
}

#[test]
fn pages_cover_the_history_and_what_is_older_is_missed() {
    let mut memory = memory(None);
    // Three keys an entry. One of the first entry's drops out.
    for nth in 0..=MAX_HISTORY as u64 {
        write(&mut memory, 2 + nth / 3, &format!("a{nth}"), PUT);
    }
    assert!(matches!(changes(&memory, 1), Changes::Missed { .. }));
    let (mut after, mut seen) = (2, 0);
    while let Changes::Keys { to, keys } = changes(&memory, after)
        && to.0 > after
    {
        assert!(keys.len() <= 1_002);
        (after, seen) = (to.0, seen + keys.len());
    }
    assert_eq!(seen, MAX_HISTORY - 2);
}

#[test]
fn shortening_leaves_all_short_names_and_the_latest_long_ones() {
    for (len, kept) in [
        (128, MAX_HISTORY),
        (1_024, SHORT_HISTORY_NAME_BYTES / 1_024),
    ] {
        let mut memory = memory(None);
        let last = 2 * MAX_HISTORY as u64;
        for index in 2..=last {
            write(&mut memory, index, &format!("{index:a>len$}"), PUT);
        }
        let known = |memory: &CacheStore, count: usize| {
            let changed = memory.changed_keys(LogIndex(last - count as u64));
            changed.map(|(_, keys)| keys.len())
        };
        assert_eq!(known(&memory, MAX_HISTORY), Some(MAX_HISTORY));
        memory.shorten_history();
        assert_eq!(known(&memory, kept), Some(kept));
        assert_eq!(known(&memory, kept + 1), None);
    }
}

#[test]
fn a_snapshot_has_no_history() {
    let mut memory = memory(None);
    write(&mut memory, 2, "a", PUT);
    let mut memory: CacheStore = decode_versioned(&encode_versioned(&memory)).unwrap();
    assert_eq!(changes(&memory, 1), Changes::NoPosition);
    execute(&mut memory, 3, CacheCommand::Forget);
    let (to, keys) = (LogIndex(3), Vec::new());
    assert_eq!(changes(&memory, 1), Changes::Missed { to });
    assert_eq!(changes(&memory, 2), Changes::Keys { to, keys });
}

#[test]
fn a_value_that_is_left_to_redis_does_not_look_deleted() {
    let mut memory = memory(Some(Redis {
        url: Text::default(),
        password: Password::default(),
        authorities: Text::default(),
        identity: Password::default(),
        prefix: Text::default(),
    }));
    write(&mut memory, 2, "a", PUT);
    let (namespace, to, key) = (NAMESPACE, Change(1), key("a"));
    execute(&mut memory, 3, CacheCommand::Saved { namespace, to });
    let version = memory.get(&key).version;
    execute(&mut memory, 4, CacheCommand::Release { key, version });
    assert_eq!(changes(&memory, 1), Changes::Missed { to: LogIndex(4) });
}
