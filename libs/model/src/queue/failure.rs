//! What is known of messages' failed tries, apart from their number.
//!
//! Invariants: all of it is about messages that are there; error texts take at most [`MAX_ERROR_TOTAL`] bytes.

use std::sync::Arc;

use super::{
    QueueRefusal, QueueReply, Queues,
    command::{DeliveryError, Verdict},
    id::{ConsumerEpoch, PartitionId, Sequence},
    row::MessageAt,
    suspect::{Oldest, Suspect},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, put_text, sections},
    collections::cow_map::CowMap,
};

/// Longest error text in bytes: the last line of an exception, not its stack trace.
pub const MAX_ERROR_BYTES: usize = 1_024;
/// Memory of a shard's error texts in bytes. Beyond it, tries fail without their texts.
const MAX_ERROR_TOTAL: usize = 16 << 20;
/// What a text takes in memory beside its bytes.
const ERROR_OVERHEAD: usize = 64;
/// The tag of [`Failures`] in a snapshot.
const SECTION: u8 = 3;

/// Why a try failed, in its consumer's words: 1 to [`MAX_ERROR_BYTES`] bytes. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorText(Arc<str>);

impl ErrorText {
    /// As much of a text as fits; none if it is empty.
    #[must_use]
    pub fn truncated(text: &str) -> Option<Self> {
        let kept = (0..=text.len().min(MAX_ERROR_BYTES))
            .rev()
            .find_map(|end| text.get(..end))?;
        (!kept.is_empty()).then(|| Self(kept.into()))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn size(&self) -> usize {
        self.0.len() + ERROR_OVERHEAD
    }
}

impl Encode for ErrorText {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_text(out, &self.0);
    }
}

impl Decode for ErrorText {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = input.text()?;
        let length = text.len() as u64;
        check_bounds("error text's length", length, 1, MAX_ERROR_BYTES as u64)?;
        Ok(Self(text.into()))
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    pub(super) suspects: CowMap<MessageAt, Suspect>,
    /// Leased messages that are the oldest delivery of their consumer.
    pub(super) oldest: CowMap<MessageAt, Oldest>,
    errors: CowMap<MessageAt, ErrorText>,
}

fields!(Failures {
    suspects,
    oldest,
    errors
});

impl PartialEq for Failures {
    fn eq(&self, other: &Self) -> bool {
        self.suspects.iter().eq(other.suspects.iter())
            && self.oldest.iter().eq(other.oldest.iter())
            && self.errors.iter().eq(other.errors.iter())
    }
}

impl Failures {
    /// See [`CowMap::merge`].
    pub(super) fn merge(&mut self) {
        self.suspects.merge();
        self.oldest.merge();
        self.errors.merge();
    }

    pub(super) fn freeze(&mut self) -> Self {
        Self {
            suspects: self.suspects.freeze(),
            oldest: self.oldest.freeze(),
            errors: self.errors.freeze(),
        }
    }
}

impl Queues {
    pub(super) fn settle_with_errors(
        &mut self,
        id: PartitionId,
        consumer: ConsumerEpoch,
        verdicts: &[Verdict],
        errors: Vec<DeliveryError>,
    ) -> Result<QueueReply, QueueRefusal> {
        let errors = errors.into_iter();
        let errors =
            errors.filter_map(|one| Some((self.leased(id, consumer, one.number)?, one.text)));
        let errors: Vec<_> = errors.collect();
        let reply = self.settle(id, consumer, verdicts)?;
        for (at, text) in errors {
            self.note_error(at, text);
        }
        Ok(reply)
    }

    /// The last error text that a consumer gave for a message.
    #[must_use]
    pub fn last_error(&self, at: (PartitionId, Sequence)) -> Option<&ErrorText> {
        self.failures.errors.get(&at)
    }

    /// Replaces the error text of a message that has a row, if there is room.
    pub(super) fn note_error(&mut self, at: MessageAt, text: ErrorText) {
        self.forget_error(at);
        let total = self.index.error_bytes + text.size();
        if total <= MAX_ERROR_TOTAL && self.rows.contains_key(&at) {
            self.index.error_bytes = total;
            self.failures.errors.insert(at, text);
        }
    }

    fn forget_error(&mut self, at: MessageAt) {
        if let Some(text) = self.failures.errors.remove(&at) {
            self.index.error_bytes = self.index.error_bytes.saturating_sub(text.size());
        }
    }

    /// A message is gone, or begins anew.
    pub(super) fn forget_failures(&mut self, at: MessageAt) {
        // Every acknowledgement comes here.
        self.lease_limits.forget_failure(at);
        if self.first_received.len() > 0 {
            self.first_received.remove(&at);
        }
        if self.failures.suspects.len() + self.failures.errors.len() > 0 {
            self.failures.suspects.remove(&at);
            self.forget_error(at);
        }
    }

    /// Appends the optional section of a shard's snapshot that holds the failures.
    pub fn encode_failures(&self, out: &mut dyn Sink) {
        sections::encode(SECTION, &self.failures, out);
    }

    /// Reads what [`Self::encode_failures`] wrote.
    ///
    /// # Errors
    /// If it is malformed, or about other messages than these.
    pub fn decode_failures(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let failures: Failures = sections::decode(SECTION, input)?;
        let is_leased = |at: &MessageAt| self.leases.contains_key(at);
        let has_row = |at: &MessageAt| self.rows.contains_key(at);
        let is_plain = |(id, sequence): &MessageAt| {
            let partition = self.partitions.get(id);
            partition.is_some_and(|partition| partition.ready.contains(sequence.0))
        };
        let is_there = |at: &MessageAt| has_row(at) || is_leased(at) || is_plain(at);
        let is_sound = failures.suspects.iter().all(|(at, _)| is_there(at))
            && failures.oldest.iter().all(|(at, _)| is_leased(at))
            && failures.errors.iter().all(|(at, _)| has_row(at));
        if !is_sound {
            return Err(DecodeError::Inconsistent {
                what: "a failure of a message that is not there",
            });
        }
        self.index.error_bytes = failures.errors.values().map(ErrorText::size).sum();
        self.failures = failures;
        Ok(())
    }
}
