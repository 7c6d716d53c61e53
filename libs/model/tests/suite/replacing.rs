//! A restore replaces only what holds no client's data, and nothing of that comes back.

use lockstep_model::{
    Answer, Batch, CacheCommand, CacheRefusal, Command, DecodeError, FencingToken, LogIndex,
    Machine, MetaRefusal, Millis, Outcome, Query, QueueCommand, QueueRefusal, Refusal, Reply,
    ShardId, ShardTime, Timestamp,
    backup::{
        BackupId, BackupQuery, Base, Begin, Found, PartialCommand, Phase, Piece, Resource,
        RestoreCommand, RestoreId,
    },
    body::Body,
    cache::{id::NamespaceId, store::Definition},
    codec::{Decode as _, FORMAT_VERSION, Reader, decode_versioned, encode_versioned},
    queue::{
        self,
        command::NewMessage,
        id::{MessagePriority, PartitionId, PartitionNumber, QueueId},
    },
};

const QUEUE: QueueId = QueueId(1);
const BACKUP: BackupId = BackupId(7);

/// A data shard that goes through its snapshot after every command.
struct Shard(Machine, u64);

impl Shard {
    fn with_queue() -> Self {
        let mut shard = Self(Machine::new_data(ShardId(1)), 0);
        assert_eq!(shard.refusal(define(QUEUE)), None);
        shard
    }

    fn refusal(&mut self, command: impl Into<Command>) -> Option<Refusal> {
        let (at, wall, commands) = (ShardTime(0), Timestamp(0), vec![command.into()]);
        let batch = Batch::decode(&Batch { at, wall, commands }.encode()).unwrap();
        self.1 += 1;
        let outcome = self.0.apply(LogIndex(self.1), batch).outcomes.pop();
        self.0 = Machine::restore(&self.0.snapshot()).unwrap();
        let Some(Outcome::Done(Reply::Refused(refusal))) = outcome else {
            return None;
        };
        Some(refusal)
    }

    fn base(&self) -> Option<Base> {
        let Answer::Backup(answer) = self.0.query(&Query::Backup(BackupQuery::Summary)) else {
            panic!("no answer")
        };
        let Found::Summary(summary) = answer.found else {
            panic!("no summary")
        };
        summary.restore.map(|it| it.base())
    }
}

fn define(queue: QueueId) -> QueueCommand {
    let definition = queue::Definition {
        partitions: 1,
        hosted: [PartitionNumber(0)].into(),
        ..queue::Definition::default()
    };
    QueueCommand::Set {
        queue,
        revision: 1,
        definition,
    }
}

fn publish() -> QueueCommand {
    QueueCommand::Publish {
        partition: PartitionId {
            queue: QUEUE,
            number: PartitionNumber(0),
        },
        producer: None,
        messages: vec![NewMessage {
            body: Body {
                length: 1,
                checksum: 0,
            },
            key: None,
            priority: MessagePriority::default(),
            delay: Millis(0),
            ttl: None,
            id: None,
            number: None,
        }],
    }
}

fn base(nth: u64) -> Base {
    decode_versioned(&encode_versioned(&(nth << 32))).unwrap()
}

fn replace(backup: BackupId, base: Base) -> RestoreCommand {
    let begin = Begin {
        backup,
        phase: Phase::Importing,
        tokens_above: FencingToken(100),
        terms_before: None,
        history: Millis(0),
    };
    RestoreCommand::Replace { begin, base }
}

#[test]
fn a_fence_holds_writers_off_and_a_message_keeps_a_restore_out() {
    let (mut shard, backup) = (Shard::with_queue(), BACKUP);
    assert_eq!(shard.refusal(RestoreCommand::Fence { backup }), None);
    let unknown = Some(QueueRefusal::NoQueue { queue: QUEUE }.into());
    assert_eq!(shard.refusal(publish()), unknown);
    assert_eq!(shard.refusal(RestoreCommand::Unfence), None);
    assert_eq!(shard.refusal(publish()), None);
    let fence = RestoreCommand::Fence { backup };
    for command in [RestoreCommand::Check, fence, replace(backup, base(1))] {
        assert_eq!(shard.refusal(command), Some(MetaRefusal::HoldsData.into()));
    }
    assert_eq!(shard.base(), None);
}

#[test]
fn the_fence_of_a_partial_restore_stands_until_that_ends_and_never_again() {
    let mut shard = Shard::with_queue();
    let fence = |restore| PartialCommand::Fence {
        restore: RestoreId(restore),
        resources: [Resource::Queue(QUEUE)].into(),
    };
    let closed = Some(QueueRefusal::QueueClosed { queue: QUEUE }.into());
    assert_eq!([1, 2].map(|it| shard.refusal(fence(it))), [None, None]);
    for restore in [1, 2] {
        assert_eq!(shard.refusal(publish()), closed);
        assert_eq!(
            shard.refusal(PartialCommand::Forget(RestoreId(restore))),
            None
        );
    }
    let late = Some(MetaRefusal::RestoreUnfinished.into());
    assert_eq!(shard.refusal(fence(1)), late);
    assert_eq!(shard.refusal(publish()), None);
}

#[test]
fn nothing_from_before_a_replacement_is_accepted_after_it() {
    let mut shard = Shard::with_queue();
    for (backup, nth) in [(BackupId(6), 1), (BACKUP, 2), (BACKUP, 2)] {
        assert_eq!(shard.refusal(replace(backup, base(nth))), None);
    }
    assert_eq!(shard.base(), Some(base(2)));
    let gone = |queue| Some(QueueRefusal::QueueGone { queue }.into());
    assert_eq!(shard.refusal(publish()), gone(QUEUE));
    assert_eq!(shard.refusal(define(QueueId(2))), gone(QueueId(2)));
    assert_eq!(shard.refusal(define(QueueId(base(2).get() + 1))), None);
    let namespace = NamespaceId(base(1).get() + 1);
    let set = CacheCommand::Set {
        namespace,
        revision: 1,
        definition: Definition::default(),
    };
    let gone = Some(CacheRefusal::NamespaceGone { namespace }.into());
    assert_eq!(shard.refusal(set), gone);
    let import = |nth| RestoreCommand::Import {
        step: base(nth).get() + 1,
        piece: Piece::LockRecords(Vec::new()),
        bodies: Vec::new(),
    };
    // The late publish has not ended the import.
    assert_eq!(shard.refusal(import(2)), None);
    for outdated in [import(1), replace(BackupId(6), base(1))] {
        let refused = Some(MetaRefusal::RestoreUnfinished.into());
        assert_eq!(shard.refusal(outdated), refused);
    }
}

#[test]
fn backup_formats_get_no_new_piece() {
    let (format_3, added_in_4) = (vec![1, 2, 3, 4, 5, 6, 60, 90, 100, 110], vec![140]);
    let added_in_5 = vec![180];
    let is_known = |tag: &u8| {
        let decoded = Piece::decode_from(&mut Reader::new(&[*tag]));
        !matches!(decoded, Err(DecodeError::UnknownTag { .. }))
    };
    assert_eq!(
        (FORMAT_VERSION, (0..=u8::MAX).filter(is_known).collect()),
        (6, [format_3, added_in_4, added_in_5].concat()),
        "releases read these pieces as backup formats 3 to 5: a file with another needs a new number, in \
         clients/cli/src/backup_file.rs"
    );
}
