//! What names a delivery when it is settled.
//!
//! Invariant: a receipt names one lease of one message, for ever: when the lease is over it names nothing. Only one that
//! a front end has extended by the sequence goes on naming the message.

use std::fmt::Display;

use bytes::Bytes;
use lockstep_model::{
    codec::{Decode as _, Encode as _, Reader},
    queue::id::{ConsumerEpoch, DeliveryNumber, PartitionId, QueueId, Sequence},
};

use crate::error::fault::Fault;

/// See the module. Opaque to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Receipt {
    /// Where the message is.
    pub partition: PartitionId,
    /// Whose lease it is.
    pub consumer: ConsumerEpoch,
    /// Which of its deliveries.
    pub number: DeliveryNumber,
}

impl Receipt {
    /// As clients have it.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        self.partition.encode_into(&mut out);
        self.consumer.encode_into(&mut out);
        self.number.encode_into(&mut out);
        out.into()
    }

    /// Reads what a client gives back.
    ///
    /// # Errors
    /// If it is no receipt.
    pub fn decode(field: &str, bytes: &[u8]) -> Result<Self, Fault> {
        Self::decode_extended(field, bytes).map(|(receipt, _)| receipt)
    }

    /// A receipt that settles its message even after the lease is over.
    #[must_use]
    pub fn extended(receipt: &[u8], sequence: Sequence) -> Bytes {
        let mut out = receipt.to_vec();
        Some(sequence).encode_into(&mut out);
        out.into()
    }

    /// As [`Self::decode`], with the sequence if it is [`Self::extended`].
    ///
    /// # Errors
    /// If it is no receipt.
    pub fn decode_extended(
        field: impl Display,
        bytes: &[u8],
    ) -> Result<(Self, Option<Sequence>), Fault> {
        let mut input = Reader::new(bytes);
        let read = |input: &mut Reader<'_>| {
            let receipt = Self {
                partition: PartitionId::decode_from(input)?,
                consumer: ConsumerEpoch::decode_from(input)?,
                number: DeliveryNumber::decode_from(input)?,
            };
            let sequence: Option<Option<Sequence>> = match input.remaining() {
                0 => Some(None),
                _ => Option::decode_from(input)?.map(Some),
            };
            Ok::<_, lockstep_model::DecodeError>(sequence.map(|sequence| (receipt, sequence)))
        };
        let receipt = read(&mut input)
            .ok()
            .flatten()
            .filter(|_| input.remaining() == 0);
        receipt.ok_or_else(|| {
            Fault::invalid(
                field.to_string(),
                "must be the receipt of a delivery, unchanged",
            )
        })
    }
}

/// True if one of these receipts is of a later queue: then `queue` is gone, if they have the same name.
#[must_use]
pub fn is_any_later<'r>(receipts: impl IntoIterator<Item = &'r Bytes>, queue: QueueId) -> bool {
    let receipts = receipts.into_iter();
    let mut receipts = receipts.filter_map(|receipt| Receipt::decode("receipt", receipt).ok());
    receipts.any(|receipt| receipt.partition.queue > queue)
}

#[cfg(test)]
mod tests {
    use lockstep_model::queue::id::{PartitionNumber, QueueId};

    use super::*;

    #[test]
    fn a_receipt_comes_back_as_it_was_or_is_refused() {
        let receipt = Receipt {
            partition: PartitionId {
                queue: QueueId(700),
                number: PartitionNumber(3),
            },
            consumer: ConsumerEpoch(u64::MAX),
            number: DeliveryNumber(1),
        };
        let bytes = receipt.encode();
        assert_eq!(Receipt::decode("receipt", &bytes).unwrap(), receipt);
        for end in 0..bytes.len() {
            assert!(Receipt::decode("receipt", &bytes[..end]).is_err());
        }
        assert!(Receipt::decode("receipt", &[&bytes[..], &[0]].concat()).is_err());
    }
}
