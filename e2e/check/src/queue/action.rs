//! What can happen next, and the requests that are on their way.

use std::fmt;

use lockstep_model::queue::id::{
    ConsumerEpoch, DeliveryNumber, MoveNumber, PartitionId, ProducerSequence,
};

/// A message, counted from 0. Its body is that many bytes long, which identifies it wherever it goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Message(pub(super) u32);

/// A delivery, as its consumer names it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Receipt {
    pub(super) epoch: ConsumerEpoch,
    pub(super) number: DeliveryNumber,
    pub(super) message: Message,
}

/// What a consumer says of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Say {
    Ack,
    Nack,
    /// A nack with a delay of one tick.
    NackLater,
    Reject,
    Extend,
}

/// Once it is sent, it may be applied at any later time, any number of times, or never.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Request {
    /// The producer has the answers of all messages below the number.
    Publish(Message, PartitionId, ProducerSequence),
    Settle(Receipt, Say),
    Move(Move),
    Confirm(PartitionId, MoveNumber),
}

/// A message on its way to the dead-letter queue, or back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Move {
    pub(super) message: Message,
    pub(super) source: PartitionId,
    pub(super) number: MoveNumber,
    pub(super) confirmed_below: MoveNumber,
}

/// Whether the sender of a request learns what came of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    Arrives,
    IsLost,
}

/// Something that happens. Consumers are counted from 0.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Publish(Message),
    Apply(Request, Answer),
    Attach(usize),
    /// For one consumer, or for all in one command.
    Offer(Option<usize>),
    OfferAgain(usize),
    Receive(usize),
    Settle(usize, Receipt, Say),
    Cut(usize),
    Leave(usize),
    Move(Move),
    Redrive,
    Elect,
    Expire,
    Pass,
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Publish(message) => write!(f, "the producer sends {message:?}"),
            Self::Apply(request, Answer::Arrives) => write!(f, "{request:?} is applied"),
            Self::Apply(request, Answer::IsLost) => write!(f, "{request:?} is applied, unnoticed"),
            Self::Attach(at) => write!(f, "consumer {at} attaches"),
            Self::Offer(Some(at)) => write!(f, "the leader offers the credit of consumer {at}"),
            Self::Offer(None) => f.write_str("the leader offers all credit"),
            Self::OfferAgain(at) => write!(f, "the last offer for consumer {at} comes again"),
            Self::Receive(at) => write!(f, "consumer {at} receives a delivery"),
            Self::Settle(at, receipt, say) => {
                write!(f, "consumer {at} sends {say:?} of {receipt:?}")
            }
            Self::Cut(at) => write!(f, "consumer {at} loses its stream"),
            Self::Leave(at) => write!(f, "consumer {at} leaves"),
            Self::Move(it) => write!(f, "the leader sends {:?}", Request::Move(*it)),
            Self::Redrive => f.write_str("dead letters are redriven"),
            Self::Elect => f.write_str("another leader begins"),
            Self::Expire => f.write_str("the leader ends what is due"),
            Self::Pass => f.write_str("time passes"),
        }
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Publish(message, to, _) => write!(f, "{message:?} for partition {to}"),
            Self::Settle(receipt, say) => write!(f, "{say:?} of {receipt:?}"),
            Self::Move(it) => write!(f, "move {} of partition {}", it.number, it.source),
            Self::Confirm(source, number) => {
                write!(f, "the confirmation of move {number} of partition {source}")
            }
        }
    }
}

impl fmt::Debug for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} (receipt {}.{})",
            self.message, self.epoch, self.number
        )
    }
}
