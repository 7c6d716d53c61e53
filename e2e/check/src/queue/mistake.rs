//! Mistakes that are planted around the model, which stays as it serves.

use super::property;

/// A mistake of a node's, or of what it tells the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// What a leader leased and never sent is not sent by the next one either.
    EffectLost,
    /// An offer that comes twice counts twice.
    OfferCountedTwice,
    /// What a consumer has missed is leased to it anew, under other numbers.
    RenumberedResend,
    /// A new leader ends leases before consumers have found it.
    ExpiryWithoutGrace,
    /// A message whose answer is missing goes to another partition.
    RetryElsewhere,
    /// A dead letter is dropped when it is sent, not when it is stored.
    DroppedBeforeConfirmed,
    /// Every number up to a producer's highest counts as stored.
    DedupByMaximum,
    /// A receipt settles its message, whoever has leased that by now.
    StaleReceiptAccepted,
}

impl Mistake {
    /// The property that shows it.
    pub(super) const fn breaks(self) -> &'static str {
        match self {
            Self::EffectLost => property::SENT,
            Self::OfferCountedTwice => property::CREDIT,
            Self::RenumberedResend => property::LEASES,
            Self::ExpiryWithoutGrace => property::GRACE,
            Self::RetryElsewhere => property::ONCE,
            Self::DroppedBeforeConfirmed | Self::DedupByMaximum => property::NOT_LOST,
            Self::StaleReceiptAccepted => property::RECEIPTS,
        }
    }
}
