use lockstep_proto::cache::v1::{
    ExecuteResponse, Get, GetResponse, Put, PutResponse, execute_stream_response::Outcome,
};
use tonic::Code;

use super::*;

const LIMIT: Duration = Duration::from_secs(10);

type Told = oneshot::Receiver<Result<Answer, CacheError>>;

struct Test {
    outbox: Outbox,
    room: Arc<tokio::sync::Semaphore>,
    now: LeaseTime,
}

impl Test {
    fn new() -> Self {
        Self {
            outbox: Outbox::new(7, LIMIT),
            room: Arc::new(tokio::sync::Semaphore::new(100_000)),
            now: LeaseTime::now(),
        }
    }

    fn push(&mut self, namespace: &str, key: &str, work: Work) -> Told {
        let (answer, told) = oneshot::channel();
        let room = Arc::clone(&self.room).try_acquire_owned().unwrap();
        self.outbox.push(Submission {
            namespace: namespace.into(),
            operation: Operation {
                key: key.as_bytes().to_vec().into(),
                identity: None,
                operation: Some(work),
                fence: None,
            },
            bytes: key.len(),
            started: self.now,
            answer,
            room,
        });
        told
    }

    fn get(&mut self, key: &str) -> Told {
        self.push("n", key, Work::Get(Get {}))
    }

    fn put(&mut self, key: &str) -> Told {
        self.push("n", key, Work::Put(Put::default()))
    }

    /// The next message: its number, its keys, and whether each is a repeat.
    fn next(&mut self) -> Option<(u64, Vec<(String, bool)>)> {
        let message = self.outbox.next(self.now)?;
        let operations = message.execute.unwrap().operations;
        let shown = operations.iter().map(|operation| {
            let key = String::from_utf8(operation.key.to_vec()).unwrap();
            let identity = operation.identity.unwrap_or_default();
            (key, identity.is_repeat)
        });
        Some((message.request_id, shown.collect()))
    }

    fn answer(&mut self, request_id: u64, outcome: Outcome) -> Option<String> {
        let response = ExecuteStreamResponse {
            request_id,
            outcome: Some(outcome),
            ..ExecuteStreamResponse::default()
        };
        self.outbox.answered(response, self.now)
    }
}

fn executed(answers: impl IntoIterator<Item = Answer>) -> Outcome {
    let results = answers.into_iter().map(|answer| OperationResult {
        result: Some(answer),
    });
    Outcome::Executed(ExecuteResponse {
        results: results.collect(),
        routing: None,
    })
}

fn failure(reason: &str) -> Failure {
    Failure {
        code: Code::FailedPrecondition.into(),
        reason: reason.to_owned(),
        ..Failure::default()
    }
}

fn fresh(keys: &[&str]) -> Vec<(String, bool)> {
    keys.iter().map(|key| ((*key).to_owned(), false)).collect()
}

#[test]
fn what_waits_shares_messages_but_reads_never_wait_for_writes() {
    let mut test = Test::new();
    let mut told = Vec::new();
    for key in ["a", "b"] {
        told.push(test.get(key));
        told.push(test.put(key));
    }
    told.push(test.push("other", "c", Work::Get(Get {})));
    assert_eq!(test.next(), Some((1, fresh(&["a", "b"]))), "reads");
    assert_eq!(test.next(), Some((2, fresh(&["c"]))), "another namespace");
    assert_eq!(test.next(), Some((3, fresh(&["a", "b"]))), "writes");
    assert_eq!(test.next(), None);
}

#[test]
fn messages_under_way_are_bounded_and_the_next_ones_fill() {
    let mut test = Test::new();
    let mut told = Vec::new();
    for _ in 0..WINDOW {
        told.push(test.get("k"));
        assert!(test.next().is_some());
    }
    for _ in 0..=MAX_OPERATIONS {
        told.push(test.get("k"));
    }
    assert_eq!(test.next(), None);
    let got = Answer::Get(GetResponse::default());
    test.answer(1, executed([got.clone()]));
    assert_eq!(test.next().unwrap().1.len(), MAX_OPERATIONS);
    assert_eq!(test.next(), None);
    test.answer(2, executed([got]));
    assert_eq!(test.next().unwrap().1.len(), 1);
    let answered = told.iter_mut().filter_map(|told| told.try_recv().ok());
    assert_eq!(answered.count(), 2);
}

#[test]
fn a_write_keeps_its_identity_until_its_outcome_is_known() {
    let mut test = Test::new();
    let mut told = test.put("a");
    let first = test.outbox.next(test.now).unwrap().execute.unwrap();
    test.outbox.lost("gone");
    let second = test.outbox.next(test.now).unwrap();
    let (first, again) = (&first.operations[0], &second.execute.unwrap().operations[0]);
    let identity = first.identity.unwrap();
    assert_eq!((identity.client_id, identity.is_repeat), (7, false));
    assert_eq!(
        again.identity,
        Some(Identity {
            is_repeat: true,
            ..identity
        })
    );
    let put = Answer::Put(PutResponse::default());
    test.answer(second.request_id, executed([put.clone()]));
    assert_eq!(told.try_recv().unwrap(), Ok(put));
    assert!(test.outbox.is_empty() && test.outbox.due().is_none());
}

