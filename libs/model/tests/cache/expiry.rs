//! Values whose time is over while somebody goes on writing them.

use lockstep_model::{
    LogIndex, Millis, ShardTime,
    body::Body,
    cache::{
        content::Answers,
        id::{CacheKey, GrantNumber, NamespaceId, Term, Version},
        memory::{
            CacheCommand, Definition, Memory, Place,
            command::{RowWrite, ValueWrite},
        },
        operation::Ttl,
    },
};

const NAMESPACE: NamespaceId = NamespaceId(1);

fn execute(memory: &mut Memory, at: u64, command: CacheCommand) {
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
        let mut memory = Memory::new();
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
