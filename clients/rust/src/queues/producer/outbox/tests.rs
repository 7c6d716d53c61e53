use std::sync::Arc;

use lockstep_proto::queue::v1::{Duplicate, Failure, Stored};
use tokio::sync::{Semaphore, oneshot::Receiver};
use tonic::Code;

use super::{
    requests::{MAX_BYTES, MAX_MESSAGES},
    *,
};

const SPARE: u64 = 99;

type Result = std::result::Result<Published, PublishError>;

struct Fixture {
    outbox: Outbox,
    room: Arc<Semaphore>,
    start: LeaseTime,
}

impl Fixture {
    fn new() -> Self {
        Self {
            outbox: Outbox::new(7),
            room: Arc::new(Semaphore::new(1_000)),
            start: LeaseTime::now(),
        }
    }

    fn push(&mut self, data: &str) -> Receiver<Result> {
        self.push_bytes(data, data.len())
    }

    fn push_bytes(&mut self, data: &str, bytes: usize) -> Receiver<Result> {
        let (result, answer) = oneshot::channel();
        self.outbox.push(Submission {
            message: Message {
                data: data.to_owned().into(),
                ..Message::default()
            },
            bytes,
            started: self.start,
            result,
            failures: Arc::default(),
            room: Arc::clone(&self.room).try_acquire_owned().unwrap(),
        });
        answer
    }

    /// The next request: its producer, its floor, and its messages with their numbers.
    fn request(&mut self) -> (u64, u64, Vec<(u64, String)>) {
        let request = self.outbox.request("q").unwrap();
        let messages = request.messages.into_iter().map(|message| {
            let data = String::from_utf8(message.data.to_vec()).unwrap();
            (message.number, data)
        });
        (
            request.producer_id,
            request.answered_below,
            messages.collect(),
        )
    }

    /// The next pipelined request: what it follows, its floor, and its numbers.
    fn pipelined(&mut self) -> Option<(u64, u64, Vec<u64>)> {
        let (request, follows) = self.outbox.pipelined("q", self.start)?;
        let numbers = request.messages.iter().map(|message| message.number);
        Some((follows, request.answered_below, numbers.collect()))
    }

    fn answer(&mut self, answers: impl IntoIterator<Item = Answer>) -> Option<Duration> {
        let results = answers.into_iter().map(|answer| PublishResult {
            result: Some(answer),
        });
        let now = self.start;
        self.outbox.answered(results.collect(), now, SPARE)
    }
}

fn stored(sequence: u64) -> Answer {
    Answer::Stored(Stored {
        partition: 1,
        sequence,
    })
}

fn failure(code: Code, reason: &str) -> Answer {
    Answer::Failure(Failure {
        code: code.into(),
        reason: reason.to_owned(),
        ..Failure::default()
    })
}

fn named(messages: &[(u64, &str)]) -> Vec<(u64, String)> {
    let messages = messages.iter();
    messages
        .map(|(number, data)| (*number, (*data).to_owned()))
        .collect()
}

#[test]
fn what_comes_while_a_request_is_under_way_goes_with_the_next_one() {
    let mut fixture = Fixture::new();
    let mut first = fixture.push("a");
    assert_eq!(fixture.request(), (7, 1, named(&[(1, "a")])));
    let mut second = fixture.push("b");
    let mut third = fixture.push("c");
    assert_eq!(fixture.answer([stored(5)]), None);
    let place = Published::Stored {
        partition: 1,
        sequence: 5,
    };
    assert_eq!(first.try_recv().unwrap(), Ok(place));
    assert_eq!(fixture.outbox.answered_below(), 1);
    assert_eq!(fixture.request(), (7, 2, named(&[(2, "b"), (3, "c")])));
    let duplicate = Answer::Duplicate(Duplicate::default());
    let full = failure(Code::InvalidArgument, "MESSAGE_TOO_LARGE");
    assert_eq!(fixture.answer([duplicate, full]), None);
    assert_eq!(second.try_recv().unwrap(), Ok(Published::Duplicate));
    let refused = third.try_recv().unwrap();
    assert!(
        matches!(refused, Err(PublishError::Refused(_))),
        "{refused:?}"
    );
    assert_eq!(fixture.room.available_permits(), 1_000);
    fixture.outbox.close();
    assert!(fixture.outbox.is_done());
}

