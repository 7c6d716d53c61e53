//! The encoding of commands.
//!
//! Invariant: a tag keeps its meaning for ever.

use super::{
    DeathReason, DeliveryError, FollowUp, Head, MAX_MESSAGES, MAX_OFFERS, MAX_SPAN, MAX_VERDICTS,
    MessageVerdict, MoveCause, MovedMessage, NewMessage, Numbering, Offer, QueueCommand, Received,
    Settlement, SqsConsumers, SqsMode, Verdict,
};
use crate::{
    codec::{
        Decode, DecodeError, Encode, Reader, check_bounds, count_within, fields, tagged, within,
    },
    queue::definition::decode_visibility,
    types::id::Millis,
};

tagged!(QueueCommand, "queue command", {
    1 => Set { queue, revision, definition },
    2 => Remove { queue },
    3 => Publish { partition, producer, messages: count_within("number of messages", 1..=MAX_MESSAGES) },
    4 => OpenProducer { partition, producer },
    5 => Attach { partition, consumer, received },
    6 => Detach { partition, consumer },
    7 => Offer { partition, offers: count_within("number of offers", 1..=MAX_OFFERS) },
    8 => Settle { partition, consumer, verdicts: count_within("number of verdicts", 1..=MAX_VERDICTS) },
    9 => ExpireDue,
    10 => ReceiveMoved {
        partition,
        source,
        confirmed_below,
        messages: count_within("number of messages", 1..=MAX_MESSAGES),
    },
    11 => ConfirmMoves { partition, moves: count_within("number of moves", 1..=MAX_MESSAGES) },
    12 => AbandonMoves { partition, moves: count_within("number of moves", 1..=MAX_MESSAGES) },
    13 => Redrive { partition, below },
    14 => Purge { partition, below },
    18 => OfferFor { partition, head, offers: count_within("number of offers", 1..=MAX_OFFERS) },
    19 => MarkOldest { partition, consumer, number, oldest },
    20 => SettleWithErrors {
        partition,
        consumer,
        verdicts: count_within("number of verdicts", 1..=MAX_VERDICTS),
        errors: count_within("number of errors", 1..=MAX_VERDICTS),
    },
    21 => RedriveEach { partition, sequences: count_within("number of messages", 1..=MAX_MESSAGES) },
    22 => DropEach { partition, sequences: count_within("number of messages", 1..=MAX_MESSAGES) },
    25 => InOrder(command: decode_unnested, after),
    26 => CloseProducer { queue, producer },
    80 => PurgeAll { partition, below },
    81 => SettleBySequence { partition, verdicts: count_within("number of verdicts", 1..=MAX_VERDICTS) },
    82 => OfferWithSqs { partition, head, offers: count_within("number of offers", 1..=MAX_OFFERS), sqs },
    83 => ForgetIds { partition, below },
    90 => MoveEach { partition, sequences: count_within("number of messages", 1..=MAX_MESSAGES), to },
    100 => WithFormerIds(command: decode_without_ids, ids: count_within("number of ids", 1..=MAX_MESSAGES)),
    101 => LimitRows(limits),
    102 => HoldingKeys(command: decode_not_holding),
    103 => ExtendForAttempt {
        partition,
        consumer,
        numbers: count_within("number of deliveries", 1..=MAX_VERDICTS),
        by: decode_visibility,
        attempt,
    },
    104 => IndexKeys { partition, keys: count_within("number of keys", 1..=MAX_MESSAGES) },
    105 => SetKeyWindow(size),
    106 => WithCancelIds(command: decode_not_cancellable, ids: count_within("number of ids", 1..=MAX_MESSAGES)),
    107 => CancelDelayed { queue, id },
    108 => AckWithFollowUps { partition, consumer, follow_ups: count_within("number of follow-ups", 1..=MAX_VERDICTS) },
    109 => ReceiveFollowUps {
        partition,
        source,
        confirmed_below,
        messages: count_within("number of messages", 1..=MAX_MESSAGES),
    },
    110 => LimitLeases(limits),
    150 => Scheduled(command: decode_publish, schedule, time),
});

