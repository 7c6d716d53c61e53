//! Dead letters and redrives: `node/src/service/queues/moves.rs` in small.
//!
//! Invariant: leaders take the moves from their shards' state, so a change of leaders is only another repetition.

use lockstep_model::{
    QueueCommand, QueueReply,
    queue::{
        command::{DeathReason, MoveCause, MovedMessage},
        id::{MessagePriority, Sequence},
    },
};

use super::{
    DEAD, WORK, World,
    producer::{body, is_stored},
};
use crate::queue::{
    Queueing,
    action::{Move, Request},
    mistake::Mistake,
};

const REJECTED: MoveCause = MoveCause::Dead {
    reason: DeathReason::Rejected,
    attempts: 1,
};

impl World {
    pub(super) fn send_move(&mut self, model: &Queueing, it: Move) {
        self.sent.insert(Request::Move(it));
        if model.has(Mistake::DroppedBeforeConfirmed) {
            self.sent.insert(Request::Confirm(it.source, it.number));
        }
    }

    /// True if the answer says that the message is stored.
    pub(super) fn store_moved(&mut self, model: &Queueing, it: Move) -> Option<bool> {
        let (partition, cause) = if it.source == DEAD {
            (WORK, MoveCause::Redrive)
        } else {
            (DEAD, REJECTED)
        };
        let message = MovedMessage {
            number: it.number,
            // Only people look at it.
            sequence: Sequence(0),
            cause,
            body: body(it.message),
            key: None,
            priority: MessagePriority::default(),
        };
        let receive = QueueCommand::ReceiveMoved {
            partition,
            source: it.source,
            confirmed_below: it.confirmed_below,
            messages: vec![message],
        };
        let step = self.apply(model, partition, receive)?;
        Some(is_stored(&step))
    }

    /// None if there is no dead letter.
    pub(super) fn redrive(&mut self, model: &Queueing) -> Option<()> {
        let redrive = QueueCommand::Redrive {
            partition: DEAD,
            below: Sequence(u64::MAX),
        };
        let step = self.apply(model, DEAD, redrive)?;
        matches!(step.reply, Some(QueueReply::Handled { count: 1.., .. })).then_some(())
    }
}
