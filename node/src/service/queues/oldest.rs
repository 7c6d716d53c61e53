//! Tells partitions which delivery is the oldest that a consumer has, and whether it has others.
//!
//! Only the node that serves a consumer sees all its partitions. They need to know if a lease runs out: a handler saw the
//! oldest delivery, while the others may only have been prefetched.
//!
//! Invariant: nothing is reported unless the order of all deliveries in hand is known. A report that is missing or late
//! costs a poison message one more delivery.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use lockstep_model::{QueueCommand, queue::Oldest};
use tokio::sync::watch;

use super::{definitions::Queue, receipt::Receipt};
use crate::{cluster::router::Router, service::queues::propagate};

/// Settled deliveries that may stay in the list, beyond as many as are in hand.
const SLACK: usize = 64;

type Report = Option<(Receipt, Oldest)>;

/// A consumer's deliveries in the order in which it got them.
#[derive(Default)]
pub(super) struct Arrivals {
    /// With some that are settled: they are removed in bulk.
    order: VecDeque<Receipt>,
    /// The oldest at the last check.
    checked: Option<Receipt>,
    reports: watch::Sender<Report>,
}

impl Arrivals {
    /// Starts the task that sends reports. It ends after the last one.
    pub(super) fn start(
        router: &Arc<Router>,
        queue: &Arc<Queue>,
        held: &BTreeSet<Receipt>,
    ) -> Self {
        let mut arrivals = Self::default();
        // Of several that a consumer brings along the order is not known.
        if held.len() == 1 {
            arrivals.order.extend(held);
        }
        let reports = arrivals.reports.subscribe();
        tokio::spawn(send(Arc::clone(router), Arc::clone(queue), reports));
        arrivals
    }

    /// The consumer gets a delivery.
    pub(super) fn push(&mut self, receipt: Receipt, in_hand: &BTreeSet<Receipt>) {
        if self.order.len() > 2 * in_hand.len() + SLACK {
            self.order.retain(|one| in_hand.contains(one));
        }
        self.order.push_back(receipt);
    }

    /// A lease has run out. If the consumer hangs the others follow, and the last of them was not alone.
    pub(super) fn forget(&mut self) {
        self.order.clear();
    }

    /// Reports the oldest delivery if it already was at the last check. Most are settled before, and cost nothing.
    pub(super) fn check(&mut self, in_hand: &BTreeSet<Receipt>) {
        let oldest = self.oldest(in_hand).map(|(receipt, _)| receipt);
        if std::mem::replace(&mut self.checked, oldest) == oldest {
            self.report(in_hand);
        }
    }

    /// Reports the oldest delivery, unless that is no news.
    pub(super) fn report(&mut self, in_hand: &BTreeSet<Receipt>) {
        let report = self.oldest(in_hand);
        if report.is_some() && report != *self.reports.borrow() {
            self.reports.send_replace(report);
        }
    }

    fn oldest(&mut self, in_hand: &BTreeSet<Receipt>) -> Report {
        self.order.retain(|one| in_hand.contains(one));
        let first = self
            .order
            .front()
            .filter(|_| self.order.len() == in_hand.len())?;
        let oldest = match in_hand.len() {
            1 => Oldest::Alone,
            _ => Oldest::OfSeveral,
        };
        Some((*first, oldest))
    }
}

async fn send(router: Arc<Router>, queue: Arc<Queue>, mut reports: watch::Receiver<Report>) {
    while reports.changed().await.is_ok() {
        let report = *reports.borrow_and_update();
        let is_needed = !queue.record.definition.count_timeouts;
        let Some((receipt, oldest)) = report.filter(|_| is_needed) else {
            continue;
        };
        let partition = receipt.partition;
        let command = QueueCommand::MarkOldest {
            partition,
            consumer: receipt.consumer,
            number: receipt.number,
            oldest,
        };
        if let Err(fault) = propagate::command(&router, &queue, partition.number, command).await {
            tracing::debug!(%partition, fault.message, "a try may go uncounted");
        }
    }
}