fields!(SqsConsumers {
    modes: count_within("number of consumers", 1..=MAX_OFFERS),
    wall
});

tagged!(SqsMode, "mode of an SQS consumer", {
    1 => Standard,
    2 => Fifo,
});

const IN_ORDER: u8 = 25;
const WITH_FORMER_IDS: u8 = 100;
const HOLDING_KEYS: u8 = 102;
const WITH_CANCEL_IDS: u8 = 106;

fn decode_unnested(input: &mut Reader<'_>) -> Result<Box<QueueCommand>, DecodeError> {
    decode_except(
        &[IN_ORDER, WITH_FORMER_IDS, HOLDING_KEYS, WITH_CANCEL_IDS],
        input,
    )
}

fn decode_without_ids(input: &mut Reader<'_>) -> Result<Box<QueueCommand>, DecodeError> {
    decode_except(&[WITH_FORMER_IDS, HOLDING_KEYS, WITH_CANCEL_IDS], input)
}

fn decode_not_holding(input: &mut Reader<'_>) -> Result<Box<QueueCommand>, DecodeError> {
    decode_except(&[HOLDING_KEYS, WITH_CANCEL_IDS], input)
}

fn decode_publish(input: &mut Reader<'_>) -> Result<Box<QueueCommand>, DecodeError> {
    const PUBLISH: u8 = 3;
    if input.clone().byte()? != PUBLISH {
        let what = "a scheduled command that publishes nothing";
        return Err(DecodeError::Inconsistent { what });
    }
    Decode::decode_from(input).map(Box::new)
}

fn decode_not_cancellable(input: &mut Reader<'_>) -> Result<Box<QueueCommand>, DecodeError> {
    decode_except(&[WITH_CANCEL_IDS], input)
}

/// Any command but these, so that damaged input cannot nest commands without end.
fn decode_except(tags: &[u8], input: &mut Reader<'_>) -> Result<Box<QueueCommand>, DecodeError> {
    match input.clone().byte()? {
        tag if tags.contains(&tag) => {
            let what = "queue command";
            Err(DecodeError::UnknownTag { what, tag })
        }
        _ => Decode::decode_from(input).map(Box::new),
    }
}

fields!(Numbering {
    producer,
    answered_below
});
fields!(Received { consumer, last });
fields!(DeliveryError { number, text });
fields!(FollowUp {
    number,
    to,
    message
});
fields!(MessageVerdict {
    sequence,
    consumer,
    number,
    settlement
});
fields!(Offer {
    consumer,
    number,
    credit
});
fields!(MovedMessage {
    number,
    sequence,
    cause,
    body,
    key,
    priority
});

fields!(NewMessage { body, key, priority, delay: decode_delay, ttl, id, number } check check_ttl);

fn check_ttl(message: &NewMessage) -> Result<(), DecodeError> {
    let check = |ttl: Millis| check_bounds("TTL in ms", ttl.0, 1, MAX_SPAN.0);
    message.ttl.map_or(Ok(()), check)
}

fn decode_delay(input: &mut Reader<'_>) -> Result<Millis, DecodeError> {
    within("delay in ms", Millis(0)..=MAX_SPAN)(input)
}

fields!(Verdict { from, to, settlement } check check_range);

fn check_range(verdict: &Verdict) -> Result<(), DecodeError> {
    let (from, to) = (verdict.from.0, verdict.to.0);
    check_bounds("last delivery of a range", to, from, u64::MAX)
}

tagged!(Settlement, "settlement", {
    1 => Ack,
    2 => Nack { delay: decode_delay },
    3 => Reject,
    4 => GiveBack,
    5 => Extend { by: decode_visibility },
    6 => Backoff,
});

tagged!(DeathReason, "reason of a death", {
    1 => MaxDeliveries,
    2 => Rejected,
});

tagged!(MoveCause, "cause of a move", {
    1 => Dead { reason, attempts },
    2 => Redrive,
    3 => Task { delay: decode_delay },
});

tagged!(Head, "head of a partition", {
    1 => Plain,
    2 => Urgent(priority),
    3 => Suspect,
});
