//! Programs on a view, and the transaction that comes of them. The model check explores reservations.

use lockstep_model::{
    LogIndex, Millis, ShardTime,
    cache::{
        id::{CacheKey, CacheValue, GrantNumber, Kind, NamespaceId, Term, Version},
        operation::Ttl,
        store::{CacheCommand, CacheRefusal, CacheStore, Definition, Place, REPEAT_LIFE},
        view::{Entry, MAX_WRITTEN_BYTES, Undeclared, View, WriteError},
    },
    codec::{decode_versioned, encode_versioned},
};

const NAMESPACE: NamespaceId = NamespaceId(1);

struct Shard {
    memory: CacheStore,
    place: Place,
    keys: [CacheKey; 2],
}

impl Shard {
    fn new() -> Self {
        let mut shard = Self {
            memory: CacheStore::new(),
            place: Place::default(),
            keys: [b"a", b"b"].map(|name| CacheKey::new(NAMESPACE, name).unwrap()),
        };
        let set = CacheCommand::Set {
            namespace: NAMESPACE,
            revision: 1,
            definition: Definition {
                max_value_bytes: 9 << 20,
                ..Definition::default()
            },
        };
        shard.apply(set).unwrap();
        shard
    }

    fn apply(&mut self, command: CacheCommand) -> Result<(), CacheRefusal> {
        self.place.index = LogIndex(self.place.index.0 + 1);
        self.memory.execute(self.place, command).map(drop)
    }

    /// A view in which a program with both keys has begun.
    fn view(&self) -> View {
        let base = Version {
            term: Term(1),
            grant: GrantNumber(self.place.index.0),
            sequence: 0,
        };
        let found = self.keys.clone().map(|key| {
            let found = self.memory.found(&key);
            (key, found)
        });
        let definition = self.memory.definition(NAMESPACE).unwrap();
        let mut view = View::new(NAMESPACE, definition, found, base, self.place.at, 0);
        view.begin(&self.keys);
        view
    }

    fn commit(&mut self, view: View) -> Result<(), CacheRefusal> {
        self.apply(CacheCommand::Transact(view.finish(|_| 0).transaction))
    }

    fn run(&mut self, program: impl FnOnce(&mut View)) {
        let mut view = self.view();
        program(&mut view);
        self.commit(view).unwrap();
    }

    fn entry(&self, key: &[u8]) -> Entry {
        self.view().get(key).unwrap()
    }
}

fn put(view: &mut View, key: &[u8], bytes: &[u8]) {
    view.put(key, Kind::Bytes, bytes, Ttl::Unchanged).unwrap();
}

#[test]
fn a_program_sees_those_before_it_and_discards_only_its_own_writes() {
    let shard = Shard::new();
    let mut view = shard.view();
    put(&mut view, b"a", b"first");
    assert_eq!(view.growth(), 6);
    view.begin(&shard.keys[..1]);
    assert_eq!(view.get(b"b"), Err(Undeclared));
    let first = view.get(b"a").unwrap();
    put(&mut view, b"a", b"the second");
    put(&mut view, b"a", b"second");
    assert_eq!((view.growth(), view.written_bytes()), (1, 6));
    assert!(
        !view
            .get(b"a")
            .unwrap()
            .is_unchanged_since(first.version, true)
    );
    view.discard();
    assert_eq!(view.get(b"a"), Ok(first));
    let values = view.finish(|_| 0).values;
    assert_eq!(values, [CacheValue::new(b"first").unwrap()]);
}

