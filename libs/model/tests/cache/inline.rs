//! Inline values: always the row's own body, and no part of the replicated state.

use lockstep_model::{
    Millis,
    body::{Body, BodyRef, BodySource},
    cache::{
        content::Answers,
        id::{CacheKey, CacheValue, NamespaceId, Version},
        operation::Ttl,
        store::{
            ALWAYS_INLINE_BYTES, CacheCommand, CacheStore, Definition, MAX_INLINE_BYTES, Place,
            command::{RowWrite, ValueWrite},
        },
        view::Value,
    },
    codec::{decode_versioned, encode_versioned},
};

struct OneBody<'a>(Option<&'a [u8]>);

impl BodySource for OneBody<'_> {
    fn bytes(&self, _: BodyRef) -> Option<&[u8]> {
        self.0
    }
}

/// Two replicas, of which one is given no bodies.
#[derive(Default)]
struct Replicas {
    memory: CacheStore,
    plain: CacheStore,
    place: Place,
}

impl Replicas {
    fn new() -> Self {
        let mut replicas = Self::default();
        for id in [1, 2] {
            let set = CacheCommand::Set {
                namespace: NamespaceId(id),
                revision: 1,
                definition: Definition::default(),
            };
            replicas.apply(set, None);
        }
        replicas
    }

    fn apply(&mut self, command: CacheCommand, body: Option<&[u8]>) {
        self.place.index.0 += 1;
        let expected = self.plain.execute(self.place, command.clone()).unwrap();
        let reply = self
            .memory
            .execute_with_bodies(self.place, command, &OneBody(body));
        assert_eq!(reply, Ok(expected));
    }

    fn write(&mut self, key: &CacheKey, value: ValueWrite, body: Option<&[u8]>) {
        let write = RowWrite {
            base: self.memory.get(key).version,
            version: Version {
                sequence: u64::MAX / 2 + self.place.index.0,
                ..Version::NONE
            },
            value,
            ttl: Ttl::After(Millis(self.place.index.0)),
            answers: Answers::default(),
        };
        let key = key.clone();
        self.apply(CacheCommand::Write { key, write }, body);
    }

    fn put(&mut self, key: &CacheKey, bytes: &[u8], has_room: bool) -> BodyRef {
        let (length, checksum) = (bytes.len() as u32, 0);
        let value = ValueWrite::Put(Body { length, checksum });
        self.write(key, value, has_room.then_some(bytes));
        self.memory.get(key).body.unwrap()
    }

    fn inline(&self, key: &CacheKey) -> Option<&[u8]> {
        assert_eq!(
            encode_versioned(&self.memory),
            encode_versioned(&self.plain)
        );
        self.memory.row(key.namespace(), key.name())?.inline
    }
}

#[test]
fn a_row_never_shows_an_earlier_value() {
    let (old, new) = (&[1; 100][..], &[2; 100][..]);
    for name_bytes in [1, 128, 129, 256, 8_000] {
        let mut replicas = Replicas::new();
        let key = CacheKey::long(NamespaceId(1), &vec![b'k'; name_bytes]).unwrap();
        let old_body = replicas.put(&key, old, true);
        replicas.write(&key, ValueWrite::Keep, Some(new));
        assert_eq!(replicas.inline(&key), Some(old));
        let loaded = Value::Loaded(CacheValue::new(old).unwrap());
        assert_eq!(replicas.memory.found(&key).value, Some(loaded));

        // A read of the old value ends after a write that found no room.
        let new_body = replicas.put(&key, new, false);
        replicas.memory.keep_inline(&key, old_body, old);
        assert_eq!(replicas.inline(&key), None);

        replicas.memory = decode_versioned(&encode_versioned(&replicas.memory)).unwrap();
        replicas.memory.keep_inline(&key, new_body, new);
        assert_eq!(replicas.inline(&key), Some(new));
        replicas.write(&key, ValueWrite::Remove, None);
        replicas.memory.keep_inline(&key, new_body, new);
        assert_eq!(replicas.inline(&key), None);
        replicas.put(&key, &[3; MAX_INLINE_BYTES + 1], true);
        assert_eq!(replicas.inline(&key), None);
        assert_eq!(replicas.memory.inline_bytes(), 0);
    }
}

#[test]
fn eviction_goes_through_all_namespaces_in_steps_and_waits_for_a_snapshot() {
    let mut replicas = Replicas::new();
    let key = |nth: u64| CacheKey::new(NamespaceId(1 + nth % 2), &nth.to_be_bytes()).unwrap();
    let small = &[1; ALWAYS_INLINE_BYTES][..];
    replicas.put(&key(0), small, true);
    for nth in 1..=5_000 {
        replicas.put(&key(nth), &[2; 100], true);
    }
    let snapshot = replicas.memory.point();
    assert!(!replicas.memory.evict_inline());
    assert_eq!(replicas.memory.inline_bytes(), 500_000);
    drop(snapshot);
    let steps = (0..9)
        .take_while(|_| replicas.memory.evict_inline())
        .count();
    assert_eq!((steps, replicas.memory.inline_bytes()), (3, 0));
    assert_eq!(
        [0, 1].map(|nth| replicas.inline(&key(nth))),
        [Some(small), None]
    );
}
