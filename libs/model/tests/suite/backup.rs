//! A partition is copied page by page from one shard into another.

use lockstep_model::{
    Answer, Batch, ClockCommand, Command, FencingToken, LogIndex, Machine, Millis, Outcome, Query,
    QueueAnswer, QueueCommand, QueueQuery, Refusal, Reply, ShardId, ShardTime, Timestamp,
    backup::{BackupId, BackupQuery, Begin, Expired, Found, Moment, Phase, Piece, RestoreCommand},
    body::{Body, BodyRef},
    queue::{
        Definition, KeyWindow,
        command::NewMessage,
        export::Cursor,
        id::{
            MessageId, MessagePriority, OrderingKey, PartitionId, PartitionNumber, QueueId,
            Sequence,
        },
        query::MessageView,
    },
};

const PARTITION: PartitionId = PartitionId {
    queue: QueueId(7),
    number: PartitionNumber(0),
};
const DAY: u64 = 86_400_000;
/// The Unix time at which the first cluster was founded.
const FOUNDED: u64 = 1_700_000_000_000;

struct Node {
    machine: Machine,
    index: u64,
    /// The Unix time at which its shard's time began.
    founded: u64,
}

impl Node {
    fn new(founded: u64) -> Self {
        let machine = Machine::new_data(ShardId(1));
        let mut node = Self {
            machine,
            index: 0,
            founded,
        };
        let definition = Definition {
            partitions: 1,
            hosted: [PARTITION.number].into(),
            ..Definition::default()
        };
        let set = QueueCommand::Set {
            queue: PARTITION.queue,
            revision: 1,
            definition,
        };
        node.apply(0, set);
        node
    }

    /// Goes through the encodings of the log and of snapshots.
    fn apply(&mut self, at: u64, command: impl Into<Command>) -> Reply {
        let batch = Batch {
            at: ShardTime(at),
            wall: Timestamp(self.founded + at),
            commands: vec![command.into()],
        };
        self.index += 1;
        let batch = Batch::decode(&batch.encode()).unwrap();
        let mut applied = self.machine.apply(LogIndex(self.index), batch);
        self.machine = Machine::restore(&self.machine.snapshot()).unwrap();
        match applied.outcomes.remove(0) {
            Outcome::Done(reply) => reply,
            Outcome::Pending => panic!("nothing here waits"),
        }
    }

    fn export(&self) -> Vec<RestoreCommand> {
        let (mut steps, mut cursor) = (Vec::new(), Some(Cursor::default()));
        while let Some(after) = cursor {
            let partition = PARTITION;
            let query = Query::Backup(BackupQuery::Messages { partition, after });
            let Answer::Backup(answer) = self.machine.query(&query) else {
                panic!("no answer");
            };
            let Found::Messages { items, next } = answer.found else {
                panic!("no page");
            };
            let taken = Moment {
                time: answer.now,
                wall: Timestamp(self.founded + answer.now.0),
            };
            let piece = Piece::Messages {
                partition,
                taken,
                items,
            };
            let bodies = piece.bodies().map(|place| body(place.length)).collect();
            let step = steps.len() as u64 + 1;
            steps.push(RestoreCommand::Import {
                step,
                piece,
                bodies,
            });
            cursor = next;
        }
        steps
    }

    /// Without the places of their bodies.
    fn messages(&self) -> Vec<MessageView> {
        let query = Query::Queue(QueueQuery::Peek {
            partition: PARTITION,
            after: Sequence(0),
            limit: 1_000,
        });
        let Answer::Queue(QueueAnswer::Messages(mut messages)) = self.machine.query(&query) else {
            panic!("no messages");
        };
        for message in &mut messages {
            let length = message.body.length;
            message.body = BodyRef {
                length,
                ..BodyRef::default()
            };
        }
        messages
    }
}

const fn body(length: u32) -> Body {
    Body {
        length,
        checksum: 0,
    }
}

