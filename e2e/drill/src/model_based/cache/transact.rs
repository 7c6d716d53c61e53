//! Sends operations as one transaction, and checks that all of them took effect or none.
//!
//! Invariant: as of [`super::calls`].

use std::time::Instant;

use lockstep_proto::cache::v1 as pb;

use super::{
    calls::{condition, decode, encode_operation},
    reference::{Namespace, Reply, key, name},
};
use crate::model_based::{
    deadline::Call,
    finding::{Stop, agree, answer},
    nodes::Node,
    program::{Condition, Operation},
};

/// What a transaction answers.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Committed(Vec<Reply>),
    Failed(Vec<u32>),
    Refused(String),
}

/// The conditions of the operations become those of the transaction.
pub(super) async fn transact(
    namespace: &mut Namespace,
    node: &Node,
    at: usize,
    operations: &[(u16, Operation)],
) -> Result<(), Stop> {
    let (mut conditions, mut bare) = (Vec::new(), Vec::new());
    for (number, operation) in operations.iter().copied() {
        let (operation, when) = match operation {
            Operation::Put(value, ttl, when) => {
                (Operation::Put(value, ttl, Condition::Always), when)
            }
            Operation::Delete(when) => (Operation::Delete(Condition::Always), when),
            Operation::Get | Operation::Increment(..) | Operation::Touch(_) => {
                (operation, Condition::Always)
            }
        };
        bare.push((number, operation));
        conditions.extend((when != Condition::Always).then_some((number, when)));
    }
    let guards = conditions.iter().map(|(number, when)| pb::KeyCondition {
        key: key(*number).into(),
        condition: condition(*when),
    });
    let request = pb::TransactRequest {
        namespace: name(at),
        conditions: guards.collect(),
        operations: bare
            .iter()
            .map(|(number, it)| encode_operation(*number, *it))
            .collect(),
        fence: None,
    };
    let sent = Instant::now();
    let seen = match answer(node.cache().transact(request).await)? {
        Err(reason) => Outcome::Refused(reason),
        Ok(done) if !done.committed => Outcome::Failed(done.failed_conditions),
        Ok(done) => {
            let replies = done.results.into_iter().map(|it| decode(it.result));
            Outcome::Committed(replies.collect::<Result<_, _>>()?)
        }
    };
    let mut after = namespace.clone();
    let expected = apply(&mut after, &conditions, &bare, Call::since(sent));
    let is_committed = matches!(expected, Outcome::Committed(_));
    if seen == Outcome::Refused("NAMESPACE_FULL".to_owned())
        && is_committed
        && namespace.may_refuse(&after)
    {
        return Ok(());
    }
    agree(
        "a transaction",
        &(operations, &expected),
        &(operations, &seen),
    )?;
    if is_committed {
        *namespace = after;
    }
    Ok(())
}

fn apply(
    namespace: &mut Namespace,
    conditions: &[(u16, Condition)],
    operations: &[(u16, Operation)],
    call: Call,
) -> Outcome {
    let failed = (0..)
        .zip(conditions)
        .filter(|(_, (number, when))| !namespace.holds(*number, *when));
    let failed: Vec<u32> = failed.map(|(at, _)| at).collect();
    if !failed.is_empty() {
        return Outcome::Failed(failed);
    }
    let mut replies = Vec::new();
    for (number, operation) in operations {
        let reply = namespace.apply(*number, *operation, call);
        if let Reply::Refused(reason) = reply {
            return Outcome::Refused(reason);
        }
        replies.push(reply);
    }
    Outcome::Committed(replies)
}
