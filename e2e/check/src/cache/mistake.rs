//! Mistakes that are planted around the model, which stays as it serves.

use super::property;

/// A mistake of a server's, or of what it tells the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mistake {
    /// A leader that was deposed in one shard still leads another, and goes on renewing leases for both.
    LeasePerPair,
    /// A new home waits for the agents' leases, but not for its predecessor's.
    WaitsOneLease,
    /// A deposed home renews without a majority, and its successor does not wait for that.
    RenewsUnconfirmed,
    /// An agent begins a lease without claiming the keys whose writes it has not committed.
    ClaimsNothing,
    /// A new home does not know who may have leases.
    ForgetsAgents,
    /// A new home begins before what its predecessor proposed is applied.
    BeginsTooSoon,
    /// The agent beside a home uses lines without a lease.
    NoLeaseAtHome,
    /// A clock may differ by more than the margin.
    FastClock,
    /// An agent counts its lease from when it was answered.
    CountsFromAnswer,
    /// What was read is shown without another look at the lease.
    ShownLate,
    /// A reader is shown what is not committed.
    ReadsPending,
    /// A reader is shown the value before a write until the line hears of its commit, which a scan sees sooner.
    ReadsOvertaken,
    /// Writers are answered when their write is proposed.
    AnswersEarly,
    /// A line is given up while a write of it is under way.
    YieldsEarly,
    /// A home does not wait for those whom it has recalled the line from.
    GrantsEarly,
    /// A home goes on before its grant is confirmed.
    SkipsConfirm,
    /// An agent goes back to a home of an earlier term.
    GoesBack,
    /// A lease is renewed although its holder never answers.
    RenewsForEver,
    /// Answers do not go with the value.
    DropsAnswers,
    /// Whatever a key holds expires, not the value that was due.
    ExpiresAny,
    /// A transaction's keys are free again as soon as it is proposed.
    UnreservesEarly,
    /// A transaction is applied although the one whose writes it saw was lost.
    IgnoresLoss,
    /// A home answers a direct read although an agent may have acknowledged a later write.
    ReadsDirtyKey,
    /// A new home answers direct reads before it knows what the agents of its predecessor have.
    ReadsWhileWaiting,
    /// A home answers direct reads without the leader's lease, and so also once it is deposed.
    ReadsWithoutLease,
}

impl Mistake {
    /// The property that shows it.
    #[must_use]
    pub const fn breaks(self) -> &'static str {
        match self {
            Self::LeasePerPair
            | Self::WaitsOneLease
            | Self::RenewsUnconfirmed
            | Self::ForgetsAgents
            | Self::NoLeaseAtHome
            | Self::FastClock
            | Self::CountsFromAnswer
            | Self::ShownLate
            | Self::YieldsEarly
            | Self::GrantsEarly
            | Self::SkipsConfirm
            | Self::GoesBack => property::ONE_WRITER,
            Self::BeginsTooSoon => property::ACCEPTED,
            Self::ReadsPending | Self::AnswersEarly => property::COMMITTED,
            Self::DropsAnswers | Self::ClaimsNothing => property::ONCE,
            Self::RenewsForEver => property::ENDS,
            Self::ExpiresAny => property::DUE,
            Self::UnreservesEarly => property::LATEST,
            Self::ReadsOvertaken => property::APPLIED,
            Self::IgnoresLoss => property::ONCE,
            Self::ReadsDirtyKey | Self::ReadsWhileWaiting | Self::ReadsWithoutLease => {
                property::DIRECT
            }
        }
    }
}