/// The floor must not pass a message that may come again: its number would be forgotten, and the message
/// refused.
#[test]
fn a_message_that_has_to_be_sent_again_keeps_its_number_and_its_place() {
    let mut fixture = Fixture::new();
    let answers = ["a", "b", "c"].map(|data| fixture.push(data));
    fixture.request();
    let no_leader = || failure(Code::Unavailable, "NO_LEADER");
    assert!(
        fixture
            .answer([stored(1), no_leader(), stored(2)])
            .is_some()
    );
    let _last = fixture.push("d");
    assert_eq!(fixture.request(), (7, 2, named(&[(2, "b"), (4, "d")])));
    fixture.outbox.unanswered("gone");
    assert_eq!(fixture.request(), (7, 2, named(&[(2, "b"), (4, "d")])));
    assert_eq!(fixture.answer([stored(3), stored(4)]), None);
    for mut answer in answers {
        assert!(answer.try_recv().unwrap().is_ok());
    }
}

#[test]
fn requests_are_bounded_in_messages_and_bytes() {
    let mut fixture = Fixture::new();
    let half = MAX_BYTES / 2;
    let _answers = [half, half, MAX_BYTES + 1, 1].map(|bytes| fixture.push_bytes("m", bytes));
    for count in [1, 1, 1, 1] {
        assert_eq!(fixture.request().2.len(), count);
        fixture.answer((0..count).map(|_| stored(1)));
    }
    fixture.room = Arc::new(Semaphore::new(MAX_MESSAGES + 1));
    let _many: Vec<_> = (0..=MAX_MESSAGES).map(|_| fixture.push("m")).collect();
    assert_eq!(fixture.request().2.len(), MAX_MESSAGES);
}

#[test]
fn what_is_given_up_says_whether_it_may_be_stored() {
    let mut fixture = Fixture::new();
    let [mut silent, mut refused, mut unsent] =
        ["silent", "refused", "unsent"].map(|data| fixture.push(data));
    fixture.request();
    let full = || failure(Code::ResourceExhausted, "OVERLOADED");
    let unknown = failure(Code::Unknown, "UNKNOWN_OUTCOME");
    fixture.answer([unknown, full(), full()]);
    fixture.outbox.pending[2].last = None;
    fixture.outbox.expire(fixture.start + PUBLISH_LIMIT / 2);
    assert!(silent.try_recv().is_err(), "there is time left");
    fixture.outbox.expire(fixture.start + PUBLISH_LIMIT);
    let error = silent.try_recv().unwrap().unwrap_err();
    assert!(
        matches!(error, PublishError::UnknownOutcome { .. }),
        "{error}"
    );
    let error = refused.try_recv().unwrap().unwrap_err();
    assert!(matches!(error, PublishError::Refused(_)), "{error}");
    let error = unsent.try_recv().unwrap().unwrap_err();
    assert!(matches!(error, PublishError::Unreachable { .. }), "{error}");
}

/// A partition forgets a producer that it has not heard of for an hour, which happens to those that
/// publish there now and then.
#[test]
fn a_forgotten_producer_takes_another_id_for_what_cannot_be_stored_yet() {
    let mut fixture = Fixture::new();
    let mut in_doubt = fixture.push("a");
    fixture.request();
    fixture.outbox.unanswered("gone");
    let mut fresh = fixture.push("b");
    fixture.request();
    let forgotten = || failure(Code::FailedPrecondition, "PRODUCER_FORGOTTEN");
    assert!(fixture.answer([forgotten(), forgotten()]).is_some());
    let error = in_doubt.try_recv().unwrap().unwrap_err();
    assert!(
        matches!(error, PublishError::UnknownOutcome { .. }),
        "{error}"
    );
    assert_eq!(fixture.request(), (SPARE, 1, named(&[(1, "b")])));
    assert_eq!(fixture.answer([stored(1)]), None);
    assert!(fresh.try_recv().unwrap().is_ok());
}

#[test]
fn a_message_that_is_given_up_takes_the_later_ones_of_its_key_along() {
    let mut fixture = Fixture::new();
    let _first = fixture.push("first");
    fixture.request();
    fixture.answer([failure(Code::ResourceExhausted, "OVERLOADED")]);
    let end = fixture.start + PUBLISH_LIMIT;
    fixture.start = fixture.start + PUBLISH_LIMIT / 2;
    let [mut second, _other] = ["second", "other"].map(|data| fixture.push(data));
    for (pending, key) in fixture.outbox.pending.iter_mut().zip(["k", "k", "l"]) {
        pending.submission.message.key = key.to_owned();
    }
    fixture.outbox.expire(end);
    let error = second.try_recv().unwrap().unwrap_err();
    assert!(matches!(error, PublishError::Refused(_)), "{error}");
    assert_eq!(fixture.request(), (7, 2, named(&[(2, "other")])));
}

#[test]
fn a_producer_stays_known_if_a_request_of_its_may_still_arrive() {
    let mut fixture = Fixture::new();
    let _answer = fixture.push("a");
    fixture.request();
    assert_eq!(fixture.outbox.forgettable(), Some(7));
    fixture.outbox.unanswered("gone");
    fixture.request();
    fixture.answer([stored(1)]);
    assert_eq!(fixture.outbox.forgettable(), None);
}