/// A node that was stopped tells by it that a write comes too late.
#[test]
fn a_write_says_when_it_was_sent_and_when_it_is_given_up() {
    let mut test = Test::new();
    let _told = test.put("a");
    test.outbox.opened(test.now);
    let patience = |message: ExecuteStreamRequest| {
        let operation = message.execute.unwrap().operations.remove(0);
        operation.identity.unwrap().patience_ms
    };
    test.now = test.now + Duration::from_secs(4);
    let first = test.outbox.next(test.now).unwrap();
    assert_eq!(first.sent_ms, Some(3_996));
    assert_eq!(patience(first), 6_000);
    test.outbox.lost("gone");
    test.outbox.opened(test.now);
    let again = test.outbox.next(test.now).unwrap();
    assert_eq!(again.sent_ms, Some(0), "it is another node's clock");
    assert_eq!(patience(again), 6_000);
}

#[test]
fn a_write_that_is_given_up_on_its_way_may_have_taken_effect() {
    let mut test = Test::new();
    let mut sent = test.put("a");
    test.next().unwrap();
    let mut unsent = test.put("b");
    test.outbox.expire(test.now + LIMIT);
    let (after, last) = (LIMIT, "it was sent".to_owned());
    let unknown = CacheError::UnknownOutcome { after, last };
    assert_eq!(sent.try_recv().unwrap(), Err(unknown));
    let last = "it was not sent".to_owned();
    let unreachable = CacheError::Unreachable { after, last };
    assert_eq!(unsent.try_recv().unwrap(), Err(unreachable));
}

#[test]
fn an_error_says_whether_a_write_may_have_taken_effect() {
    let mut test = Test::new();
    let [mut forgotten, mut refused, mut silent] = ["a", "b", "c"].map(|key| test.put(key));
    let mut read = test.get("d");
    assert_eq!(test.next().unwrap().1, fresh(&["d"]));
    let (writes, _) = test.next().unwrap();
    let outcome = ["OUTCOME_FORGOTTEN", "NO_LEADER", "UNKNOWN_OUTCOME"];
    let outcome = outcome.map(|reason| Answer::Failure(failure(reason)));
    assert_eq!(test.answer(writes, executed(outcome)), None);
    let is_unknown =
        |told: &mut Told| matches!(told.try_recv(), Ok(Err(CacheError::UnknownOutcome { .. })));
    assert!(is_unknown(&mut forgotten));
    test.now = test.now + LIMIT;
    test.outbox.expire(test.now);
    assert!(is_unknown(&mut silent));
    assert!(matches!(
        refused.try_recv(),
        Ok(Err(CacheError::Refused(error))) if error.reason == Reason::NoLeader
    ));
    assert!(matches!(
        read.try_recv(),
        Ok(Err(CacheError::Unreachable { .. }))
    ));
    assert_eq!(test.room.available_permits(), 100_000);
}

#[test]
fn a_node_that_stops_is_left() {
    let mut test = Test::new();
    let _told = test.put("a");
    let (message, _) = test.next().unwrap();
    let elsewhere = test.answer(message, Outcome::Failure(failure("SHUTTING_DOWN")));
    assert!(elsewhere.is_some());
    test.now = test.now + Duration::from_secs(2);
    assert_eq!(test.next().unwrap().1, fresh(&["a"]), "it was not done");
}

#[test]
fn nobody_is_refused_for_the_sake_of_another() {
    let mut test = Test::new();
    let mut told = ["a", "b"].map(|key| test.put(key));
    let (message, _) = test.next().unwrap();
    let too_large = || Outcome::Failure(failure("VALUE_TOO_LARGE"));
    test.answer(message, too_large());
    let (first, keys) = test.next().unwrap();
    assert_eq!(keys, fresh(&["a"]));
    let (second, keys) = test.next().unwrap();
    assert_eq!(keys, fresh(&["b"]));
    test.answer(first, too_large());
    test.answer(second, executed([Answer::Put(PutResponse::default())]));
    let [first, second] = told.each_mut().map(|told| told.try_recv().unwrap());
    assert!(matches!(first, Err(CacheError::Refused(_))), "{first:?}");
    assert!(second.is_ok());
}

#[test]
fn an_answer_in_parts_ends_each_operation_by_itself_and_only_the_rest_is_sent_again() {
    let mut test = Test::new();
    let [mut first, mut second, mut third] = ["a", "b", "c"].map(|key| test.put(key));
    let (request_id, _) = test.next().unwrap();
    let busy = Answer::Failure(Failure {
        code: Code::Unavailable.into(),
        ..failure("OVERLOADED")
    });
    let part = ExecuteStreamResponse {
        request_id,
        outcome: Some(executed([Answer::Put(PutResponse::default()), busy])),
        indexes: vec![1, 2],
        now_ms: 0,
    };
    test.outbox.answered(part, test.now);
    assert!(second.try_recv().unwrap().is_ok());
    assert!(first.try_recv().is_err() && third.try_recv().is_err());
    assert!(test.outbox.waits_since().is_some());

    test.outbox.lost("cut");
    assert_eq!(test.next().unwrap().1, [("a".to_owned(), true)]);
    test.now = test.now + Duration::from_secs(2);
    assert_eq!(test.next().unwrap().1, fresh(&["c"]));
}

#[test]
fn only_a_caller_with_company_waits_for_more() {
    let mut test = Test::new();
    let _first = test.get("a");
    assert!(!test.outbox.expects_more());
    let _second = test.get("b");
    assert!(test.outbox.expects_more());
    let mut callers = Vec::new();
    while test.next().is_some() {
        assert!(!test.outbox.expects_more(), "all is sent");
        callers.push(test.get("c"));
    }
    assert!(!test.outbox.expects_more(), "the window is full");
}
