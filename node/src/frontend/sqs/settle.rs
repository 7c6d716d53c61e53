//! `DeleteMessage`, `ChangeMessageVisibility`, and their batches.
//!
//! Invariant: on a standard queue a handle names its message even after the visibility timeout; on a FIFO queue it does
//! not, because the next message of the group may be with another consumer by then.

use lockstep_proto::queue::v1::{self as pb, settlement::Verdict};
use serde::Serialize;

use super::{
    Call, Reply,
    attributes::MAX_VISIBILITY_SECONDS,
    batch, done,
    error::{Error, Kind, bounded, quoted},
    handle, is_fifo,
    request::{Batch, ChangeVisibility, Delete},
};
use crate::auth::Verb;
use crate::error::reason::Reason;

/// A request about one received message, or an entry of a batch of them.
pub(super) trait Entry: Default + Send + Sync {
    /// The batch action's name.
    const BATCH: &str;

    fn queue_url(&self) -> &str;
    fn id(&self) -> &str;
    fn handle(&self) -> &str;
    fn verdict(&self) -> Result<Verdict, Error>;
}

impl Entry for Delete {
    const BATCH: &str = "DeleteMessageBatch";

    fn queue_url(&self) -> &str {
        &self.queue_url
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn handle(&self) -> &str {
        &self.receipt_handle
    }

    fn verdict(&self) -> Result<Verdict, Error> {
        Ok(Verdict::Ack(pb::Ack {}))
    }
}

impl Entry for ChangeVisibility {
    const BATCH: &str = "ChangeMessageVisibilityBatch";

    fn queue_url(&self) -> &str {
        &self.queue_url
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn handle(&self) -> &str {
        &self.receipt_handle
    }

    fn verdict(&self) -> Result<Verdict, Error> {
        let seconds = self
            .visibility_timeout
            .ok_or_else(|| Error::missing("VisibilityTimeout"))?;
        bounded("VisibilityTimeout", seconds, 0, MAX_VISIBILITY_SECONDS).map(hide_for)
    }
}

/// A message that is visible again at once has had its try.
pub(super) fn hide_for(seconds: u32) -> Verdict {
    match u64::from(seconds) * 1_000 {
        0 => Verdict::Nack(pb::Nack::default()),
        by_ms => Verdict::Extend(pb::Extend { by_ms }),
    }
}

/// The result of an entry has nothing but its id.
#[derive(Serialize)]
struct Settled {}

impl Call<'_> {
    pub(super) async fn settle(&self, request: impl Entry) -> Reply {
        let name = &*self.queue_at(request.queue_url())?;
        let results = self
            .settle_all(name, std::slice::from_ref(&request))
            .await?;
        batch::only(results).map_err(|mut error| {
            if error.kind == Kind::ReceiptHandleIsInvalid {
                "The input receipt handle is invalid.".clone_into(&mut error.message);
            }
            error
        })?;
        done()
    }

    pub(super) async fn settle_batch<E: Entry>(&self, request: Batch<E>) -> Reply {
        let name = &*self.queue_at(&request.queue_url)?;
        let ids: Vec<_> = request
            .entries
            .iter()
            .map(|entry| entry.id().to_owned())
            .collect();
        batch::check_ids(E::BATCH, &ids)?;
        batch::respond(&ids, self.settle_all(name, &request.entries).await?)
    }

    async fn settle_all(
        &self,
        name: &str,
        entries: &[impl Entry],
    ) -> Result<Vec<Result<Settled, Error>>, Error> {
        let mut settlements = Vec::with_capacity(entries.len());
        let mut checked = Vec::with_capacity(entries.len());
        for entry in entries {
            checked.push(self.settlement(entry).map(|settlement| {
                let is_delete = matches!(settlement.verdict, Some(Verdict::Ack(_)));
                settlements.push(settlement);
                is_delete
            }));
        }
        let mut results = if settlements.is_empty() {
            // That the queue is missing, or not the caller's, is the better error.
            self.queues
                .remembered(self.caller, Verb::Consume, name)
                .await?;
            Vec::new().into_iter()
        } else {
            let queue = name.to_owned();
            let settling = self
                .queues
                .settle(self.caller, pb::SettleRequest { queue, settlements });
            settling.await?.results.into_iter()
        };
        let all = entries.iter().zip(checked).map(|(entry, checked)| {
            let is_delete = checked?;
            let Some(failure) = results.next().ok_or_else(batch::unanswered)?.failure else {
                return Ok(Settled {});
            };
            let invalid = |reason| Err(Error::invalid("ReceiptHandle", entry.handle(), reason));
            match Reason::parse(&failure.reason) {
                Some(Reason::LeaseLost) if is_fifo(name) => {
                    invalid("The receipt handle has expired.")
                }
                // It was deleted before.
                Some(Reason::LeaseLost) if is_delete => Ok(Settled {}),
                Some(Reason::LeaseLost) => invalid(
                    "Message does not exist or is not available for visibility timeout change.",
                ),
                Some(Reason::InvalidArgument) => Err(invalid_handle(entry.handle())),
                Some(_) | None => Err(failure.into()),
            }
        });
        Ok(all.collect())
    }

    fn settlement(&self, entry: &impl Entry) -> Result<pb::Settlement, Error> {
        if entry.handle().is_empty() {
            return Err(Error::missing("ReceiptHandle"));
        }
        let receipt = handle::decode(self.cluster, entry.handle());
        Ok(pb::Settlement {
            receipt: receipt.ok_or_else(|| invalid_handle(entry.handle()))?,
            verdict: Some(entry.verdict()?),
        })
    }
}

fn invalid_handle(handle: &str) -> Error {
    let handle = quoted(handle);
    let words = format!("The input receipt handle \"{handle}\" is not a valid receipt handle.");
    Kind::ReceiptHandleIsInvalid.because(words)
}