#[test]
fn small_requests_are_pipelined_up_to_a_bound() {
    let mut fixture = Fixture::new();
    let mut answers = vec![fixture.push("a")];
    fixture.request();
    assert_eq!(fixture.pipelined(), None);
    let bound = MAX_UNDER_WAY as u64;
    for number in 2..=bound + 1 {
        answers.push(fixture.push("a"));
        let expected = (number <= bound).then(|| (number - 1, 1, vec![number]));
        assert_eq!(fixture.pipelined(), expected);
    }
    assert_eq!(fixture.answer([stored(1)]), None);
    assert_eq!(fixture.pipelined(), Some((bound, 2, vec![bound + 1])));
    for sequence in 2..=bound + 1 {
        assert_eq!(fixture.answer([stored(sequence)]), None);
    }
    for (sequence, mut answer) in (1..).zip(answers) {
        let partition = 1;
        assert_eq!(
            answer.try_recv().unwrap(),
            Ok(Published::Stored {
                partition,
                sequence
            })
        );
    }
    assert!(!fixture.outbox.awaits_answer());
}

#[test]
fn behind_many_messages_the_next_ones_wait_unless_the_request_is_full() {
    let mut fixture = Fixture::new();
    let _answers: Vec<_> = (0..5).map(|_| fixture.push("a")).collect();
    fixture.request();
    let _large: Vec<_> = (0..12)
        .map(|_| fixture.push_bytes("b", MAX_BYTES / 10))
        .collect();
    assert_eq!(fixture.pipelined(), None);
    fixture.answer((1..=5).map(stored));
    assert_eq!(fixture.request().2.len(), 9);
    assert_eq!(fixture.pipelined(), Some((14, 6, vec![15, 16, 17])));
}

#[test]
fn after_a_refusal_all_requests_end_before_the_rest_is_sent_again_in_order() {
    let mut fixture = Fixture::new();
    let _first = (fixture.push("a"), fixture.push("b"));
    fixture.request();
    let (mut other_key, _behind) = (fixture.push("c"), fixture.push("d"));
    fixture.pipelined().unwrap();
    let _lost = fixture.push("e");
    fixture.pipelined().unwrap();
    let _new = fixture.push("f");
    let overloaded = failure(Code::Unavailable, "OVERLOADED");
    assert!(fixture.answer([stored(1), overloaded]).is_some());
    assert_eq!(fixture.pipelined(), None);
    let behind = failure(Code::Unavailable, "OUT_OF_ORDER");
    assert!(fixture.answer([stored(9), behind]).is_some());
    assert!(other_key.try_recv().unwrap().is_ok());
    assert_eq!(fixture.outbox.answered_below(), 1);
    fixture.outbox.unanswered("cut");
    assert!(!fixture.outbox.awaits_answer());
    let again = named(&[(2, "b"), (4, "d"), (5, "e"), (6, "f")]);
    assert_eq!(fixture.request(), (7, 2, again));
    let _later = fixture.push("g");
    assert_eq!(fixture.pipelined(), None, "not behind a second try");
}

#[test]
fn a_message_that_is_given_up_behind_another_is_told_what_held_that_up() {
    let mut fixture = Fixture::new();
    let _first = fixture.push("a");
    fixture.request();
    let mut behind = fixture.push("b");
    fixture.pipelined().unwrap();
    fixture.answer([failure(Code::Unavailable, "OVERLOADED")]);
    fixture.answer([failure(Code::Unavailable, "OUT_OF_ORDER")]);
    fixture.outbox.expire(fixture.start + PUBLISH_LIMIT);
    let Err(PublishError::Refused(error)) = behind.try_recv().unwrap() else {
        panic!("it was not refused");
    };
    assert_eq!(error.reason, Reason::Overloaded);
}

/// The first try may still reach a new queue of the name.
#[test]
fn a_retry_that_finds_no_queue_has_an_unknown_outcome() {
    let mut fixture = Fixture::new();
    let (mut retried, mut invalid) = (fixture.push("a"), fixture.push("b"));
    fixture.request();
    fixture.outbox.unanswered("the node is frozen");
    let mut new = fixture.push("c");
    fixture.request();
    let gone = || failure(Code::NotFound, "QUEUE_NOT_FOUND");
    fixture.answer([
        gone(),
        failure(Code::InvalidArgument, "MESSAGE_TOO_LARGE"),
        gone(),
    ]);
    let errors =
        [&mut retried, &mut invalid, &mut new].map(|it| it.try_recv().unwrap().unwrap_err());
    assert!(
        matches!(
            errors,
            [
                PublishError::UnknownOutcome { .. },
                PublishError::Refused(_),
                PublishError::Refused(_)
            ]
        ),
        "{errors:?}"
    );
}