#[test]
fn only_a_program_that_reads_needs_the_old_value() {
    let mut shard = Shard::new();
    shard.run(|view| view.put(b"a", Kind::Hash, b"old", Ttl::Never).unwrap());
    let mut view = shard.view();
    assert_eq!(view.kind(b"a"), Ok(Some(Kind::Hash)));
    view.set_ttl(b"a", Ttl::After(Millis(5))).unwrap();
    assert!(!view.lacks_values());
    view.get(b"a").unwrap();
    assert!(view.lacks_values());
    view.discard();
    view.load(&shard.keys[0], CacheValue::new(b"old").unwrap());
    view.begin(&shard.keys);
    let value = view.get(b"a").unwrap().value.unwrap();
    assert_eq!((value.as_bytes(), value.kind()), (&b"old"[..], Kind::Hash));
    assert_eq!(decode_versioned(&encode_versioned(&value)), Ok(value));
    view.set_ttl(b"a", Ttl::After(Millis(5))).unwrap();
    assert_eq!(view.finish(|_| 0).values, []);
}

#[test]
fn a_transaction_is_refused_whole_if_a_key_that_it_read_has_changed() {
    let mut shard = Shard::new();
    let mut late = shard.view();
    put(&mut late, b"a", b"late");
    shard.run(|view| put(view, b"b", b"other"));
    assert!(matches!(
        shard.commit(late),
        Err(CacheRefusal::Outdated { .. })
    ));
    assert_eq!(shard.entry(b"a"), Entry::default());
}

#[test]
fn a_value_that_has_expired_is_deleted_by_the_transaction_that_misses_it() {
    let mut shard = Shard::new();
    let ttl = Ttl::After(Millis(10));
    shard.run(|view| view.put(b"a", Kind::Bytes, b"1", ttl).unwrap());
    shard.place.at = ShardTime(9);
    shard.run(|view| put(view, b"a", b"2"));
    assert_eq!(shard.entry(b"a").ttl, Some(Millis(1)));
    shard.place.at = ShardTime(10);
    shard.run(|view| assert_eq!(view.kind(b"a"), Ok(None)));
    assert_eq!(shard.memory.found(&shard.keys[0]).value, None);
}

#[test]
fn a_watch_of_an_absent_key_sees_it_come_and_go_but_no_other_key() {
    let mut shard = Shard::new();
    let watched = shard.entry(b"a").version;
    let come_and_go = |shard: &mut Shard, key: &[u8]| {
        shard.run(|view| put(view, key, b"1"));
        shard.run(|view| assert_eq!(view.delete(key), Ok(true)));
    };
    come_and_go(&mut shard, b"b");
    assert!(shard.entry(b"a").is_unchanged_since(watched, false));
    come_and_go(&mut shard, b"a");
    assert!(!shard.entry(b"a").is_unchanged_since(watched, false));
    let watched = shard.entry(b"a").version;
    shard.place.at = shard.place.at.plus(REPEAT_LIFE);
    shard.apply(CacheCommand::Forget).unwrap();
    assert_eq!(shard.memory.next_due(), None);
    assert!(shard.entry(b"a").is_unchanged_since(watched, false));
}

#[test]
fn a_write_beyond_a_bound_changes_nothing() {
    let mut view = Shard::new().view();
    let (large, max) = (vec![0; (9 << 20) + 1], 9 << 20);
    let mut try_put = |key: &[u8], len, ttl| view.put(key, Kind::Bytes, &large[..len], ttl);
    let len = max + 1;
    assert_eq!(
        try_put(b"a", len, Ttl::Never),
        Err(WriteError::ValueTooLarge { len, max })
    );
    let forever = Ttl::After(Millis(u64::MAX));
    assert!(matches!(
        try_put(b"a", 1, forever),
        Err(WriteError::TtlTooLong { .. })
    ));
    assert_eq!(try_put(b"a", max, Ttl::Never), Ok(()));
    assert_eq!(try_put(b"a", max, Ttl::Never), Ok(()));
    let rest = MAX_WRITTEN_BYTES - max;
    assert_eq!(
        try_put(b"b", rest + 1, Ttl::Never),
        Err(WriteError::TooMuch)
    );
    assert_eq!(view.get(b"b"), Ok(Entry::default()));
}
