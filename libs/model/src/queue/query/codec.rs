//! The encoding of questions and answers, which nodes hand on to each other.

use super::{
    ConsumerView, MessageState, MessageView, PartitionView, QueueAnswer, QueueQuery, QueueView,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields, tagged},
    types::page::decode_limit,
};

tagged!(QueueQuery, "queue query", {
    1 => Describe { queue },
    2 => List { after, limit: decode_limit },
    3 => Peek { partition, after, limit: decode_limit },
    4 => Holds { partition, consumer, number },
    5 => Consumers { partition, after, limit: decode_limit },
    45 => Inspect { partition, after, limit: decode_limit, dead_only },
    60 => Received { queues, source },
    61 => Attempt { queue, id },
});

tagged!(QueueAnswer, "queue answer", {
    1 => Queue(queue),
    2 => Queues(queues),
    3 => Messages(messages),
    4 => Holds(is_held),
    5 => Consumers(consumers),
    45 => Inspected(messages),
    60 => Received(counts),
    61 => Attempted(leases),
});

fields!(QueueView {
    queue,
    revision,
    definition,
    now,
    partitions
});
fields!(PartitionView {
    partition,
    counts,
    totals,
    last_sequence,
    oldest,
    deliverable,
    follow_up_queues
});
fields!(MessageView {
    sequence,
    body,
    key,
    priority,
    attempts,
    since,
    expires,
    origin,
    state
});
fields!(ConsumerView {
    consumer,
    id,
    in_flight,
    next
});

tagged!(MessageState, "state of a message", {
    1 => Ready,
    2 => Delayed { due },
    3 => Leased { consumer, number, deadline },
    4 => Dead { reason },
    5 => Moving { to },
});
