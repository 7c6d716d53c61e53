//! What large collections cost in the log, how they are freed, and their way through a backup.

use lockstep_model::{
    Answer, CacheCommand, FencingToken, Millis, Query, Timestamp,
    backup::{BackupId, BackupQuery, Begin, Found, Moment, Phase, Piece, RestoreCommand},
    cache::{
        collection::Edit,
        id::{Kind, Term},
        operation::Ttl,
    },
    codec::{decode_versioned, encode_versioned},
};

use super::{
    naive::KINDS,
    shard::{NAMES, NAMESPACE, Shard, fill, key},
};

#[test]
fn whole_collections_change_with_few_log_bytes_and_are_freed_by_the_caller() {
    for kind in [Kind::List, Kind::SortedSet] {
        let mut shard = Shard::new();
        shard.run(|view| fill(view, b"a", kind, 10_000));
        assert!(shard.run(|view| fill(view, b"a", kind, 1)) < 100);
        assert!(shard.run(|view| view.rename(b"a", b"b").unwrap()) < 100);
        assert!(shard.run(|view| view.copy(b"b", b"c").unwrap()) < 100);
        assert!(shard.run(|view| view.copy(b"b", b"d").unwrap()) < 100);
        let trim = Edit::RemoveRange {
            start: 1,
            end: usize::MAX,
        };
        assert!(shard.run(|view| view.edit(b"b", kind, trim).unwrap()) < 100);
        assert_eq!(shard.machine.take_garbage().len(), 1);
        shard.run(|view| view.delete(b"c").unwrap());
        assert_eq!(shard.machine.take_garbage().len(), 1);
        let (key, then) = (key(b"d"), shard.base());
        let version = shard.memory().get(&key).version;
        shard.apply(CacheCommand::Expire { key, version, then });
        assert_eq!(shard.machine.take_garbage().len(), 1);
        assert_eq!(shard.used(), if kind == Kind::List { 225 } else { 257 });
    }
}

pub(super) fn export(shard: &mut Shard) -> Vec<Piece> {
    let (point, namespace) = (shard.machine.point(), NAMESPACE);
    let (mut pieces, mut cursor) = (Vec::new(), Some(None));
    while let Some(from) = cursor {
        let answer = point.query(&Query::Backup(BackupQuery::Collections { namespace, from }));
        let Ok(Answer::Backup(answer)) = decode_versioned(&encode_versioned(&answer)) else {
            panic!("no answer")
        };
        let Found::Collections { parts, next } = answer.found else {
            panic!("no page")
        };
        let taken = Moment {
            time: answer.now,
            wall: Timestamp(0),
        };
        pieces.push(Piece::Collections { taken, parts });
        cursor = next.map(Some);
    }
    pieces
}

pub(super) fn restore(pieces: &[Piece]) -> Shard {
    let mut shard = Shard::new();
    shard.apply(RestoreCommand::Begin(Begin {
        backup: BackupId(1),
        phase: Phase::Importing,
        tokens_above: FencingToken(1),
        terms_before: Some(Term(0)),
        history: Millis(0),
    }));
    for (step, piece) in (1..).zip(pieces) {
        let (piece, bodies) = (piece.clone(), Vec::new());
        assert!(
            shard.apply(RestoreCommand::Import {
                step,
                piece,
                bodies
            }) < 4 << 20
        );
    }
    shard
}

#[test]
fn a_backup_carries_collections_in_parts() {
    let mut shard = Shard::new();
    shard.run(|view| {
        for (name, kind) in NAMES.into_iter().zip(KINDS) {
            fill(view, name, kind, 17_000);
        }
        for rank in [0, 1, 500] {
            let name = &vec![7; 2 << 20];
            view.edit(b"b", Kind::List, Edit::Insert { rank, name })
                .unwrap();
        }
        view.set_ttl(b"b", Ttl::After(Millis(50))).unwrap();
    });
    let held = |shard: &Shard| NAMES.map(|name| shard.memory().found(&key(name)));
    let mut pieces = export(&mut shard);
    assert_eq!(pieces.iter().map(Piece::count).sum::<u64>(), 4);
    let restored = restore(&pieces);
    assert_eq!(
        (held(&restored), restored.used()),
        (held(&shard), shard.used())
    );

    let expired = pieces
        .iter_mut()
        .map(|it| it.age(Timestamp(60), |_| None).keys);
    assert_eq!(expired.sum::<u64>(), 1);
    // The first part of "a" is gone, as after an eviction.
    let left = held(&restore(&pieces[1..])).map(|it| it.value.is_some());
    assert_eq!(left, [true, false, true, false]);
}