/// Sixty messages of all kinds, a day apart, so large that they take several pages.
fn filled() -> Node {
    let mut node = Node::new(FOUNDED);
    // The later ones with keys are in the tail.
    node.apply(0, QueueCommand::SetKeyWindow(KeyWindow(4)));
    for nth in 0..60_u32 {
        let message = NewMessage {
            body: body(100_000 + nth),
            key: match nth % 5 {
                0 => OrderingKey::new("key").ok(),
                1 => Some(OrderingKey::new("key").unwrap().hashed()),
                _ => None,
            },
            priority: MessagePriority::new(u8::from(nth % 7 == 0)).unwrap(),
            delay: Millis(if nth % 11 == 0 { 200 * DAY } else { 0 }),
            ttl: (nth % 13 == 0).then_some(Millis(300 * DAY)),
            id: Some(MessageId::new(&nth.to_string()).unwrap()),
            number: None,
        };
        let publish = QueueCommand::Publish {
            partition: PARTITION,
            producer: None,
            messages: vec![message],
        };
        node.apply(u64::from(nth) * DAY, publish);
    }
    node
}

fn begin(backup: u64) -> RestoreCommand {
    RestoreCommand::Begin(Begin {
        backup: BackupId(backup),
        phase: Phase::Importing,
        tokens_above: FencingToken(9),
        terms_before: None,
        history: Millis(70 * DAY),
    })
}

#[test]
fn messages_keep_their_times_however_often_the_restore_begins_again() {
    let old = filled();
    let steps = old.export();
    assert!(steps.len() > 5, "{} pages", steps.len());
    // Its clock jumps to what the old one would show by now, so equal times are equal moments.
    let mut new = Node::new(FOUNDED + 70 * DAY);
    for done in 0..=steps.len() {
        for command in [begin(1)].iter().chain(&steps[..done]) {
            assert_eq!(new.apply(0, command.clone()), Reply::Done);
        }
    }
    assert_eq!(new.messages(), old.messages());
    assert!(matches!(new.apply(0, begin(2)), Reply::Refused(_)));
}

#[test]
fn a_piece_out_of_order_is_refused_and_changes_nothing() {
    let steps = filled().export();
    let mut new = Node::new(FOUNDED + 70 * DAY);
    let is_malformed = |reply| matches!(reply, Reply::Refused(Refusal::Malformed { .. }));
    assert!(is_malformed(new.apply(0, steps[0].clone())));
    new.apply(0, begin(1));
    assert_eq!(new.apply(0, steps[1].clone()), Reply::Done);
    let before = new.machine.snapshot();
    let mut late = steps[0].clone();
    if let RestoreCommand::Import { step, .. } = &mut late {
        *step = 3;
    }
    assert!(is_malformed(new.apply(0, late)));
    assert_eq!(new.machine.snapshot(), before);
}

#[test]
fn an_aged_piece_is_imported_alike_whatever_the_leader_s_clock_says() {
    let restore = |age: u64, leader: u64| {
        let (mut new, mut expired) = (Node::new(FOUNDED + leader * DAY), Expired::default());
        new.apply(0, begin(1));
        for mut step in filled().export() {
            if let RestoreCommand::Import { piece, .. } = &mut step {
                expired += piece.age(Timestamp(FOUNDED + age * DAY), |_| None);
            }
            assert_eq!(new.apply(0, step), Reply::Done);
        }
        let time = ShardTime(70 * DAY);
        new.apply(0, Command::Clock(ClockCommand::Advance { time }));
        (new.messages(), expired)
    };
    for leader in [0, 1_000] {
        assert_eq!(
            restore(70, leader),
            (filled().messages(), Expired::default())
        );
    }
    // Messages 0 and 13 are over their TTL by then; 11, 22, 33, 44 and 55 are due.
    let (left, expired) = restore(320, 0);
    assert_eq!((left.len(), expired.messages, expired.delays), (58, 2, 5));
}
