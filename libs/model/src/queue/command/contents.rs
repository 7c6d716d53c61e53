//! What is inside a command: another command, or bodies.
//!
//! Invariant: applying a command counts exactly the bodies that [`QueueCommand::bodies`] lists.

use super::{FollowUp, MovedMessage, NewMessage, QueueCommand};
use crate::types::body::Body;

impl QueueCommand {
    /// The command inside [`Self::InOrder`], [`Self::WithFormerIds`], [`Self::WithCancelIds`] and [`Self::HoldingKeys`],
    /// or else this one.
    #[must_use]
    pub const fn unwrapped(&self) -> &Self {
        if let Self::InOrder(command, _)
        | Self::WithFormerIds(command, _)
        | Self::Scheduled(command, ..)
        | Self::WithCancelIds(command, _)
        | Self::HoldingKeys(command) = self
        {
            return command.unwrapped();
        }
        self
    }

    /// The bodies that come with it, in order.
    pub fn bodies(&self) -> impl Iterator<Item = Body> + '_ {
        let (mut published, mut moved, mut following): (
            &[NewMessage],
            &[MovedMessage],
            &[FollowUp],
        ) = (&[], &[], &[]);
        match self.unwrapped() {
            Self::Publish { messages, .. } | Self::ReceiveFollowUps { messages, .. } => {
                published = messages;
            }
            Self::ReceiveMoved { messages, .. } => moved = messages,
            Self::AckWithFollowUps { follow_ups, .. } => following = follow_ups,
            Self::Set { .. }
            | Self::Remove { .. }
            | Self::OpenProducer { .. }
            | Self::CloseProducer { .. }
            | Self::InOrder(..)
            | Self::WithFormerIds(..)
            | Self::WithCancelIds(..)
            | Self::CancelDelayed { .. }
            | Self::HoldingKeys(_)
            | Self::Scheduled(..)
            | Self::ExtendForAttempt { .. }
            | Self::Attach { .. }
            | Self::Detach { .. }
            | Self::Offer { .. }
            | Self::Settle { .. }
            | Self::OfferFor { .. }
            | Self::OfferWithSqs { .. }
            | Self::ForgetIds { .. }
            | Self::LimitRows(_)
            | Self::LimitLeases(_)
            | Self::IndexKeys { .. }
            | Self::SetKeyWindow(_)
            | Self::MarkOldest { .. }
            | Self::SettleWithErrors { .. }
            | Self::RedriveEach { .. }
            | Self::MoveEach { .. }
            | Self::DropEach { .. }
            | Self::PurgeAll { .. }
            | Self::SettleBySequence { .. }
            | Self::ExpireDue
            | Self::ConfirmMoves { .. }
            | Self::AbandonMoves { .. }
            | Self::Redrive { .. }
            | Self::Purge { .. } => {}
        }
        let published = published.iter().map(|it| it.body);
        let moved = moved.iter().map(|it| it.body);
        let following = following.iter().map(|it| it.message.body);
        published.chain(moved).chain(following)
    }
}
