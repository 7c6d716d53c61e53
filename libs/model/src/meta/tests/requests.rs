//! Late copies of administrative requests.

use super::*;
use crate::meta::requests::{KeptAnswer, MAX_ANSWER_BYTES, MAX_BYTES, RequestId};

fn of(client: u64, serial: u64) -> RequestId {
    let client = (client, 0);
    RequestId { client, serial }
}

fn begin(id: RequestId, acked_below: u64) -> MetaCommand {
    MetaCommand::BeginRequest { id, acked_below }
}

fn answer(bytes: usize) -> KeptAnswer {
    KeptAnswer {
        fingerprint: 7,
        response: Some(vec![1; bytes]),
    }
}

fn finish(id: RequestId, answer: KeptAnswer) -> MetaCommand {
    MetaCommand::FinishRequest { id, answer }
}

/// Gives node 1 this machine.
fn step(id: RequestId, machine: &str) -> MetaCommand {
    let (node, machine) = (NodeId(1), machine.to_owned());
    let command = Box::new(MetaCommand::SetMachine { node, machine });
    MetaCommand::ForRequest { id, command }
}

fn machine(meta: &Meta) -> &str {
    &meta.machines().unwrap()[&NodeId(1)]
}

fn over(serial: u64) -> Reply {
    Reply::Refused(MetaRefusal::RequestOver { serial }.into())
}

#[test]
fn a_copy_of_an_answered_request_gets_the_answer_and_changes_nothing() {
    let (mut meta, first) = (quotas::at_version_5(), of(1, 1));
    assert_eq!(run(&mut meta, begin(first, 1)), Reply::Done);
    run(&mut meta, step(first, "first"));
    run(&mut meta, finish(first, answer(3)));
    run(&mut meta, step(of(2, 1), "later"));

    let mut meta: Meta = decode_versioned(&encode_versioned(&meta)).unwrap();
    run(&mut meta, finish(first, answer(4)));
    let answered = Reply::Meta(MetaReply::Answered(answer(3)));
    assert_eq!(run(&mut meta, begin(first, 1)), answered);
    assert_eq!(run(&mut meta, step(first, "first")), over(1));
    assert_eq!(machine(&meta), "later");
}

#[test]
fn a_request_ends_those_that_its_client_has_given_up_and_no_other() {
    let mut meta = quotas::at_version_5();
    assert_eq!(run(&mut meta, begin(of(1, 1), 1)), Reply::Done);
    assert_eq!(run(&mut meta, begin(of(1, 4), 3)), Reply::Done);
    assert_eq!(run(&mut meta, begin(of(1, 3), 1)), Reply::Done);
    run(&mut meta, step(of(1, 3), "awaited"));
    assert_eq!(run(&mut meta, step(of(1, 1), "begun")), over(1));
    assert_eq!(run(&mut meta, begin(of(1, 2), 1)), over(2));
    assert_eq!(machine(&meta), "awaited");
}

#[test]
fn a_full_table_forgets_the_client_that_was_heard_of_longest_ago() {
    let mut meta = quotas::at_version_5();
    for client in 0..(MAX_BYTES / MAX_ANSWER_BYTES) as u64 {
        run(&mut meta, finish(of(client, 1), answer(MAX_ANSWER_BYTES)));
        run(&mut meta, begin(of(0, 2), 1));
    }
    let is_over = |client| run(&mut meta, step(of(client, 1), "m")) == over(1);
    assert_eq!([0, 1, 2].map(is_over), [true, false, true]);
}

#[test]
fn commands_are_read_within_their_bounds() {
    let id = of(1, 1);
    let command = Box::new(step(id, "m"));
    for (command, is_valid) in [
        (begin(id, 1), true),
        (step(id, "m"), true),
        (finish(id, answer(MAX_ANSWER_BYTES)), true),
        (finish(id, answer(MAX_ANSWER_BYTES + 1)), false),
        (MetaCommand::ForRequest { id, command }, false),
    ] {
        let decoded = decode_versioned(&encode_versioned(&command)).ok();
        assert_eq!(decoded, is_valid.then_some(command));
    }
}
